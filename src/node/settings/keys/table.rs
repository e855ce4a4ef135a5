//! The table of settings, in the order of the documentation.

use super::Key;
use super::Kind::{Flag, Fraction, List, Number, Pairs, Span, Tables, Text};

const fn key(
    path: &'static str,
    kind: super::Kind,
    flag: &'static str,
    about: &'static str,
) -> Key {
    Key {
        path,
        kind,
        flag,
        about,
    }
}

/// Every setting, in the order of the documentation.
#[rustfmt::skip] // Keep each setting on two lines.
pub const KEYS: &[Key] = &[
    key("http", Text, "--http",
        "listen address for clients"),
    key("peer", Text, "--peer",
        "listen address for other nodes"),

    key("node.id", Number, "--id",
        "node id, 1 or more; never reuse the id of a wiped node"),
    key("node.dir", Text, "--dir",
        "data directory; created if missing"),
    key("node.labels", Pairs, "",
        "labels for task placement: `gpu=yes,zone=a`"),
    key("node.timeout", Span, "",
        "time without heartbeats until a node is listed as dead; its shards move much earlier, \
         at lease expiry"),
    key("node.removed_status", Number, "",
        "exit status after removal from the cluster; a distinct one tells a supervisor not to \
         restart"),

    key("cluster.nodes", Pairs, "--cluster",
        "peer addresses of a new cluster, identical on every node: `1=ADDR,2=ADDR`"),
    key("cluster.join", Text, "--join",
        "peer address of any node of the cluster to join"),
    key("cluster.feature_level", Number, "",
        "pins the feature level to allow downgrading to an older version; `0`: this version's \
         level"),
    key("cluster.secret", Text, "",
        "shared secret for peer authentication: 16 or more random characters; a new cluster \
         reachable from other machines rejects fewer than 6; accepts several \
         whitespace-separated values"),
    key("cluster.secret_file", Text, "--cluster-secret-file",
        "file containing `cluster.secret`; reloaded on change"),
    key("cluster.tls.ca", Text, "",
        "CA certificate (PEM) for TLS between nodes; requires `cert` and `key`; all three are \
         reloaded on change"),
    key("cluster.tls.cert", Text, "",
        "this node's certificate (PEM), issued for `node-N.horolog`"),
    key("cluster.tls.key", Text, "",
        "its private key (PEM); the file must be accessible only to its owner"),

    key("api.token", Text, "",
        "if set, clients must send it as `Authorization: Bearer`; accepts several \
         whitespace-separated values"),
    key("api.token_file", Text, "--api-token-file",
        "file containing `api.token`; reloaded on change"),
    key("api.internal_token", Text, "",
        "token for the internal routes (`/inner/…`, `/shard/…`, `/execute`, `/done`); defaults \
         to the cluster secret"),
    key("api.internal_token_file", Text, "",
        "file containing `api.internal_token`; reloaded on change"),
    key("api.metrics_token", Text, "",
        "token valid only for `/metrics`, which also accepts `api.token`"),
    key("api.metrics_token_file", Text, "",
        "file containing `api.metrics_token`; reloaded on change"),
    key("api.tls.cert", Text, "",
        "certificate chain (PEM) for serving HTTPS; reloaded with its key on change"),
    key("api.tls.key", Text, "",
        "its private key (PEM); the file must be accessible only to its owner"),
    key("api.hosts", List, "",
        "additional host names, such as the console's behind a proxy; without `api.token`, also \
         the hosts that requests may use and the sites allowed to call the API"),
    key("api.wait_max", Span, "",
        "maximum duration of `?wait=` and of synchronous execution"),

    key("raft.timing", Text, "",
        "the cluster's initial [timing](../guides/operating.md#failover-timing): `fast`, `balanced` or \
         `steady`; if unset, `balanced` for a new cluster and `steady` for an upgraded one. Change \
         it later with `horolog cluster timing`"),
    key("raft.snapshot_entries", Number, "",
        "log entries between snapshots; small values are for testing catch-up"),
    key("raft.kept_entries", Number, "",
        "log entries retained before a snapshot, for lagging nodes"),
    key("raft.kept_bytes", Number, "",
        "maximum event bytes in those entries; startup reads the whole log file"),
    key("log.engine", Text, "",
        "log storage engine: `auto` (the existing log's, otherwise `append`), `append` (a ring \
         file), `redb`, or `sled` (build feature)"),

    key("store.checkpoint_tasks", Number, "",
        "changed tasks that trigger a checkpoint to the store (three quarters as many if they are \
         new or purged); during one, memory holds up to twice as many, then submits wait"),
    key("store.checkpoint_bytes", Number, "",
        "event bytes that trigger a checkpoint; limits memory likewise"),
    key("store.checkpoint_age", Span, "",
        "maximum time between checkpoints, if anything changed"),
    key("store.window", Span, "",
        "how long before their due time tasks are prefetched from the store"),
    key("store.window_bytes", Number, "",
        "memory for prefetched tasks, 32 bytes each; when full, tasks are read in batches when due"),
    key("store.load_period", Span, "",
        "interval between prefetch checks"),
    key("scrub.every", Span, "",
        "interval between scrubs, which check log and store for corruption; the first runs at \
         startup; `0s`: only on request"),
    key("scrub.bytes_per_second", Number, "",
        "scrub read rate; unlimited for a store that has not been migrated while the disk is nearly full"),
    key("disk.refuse_below", Text, "",
        "free space below which submits, but not outcomes and cancels, are rejected: `512MiB` \
         (at most a tenth of the file system) or `5%`; `0`: off"),

    key("callbacks.private", Flag, "",
        "`true`: callbacks may reach loopback and private addresses; `false`: only those in \
         `callbacks.allow`; unset: `true` if all listeners are on loopback and `api.token` is \
         unset"),
    key("callbacks.allow", List, "",
        "addresses, CIDR ranges and hosts that callbacks may reach; host names allow only \
         private addresses, so list loopback, link-local and metadata ones by address"),
    key("callbacks.deny", List, "",
        "CIDR ranges and hosts that callbacks never reach"),
    key("callbacks.ca_file", Text, "",
        "CA certificates (PEM) trusted for HTTPS callbacks besides the public and system ones; \
         reloaded on change"),
    key("callbacks.master_key", Text, "",
        "encrypts the [signing keys](../guides/securing.md#webhook-signatures) and the secrets of endpoints \
         and notification rules in log, store and backups: 32 or more characters, identical on all nodes; of several \
         whitespace-separated values, the first encrypts and all decrypt"),
    key("callbacks.master_key_file", Text, "",
        "file containing `callbacks.master_key`; reloaded on change"),
    key("callbacks.proxy", Text, "",
        "proxy for callbacks: `http://HOST:PORT` or `http://USER:PASSWORD@HOST:PORT`; `HTTPS_PROXY` is ignored"),
    key("callbacks.no_proxy", List, "",
        "addresses, CIDR ranges and domains that bypass the proxy; loopback always does"),
    key("callbacks.proxy_resolves", Flag, "",
        "`true`: only the proxy resolves host names, so their addresses are not checked"),
    key("callbacks.per_target", Number, "",
        "concurrency limit per target, except for endpoints with limits; its paths and applications share it fairly"),
    key("callbacks.max_bytes", Number, "",
        "maximum total bytes of tasks in flight; one delivery is always allowed"),
    key("callbacks.breaker.percent", Number, "",
        "percentage of failures (no response, or 5xx) that opens a target's circuit breaker; \
         `0`: never"),
    key("callbacks.breaker.calls", Number, "",
        "failures in a row, however far apart, before the breaker can open"),
    key("callbacks.breaker.window", Span, "",
        "sliding window for counting deliveries"),
    key("callbacks.breaker.open", Span, "",
        "period in which an open breaker lets `probes` first attempts through"),
    key("callbacks.breaker.open_max", Span, "",
        "the same for retries, once an outage has lasted this long"),
    key("callbacks.breaker.probes", Number, "",
        "probes per period and at a time, and the successes needed to close the breaker"),
    key("callbacks.total", Number, "",
        "node-wide concurrency limit, plus as many again for other nodes; the fraction in use is \
         the node's load"),
    key("placement.default", Text, "",
        "default placement of attempts: `owner` (of the shard), `round_robin`, `random`, `hash`, \
         `leader`, `broadcast`, or `label:NAME=VALUE`"),
    key("placement.threshold", Fraction, "",
        "load at which an owner offloads attempts to the least loaded node, if less loaded"),

    key("retention.done", Span, "",
        "retention of done and cancelled tasks, and of completions that preceded their task"),
    key("retention.dead", Span, "",
        "retention of dead tasks"),
    key("retention.keep", Text, "",
        "`all`, or `failures`: purge done and cancelled tasks within a minute, keep dead ones as \
         configured"),
    key("retention.period", Span, "",
        "interval between purges of old tasks"),
    key("watchdog.period", Span, "",
        "interval at which the leader finds and redispatches lost attempts"),
    key("watchdog.after", Span, "",
        "how overdue an attempt must be before the watchdog checks it"),
    key("history.retention", Span, "",
        "how long after its end a purged task's events stay readable; `0`: purged with the task"),
    key("history.max_bytes", Number, "",
        "maximum bytes of purged tasks' events per node; the oldest are removed first"),
    key("feed.keep", Span, "",
        "retention of the [change feed](api.md#change-feed) on this node; `0`: off"),
    key("feed.max_bytes", Number, "",
        "maximum change feed bytes on disk; the oldest events are removed first"),
    key("backup.dir", Text, "",
        "directory or `s3://BUCKET/PREFIX` for this node's [scheduled \
         backups](../guides/backup.md#periodic-backups); unset: none"),
    key("backup.every", Span, "",
        "interval between backups"),
    key("backup.keep", Number, "",
        "backups retained; the oldest are removed first"),
    key("targets", Tables, "",
        "[topics and lists](../guides/bridges.md#delivering-to-a-topic-or-list) that can receive due tasks; one table each"),
    key("sources", Tables, "",
        "[bridges](../guides/bridges.md) that turn external records into tasks; one table each"),
    key("sinks", Tables, "",
        "[bridges](../guides/bridges.md) that publish task events to external systems; one table each"),

    key("compat.status", Text, "",
        "how legacy routes report errors: `http` (by HTTP status) or `always_200` (only by `code`)"),
    key("compat.fields", Pairs, "",
        "field name overrides for legacy routes: `appId=app_id`"),
    key("compat.stages.init", Number, "",
        "code of stage INIT on legacy routes"),
    key("compat.stages.todo", Number, "",
        "code of stage TODO on legacy routes"),
    key("compat.stages.done", Number, "",
        "code of stage DONE on legacy routes"),
    key("compat.calls", Pairs, "",
        "applications whose legacy tasks go to one of the `targets` instead of their URL: \
         `shop=executor`"),

    key("access_log.dir", Text, "",
        "access log directory; unset: `access` in the data directory; `off`: disabled"),
    key("access_log.rotation", Text, "",
        "file rotation: `daily` or `hourly`"),
    key("access_log.keep_days", Number, "",
        "days retained, excluding today"),
    key("telemetry.format", Text, "",
        "log format on standard error: `text` or `json`"),
    key("telemetry.filter", Text, "",
        "log level, overall or by module: `info`, `horolog=debug,warn`"),

    key("telemetry.otlp.url", Text, "",
        "OTLP/HTTP collector for [attempt spans](metrics.md#tracing): `http://127.0.0.1:4318`; \
         needs the build feature `otlp`"),
    key("telemetry.otlp.headers", Pairs, "",
        "headers for the collector: `authorization=Bearer …`"),
    key("telemetry.otlp.share", Fraction, "",
        "sampling ratio for tasks without a `traceparent`"),

    key("limits.connections", Number, "",
        "concurrent client connections; beyond that only `/livez` and `/readyz` are served"),
    key("limits.connections_per_address", Number, "",
        "concurrent connections per address; `0`: three quarters of `limits.connections`"),
    key("limits.head_timeout", Span, "",
        "timeout for request headers and idle keep-alive connections; set it above your load \
         balancer's"),
    key("limits.body_timeout", Span, "",
        "timeout between request body chunks"),
    key("limits.idle_timeout", Span, "",
        "timeout for a connection without traffic"),
    key("limits.shutdown_grace", Span, "",
        "time for running requests to finish at shutdown"),
    key("limits.app_submits_per_second", Number, "",
        "cluster-wide rate limit on submitted tasks per application; excess gets 429; `0`: none, \
         applications share capacity equally"),
];
