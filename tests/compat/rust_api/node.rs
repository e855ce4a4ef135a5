//! Compile-time check that `horolog::node`, and the types of its public fields, still have their
//! released public API.

use horolog::api;
use horolog::bridge;
use horolog::executor;
use horolog::feed;
use horolog::model;
use horolog::node;
use horolog::node::*;
use horolog::raft;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::net::SocketAddr;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

structs! {
    api::ApiSettings {
        token: Option<api::Credential>, secret: Option<api::Credential>, internal_token: Option<api::Credential>,
        metrics_token: Option<api::Credential>, hosts: Vec<String>, wait_max: model::Span, compat: api::Compat,
    }
    api::Compat {
        status: api::CompatStatus, fields: BTreeMap<String, String>, stages: _, calls: BTreeMap<String, String>,
    }
    api::ServerTlsFiles { cert: PathBuf, key: PathBuf }
    api::serve::Limits {
        connections: usize, connections_per_address: usize, head: Duration, body: Duration, idle: Duration,
        grace: Duration,
    }
    bridge::Records {
        format: _, map: Option<serde_json::Map<String, serde_json::Value>>, allow: Vec<String>, apps: Vec<String>,
    }
    bridge::SinkSettings { target: bridge::settings::Destination, events: bridge::settings::Events }
    bridge::SourceSettings { origin: bridge::settings::Origin, records: bridge::Records }
    bridge::settings::Database { url: Option<bridge::settings::Value>, url_file: Option<PathBuf> }
    bridge::settings::Events {
        app: Option<String>, kinds: Option<Vec<String>>, labels: BTreeMap<String, String>, payload: bool,
        begin: Option<bridge::settings::Begin>,
    }
    bridge::settings::KafkaTopic { brokers: Vec<String>, topic: String, format: _, client: bridge::settings::Client }
    bridge::settings::KafkaTopics {
        brokers: Vec<String>, topics: Vec<String>, group: String, begin: bridge::settings::Begin,
        dead_letters: Option<String>, client: bridge::settings::Client,
    }
    bridge::settings::RedisEvents { redis: bridge::settings::RedisServers, stream: String, max_entries: u64 }
    bridge::settings::RedisList { redis: bridge::settings::RedisServers, list: String, dead_letters: Option<String> }
    bridge::settings::RedisServers { servers: Vec<bridge::settings::Value>, password_file: Option<PathBuf> }
    bridge::settings::RedisStages {
        redis: bridge::settings::RedisServers, prefix: String, claim: bool, ttl: model::Span,
    }
    bridge::settings::RedisStream {
        redis: bridge::settings::RedisServers, stream: String, group: String, begin: bridge::settings::Begin,
        dead_letters: Option<String>,
    }
    bridge::settings::RedisTarget { redis: bridge::settings::RedisServers, list: String }
    bridge::settings::SqlOutbox {
        database: bridge::settings::Database, table: String, id: String, payload: String, key: Option<String>,
        dead_letters: Option<String>, every: model::Span,
    }
    bridge::settings::SqlTable {
        database: bridge::settings::Database, table: String, columns: BTreeMap<String, String>,
    }
    executor::BreakerSettings {
        percent: u32, least: u32, window: Duration, open: Duration, open_max: Duration, probes: u32,
    }
    executor::Guard { allow: Vec<executor::Rule>, deny: Vec<executor::Rule>, open: bool }
    feed::Keep { age: model::Span, bytes: u64 }
    Config {
        id: model::NodeId, dir: PathBuf, http: SocketAddr, peer: SocketAddr, http_advertised: Option<String>,
        peer_advertised: Option<String>, origin: raft::Origin, engine: settings::Engine, timing: settings::Timing,
        labels: BTreeMap<String, String>, retention: raft::Retention, cadence: raft::Cadence,
        feed: Option<feed::Keep>, backups: Option<Backups>, targets: BTreeMap<String, bridge::TargetSettings>,
        sources: BTreeMap<String, bridge::SourceSettings>, sinks: BTreeMap<String, bridge::SinkSettings>,
        scrub: settings::Scrub, watch: settings::Watchdog, node_timeout: Duration, secret: Option<String>,
        tls: Option<raft::TlsFiles>, api: api::ApiSettings, api_tls: Option<api::ServerTlsFiles>,
        secret_files: SecretFiles, limits: api::serve::Limits, guard: executor::Guard,
        proxy: Option<executor::Proxy>, ca_file: Option<PathBuf>, keyring: Arc<executor::signing::Keyring>,
        per_target: usize, total: usize, placement: model::Placement, placement_threshold: f64, call_bytes: usize,
        breaker: executor::BreakerSettings, app_rate: u32, level: model::Level, disk: raft::Watermark,
        access_log: Option<(PathBuf, usize, api::AccessRotation)>, otlp: settings::Otlp where cfg(feature = "otlp"),
        handlers: Handlers,
    }
    Invocation {
        handler: String, arguments: Vec<model::Argument>, params: Option<String>, app: String, id: String,
        attempt: u32, fence: model::Fence, due: model::Time, group: Option<model::Group>, started: model::Time,
        run_of: Option<model::RunOf>, node: model::NodeId, timeout: model::Span,
    }
    SecretFiles {
        secret: Option<PathBuf>, token: Option<PathBuf>, internal_token: Option<PathBuf>,
        metrics_token: Option<PathBuf>, master_key: Option<PathBuf>,
    }
    settings::AccessLog { dir: Option<PathBuf>, keep_days: u32, rotation: api::AccessRotation }
    settings::Api {
        token: Option<settings::Hidden>, token_file: Option<PathBuf>, internal_token: Option<settings::Hidden>,
        internal_token_file: Option<PathBuf>, metrics_token: Option<settings::Hidden>,
        metrics_token_file: Option<PathBuf>, tls: settings::ApiTls, hosts: Vec<String>, wait_max: model::Span,
    }
    settings::ApiTls { cert: Option<PathBuf>, key: Option<PathBuf> }
    settings::Backup { dir: Option<String>, every: model::Span, keep: u32 }
    settings::Breaker {
        percent: u32, calls: u32, window: model::Span, open: model::Span, open_max: model::Span, probes: u32,
    }
    settings::Callbacks {
        private: Option<bool>, allow: Vec<String>, deny: Vec<String>, ca_file: Option<PathBuf>,
        master_key: Option<settings::Hidden>, master_key_file: Option<PathBuf>, proxy: Option<settings::Hidden>,
        no_proxy: Vec<String>, proxy_resolves: bool, per_target: u32, total: u32, max_bytes: u64,
        breaker: settings::Breaker,
    }
    settings::Cluster {
        secret: Option<settings::Hidden>, secret_file: Option<PathBuf>, nodes: BTreeMap<model::NodeId, String>,
        join: Option<String>, tls: settings::ClusterTls, feature_level: u16,
    }
    settings::ClusterTls { ca: Option<PathBuf>, cert: Option<PathBuf>, key: Option<PathBuf> }
    settings::Disk { refuse_below: String }
    settings::Feed { keep: model::Span, max_bytes: u64 }
    settings::Hidden { 0: String }
    settings::History { retention: model::Span, max_bytes: u64 }
    settings::Limits {
        connections: usize, connections_per_address: usize, head_timeout: model::Span, body_timeout: model::Span,
        idle_timeout: model::Span, shutdown_grace: model::Span, app_submits_per_second: u32,
    }
    settings::Log { engine: settings::Engine }
    settings::Node {
        id: Option<model::NodeId>, dir: Option<PathBuf>, labels: BTreeMap<String, String>, timeout: model::Span,
        removed_status: u8,
    }
    settings::Otlp { url: Option<String>, headers: BTreeMap<String, settings::Hidden>, share: f64 }
    settings::PlacementSettings { default: String, threshold: f64 }
    settings::Raft { timing: settings::Timing, snapshot_entries: u64, kept_entries: u64, kept_bytes: u64 }
    settings::Retention { done: model::Span, dead: model::Span, keep: settings::Keep, period: model::Span }
    settings::Scrub { every: model::Span, bytes_per_second: u64 }
    settings::Settings {
        http: String, peer: String, node: settings::Node, cluster: settings::Cluster, api: settings::Api,
        raft: settings::Raft, log: settings::Log, store: settings::Store, scrub: settings::Scrub,
        disk: settings::Disk, callbacks: settings::Callbacks, placement: settings::PlacementSettings,
        retention: settings::Retention, history: settings::History, feed: settings::Feed, backup: settings::Backup,
        targets: BTreeMap<String, bridge::TargetSettings>, sources: BTreeMap<String, bridge::SourceSettings>,
        sinks: BTreeMap<String, bridge::SinkSettings>, watchdog: settings::Watchdog, compat: api::Compat,
        access_log: settings::AccessLog, telemetry: settings::Telemetry, limits: settings::Limits,
        doubts: Vec<String>,
    }
    settings::Store {
        checkpoint_tasks: u64, checkpoint_bytes: u64, checkpoint_age: model::Span, window: model::Span,
        window_bytes: u64, load_period: model::Span,
    }
    settings::Telemetry { format: settings::Format, filter: String, otlp: settings::Otlp }
    settings::Watchdog { period: model::Span, after: model::Span }
    settings::keys::Key { path: &'static str, kind: settings::keys::Kind, flag: &'static str, about: &'static str }
    settings::load::Sources {
        file: Option<(String, String)>, environment: Vec<(String, String)>, flags: Vec<(&'static str, String)>,
    }
    raft::Cadence {
        entries: u64, tasks: u64, bytes: u64, age: model::Span, kept: u64, kept_bytes: u64, window: model::Span,
        window_bytes: u64, load_period: model::Span,
    }
    raft::Retention {
        finished: model::Span, dead: model::Span, marks: model::Span, failures_only: bool, period: model::Span,
        history: model::Span, history_bytes: u64,
    }
    raft::TlsFiles { ca: PathBuf, cert: PathBuf, key: PathBuf }
}

enums! {
    api::AccessRotation { Hourly, Daily }
    api::CompatStatus { Http, Always200 }
    bridge::TargetSettings { Kafka(bridge::settings::KafkaTopic), RedisList(bridge::settings::RedisTarget) }
    bridge::settings::Begin { Oldest, Newest }
    bridge::settings::Destination {
        Kafka(bridge::settings::KafkaTopic), RedisStages(bridge::settings::RedisStages),
        RedisStream(bridge::settings::RedisEvents), SqlTable(bridge::settings::SqlTable),
    }
    bridge::settings::Origin {
        Kafka(bridge::settings::KafkaTopics), RedisList(bridge::settings::RedisList),
        RedisStream(bridge::settings::RedisStream), SqlOutbox(bridge::settings::SqlOutbox),
    }
    bridge::settings::Value { Text(String), Number(i64), Flag(bool) }
    executor::Rule { Block { base: IpAddr, bits: u8 }, Host(String), Below(String) }
    HandlerError { Retry(String), Final(String) }
    RegisterError { Name { name: String, what: String }, Twice(String), TooMany }
    settings::Engine { Auto, Append, Redb, Sled }
    settings::Format { Text, Json }
    settings::Keep { All, Failures }
    settings::Timing { Steady, Fast }
    settings::keys::Kind { Text, Number, Span, List, Pairs, Fraction, Flag, Tables }
    raft::Origin { Alone, Listed(BTreeMap<model::NodeId, String>), Join(String) }
    raft::Watermark { Bytes(u64), Percent(u8) }
}

functions! {
    Backups::new(_, model::Span, usize) -> Backups;
    Config::new(&settings::Settings) -> Result<Config, String>;
    Node::cluster(&Node) -> &raft::Cluster;
    Node::http(&Node) -> SocketAddr;
    Node::reload(&Node);
    Part::cluster(&Part) -> &raft::Cluster;
    node::descriptors::provide(&mut Config);
    settings::ApiTls::files(&settings::ApiTls) -> Result<Option<api::ServerTlsFiles>, String>;
    settings::Breaker::settings(&settings::Breaker) -> executor::BreakerSettings;
    settings::Callbacks::proxy(&settings::Callbacks) -> Result<Option<executor::Proxy>, String>;
    settings::Callbacks::keyring(&settings::Callbacks) -> executor::signing::Keyring;
    settings::Cluster::level(&settings::Cluster) -> Result<model::Level, String>;
    settings::ClusterTls::files(&settings::ClusterTls) -> Result<Option<raft::TlsFiles>, String>;
    settings::Engine::found(&Path) -> Option<settings::Engine>;
    #[cfg(feature = "otlp")]
    settings::Otlp::start(&settings::Otlp, model::NodeId, Option<PathBuf>) -> Result<Option<Arc<executor::spans::Spans>>, String>;
    settings::PlacementSettings::placement(&settings::PlacementSettings) -> Result<model::Placement, String>;
    settings::Settings::check(&settings::Settings) -> Result<(), String>;
    settings::Settings::calls_private(&settings::Settings) -> Result<bool, String>;
    settings::Settings::is_loopback(&settings::Settings) -> Result<bool, String>;
    settings::Settings::api_settings(&settings::Settings) -> api::ApiSettings;
    settings::Settings::serve_limits(&settings::Settings) -> api::serve::Limits;
    settings::Settings::read(Option<&Path>, Vec<(&'static str, String)>) -> Result<settings::Settings, settings::load::SettingsError>;
    settings::Settings::from_sources(settings::load::Sources) -> Result<settings::Settings, settings::load::SettingsError>;
    settings::Timing::parse(&str) -> Option<settings::Timing>;
    settings::Timing::owner_lease(settings::Timing) -> Duration;
    settings::keys::Key::variable(&settings::keys::Key) -> String;
    settings::keys::find(&str) -> Option<&'static settings::keys::Key>;
    settings::keys::page(&serde_json::Value) -> String;
    node::telemetry::in_colour() -> bool;
    node::telemetry::init(&settings::Telemetry) -> Result<(), String>;
    node::telemetry::last_words(&str);
}

constants! { settings::keys::KEYS: &[settings::keys::Key] }
