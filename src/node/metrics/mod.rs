//! A node's Prometheus metrics: names, help texts and current values.

pub(crate) mod endpoints;
pub(crate) mod health;
pub(crate) mod process;

use super::backups::Backups;
use crate::api::AccessLog;
use crate::api::metrics::{Metric, counter, counters, gauge, gauges};
use crate::api::{CalendarSet, bridges};
use crate::executor::{AttemptResult, Executor, TargetView};
use crate::feed::Feed;
use crate::model::{Fate, Span, Stage, Time};
use crate::raft::{Cluster, MaintenanceJob};
use crate::state::FlowClass;
use endpoints::endpoint_metrics;
use health::{progress_metrics, readiness_metrics};

/// Maximum number of queues with their own metrics, taken in name order.
const MAX_QUEUES_REPORTED: usize = 1_000;

/// Returns the metrics that are available from startup, before the node has joined a cluster.
pub(super) fn process_metrics(cluster: Option<&Cluster>) -> Vec<Metric> {
    let (open_files, open_files_max) = process::open_files();
    let has_leader = cluster.is_some_and(|cluster| cluster.leader().is_some());
    let skew_us = cluster.map_or(0, Cluster::skew_us);
    let damaged = cluster.is_some_and(Cluster::is_damaged);
    let mut list: Vec<Metric> = vec![
        (
            "horolog_has_leader",
            "1 while this node is, or knows of, a leader with a quorum",
            gauge(u64::from(has_leader)),
        ),
        (
            "horolog_nodes_silent",
            "Cluster members that have sent this node no heartbeat for node.timeout",
            gauge(cluster.map_or(0, Cluster::silent)),
        ),
        (
            "horolog_clock_skew_seconds",
            "This node's clock minus the median of the other nodes' clocks; 0 for a single node",
            gauge(skew_us as f64 / 1e6),
        ),
        (
            "horolog_damaged",
            "1 from when the scrub finds corruption until a complete pass finds none",
            gauge(u64::from(damaged)),
        ),
        // The following `process_*` metrics use the standard names of Prometheus client libraries.
        (
            "process_open_fds",
            "Open file descriptors",
            gauge(open_files),
        ),
        (
            "process_max_fds",
            "Maximum number of open file descriptors",
            gauge(open_files_max),
        ),
    ];
    list.extend(readiness_metrics(cluster));
    if let Some(cluster) = cluster {
        list.push((
            "horolog_starts",
            "Process starts on this data directory since it was created",
            counter(cluster.starts()),
        ));
    }
    list
}

/// Returns the metrics that exist only after the node has joined its cluster. They are omitted
/// until then, because reporting zeros would look like a drop followed by a spike.
pub(super) fn member_metrics(
    cluster: &Cluster,
    executor: &Executor,
    access: Option<&AccessLog>,
    certificate_expiry: Option<Time>,
    now: Time,
) -> Vec<Metric> {
    let mut list = task_metrics(cluster, executor);
    list.extend(progress_metrics(cluster, executor, now));
    list.extend(storage_metrics(cluster));
    list.extend(maintenance_metrics(cluster));
    list.extend(bridge_metrics(cluster));
    list.extend(backpressure_metrics(cluster, executor));
    if let Some(expiry) = certificate_expiry {
        list.push((
            "horolog_peer_certificate_end_seconds",
            "Expiry of this node's peer certificate, in Unix time",
            gauge(expiry.0 / 1_000),
        ));
    }
    list.extend(schedule_metrics(cluster, now));
    list.push(calendar_metric(cluster));
    list.extend(queue_metrics(cluster, now));
    list.extend(endpoint_metrics(cluster, now));
    #[cfg(feature = "otlp")]
    if let Some(spans) = executor.span_counts() {
        let spans = spans.map(|(result, count)| ([("result", result)], count));
        list.push((
            "horolog_spans",
            "Attempt spans by whether they were exported or dropped",
            counters(spans),
        ));
    }
    list.push((
        "horolog_access_lines_dropped",
        "Access log lines dropped because the disk was too slow",
        counter(access.map_or(0, |log| log.dropped() as u64)),
    ));
    list
}

/// Returns the metrics of a node that makes scheduled backups.
pub(super) fn backup_metrics(backups: &Backups, now: Time) -> [Metric; 2] {
    let last = backups.last();
    let overdue = last.is_none_or(|last| last.plus(Span(2 * backups.every.0)) < now);
    [
        (
            "horolog_backup_last_seconds",
            "Time of this node's last scheduled backup, in Unix time; 0 if there is none",
            gauge(last.map_or(0, |last| last.0 / 1_000)),
        ),
        (
            "horolog_backup_overdue",
            "1 while the last scheduled backup is older than twice backup.every, or there is none",
            gauge(u64::from(overdue)),
        ),
    ]
}

fn task_metrics(cluster: &Cluster, executor: &Executor) -> Vec<Metric> {
    let tasks = cluster.state().read(|state| state.total_stats());
    let tasks = Stage::ALL.into_iter().zip(tasks);
    let results = AttemptResult::ALL.iter();
    let results =
        results.map(|(result, name)| ([("result", *name)], executor.result_count(*result)));
    vec![
        (
            "horolog_lateness_seconds",
            "Time between when an attempt is due and when it starts",
            Box::new(executor.lateness()),
        ),
        (
            "horolog_commit_seconds",
            "Time from proposing a log entry until it is applied",
            Box::new(cluster.commits()),
        ),
        (
            "horolog_fold_wait_seconds",
            "Time that a committed log entry waits for the state lock",
            Box::new(cluster.apply_wait_latency()),
        ),
        (
            "horolog_fold_seconds",
            "Time to apply a log entry, including reads from the store",
            Box::new(cluster.apply_latency()),
        ),
        (
            "horolog_tasks",
            "Tasks by stage",
            gauges(tasks.map(|(stage, count)| ([("stage", stage.name())], count))),
        ),
        (
            "horolog_attempts",
            "Attempts that ended on this node, by result",
            counters(results),
        ),
    ]
}

fn storage_metrics(cluster: &Cluster) -> Vec<Metric> {
    let log = cluster.log_status();
    let scrub = cluster.scrubbed();
    // Ignore a store error here; the operations that need the store report it.
    let history = cluster.state().read(|state| state.archive_size());
    let history = history.unwrap_or_default();
    let (format, rewrite) = cluster
        .state()
        .read(|state| (state.store_format(), state.store_rewrite()));
    vec![
        (
            "horolog_apply_index",
            "Index of the last log entry that was applied",
            gauge(cluster.state().read(|state| state.applied())),
        ),
        (
            "horolog_checkpoint_index",
            "Index of the last log entry that the newest checkpoint covers",
            gauge(cluster.checkpoint()),
        ),
        (
            "horolog_checkpoint_age_seconds",
            "Time since the newest checkpoint, or since the process started if it made none",
            gauge(cluster.checkpoint_age().as_secs()),
        ),
        (
            "horolog_store_bytes",
            "Size of the store on disk, including free pages",
            gauge(cluster.state().read(|state| state.disk_usage())),
        ),
        (
            "horolog_store_projected_bytes",
            "Size at which the store levels off with the current submit rate and retention",
            gauge(cluster.store_size().projected_bytes),
        ),
        (
            "horolog_store_capacity_bytes",
            "Size to which the store can grow before free space is below disk.refuse_below",
            gauge(cluster.store_size().capacity_bytes),
        ),
        (
            "horolog_store_format",
            "Format number of the store, or 0 before its first checkpoint",
            gauge(format.map_or(0, |format| format as u64)),
        ),
        (
            "horolog_store_rewrite_percent",
            "Progress of the store's migration or compaction, or 0 if none is running",
            gauge(u64::from(rewrite.percent())),
        ),
        (
            "horolog_log_bytes",
            "Size of the log on disk, including free pages",
            gauge(log.bytes),
        ),
        (
            "horolog_log_entries",
            "Entries in the log, excluding purged ones",
            gauge(log.entries),
        ),
        (
            "horolog_scrub_age_seconds",
            "Time since the last complete scrub pass, or since the process started if there was none",
            gauge(cluster.scrub_age().as_secs()),
        ),
        (
            "horolog_scrub_bytes",
            "Bytes read in the current scrub pass, or in the last one",
            gauge(scrub.bytes),
        ),
        (
            "horolog_scrub_passes",
            "Complete scrub passes that found no corruption",
            counter(scrub.passes),
        ),
        (
            "horolog_scrub_findings",
            "Corruptions found by the scrub",
            counter(scrub.findings),
        ),
        (
            "horolog_feed_bytes",
            "Size of the change feed on disk; 0 if it is off",
            gauge(cluster.feed().map_or(0, Feed::bytes)),
        ),
        (
            "horolog_feed_oldest_index",
            "Log index from which the change feed of this node can be read; 0 if it is off",
            gauge(cluster.feed().map_or(0, |feed| feed.oldest().index())),
        ),
        (
            "horolog_history_tasks",
            "Purged tasks whose history is still in the store",
            gauge(history.tasks),
        ),
        (
            "horolog_history_bytes",
            "Size of the history of purged tasks in the store, excluding page overhead",
            gauge(history.bytes),
        ),
    ]
}

fn maintenance_metrics(cluster: &Cluster) -> Vec<Metric> {
    let jobs = MaintenanceJob::ALL.map(|job| ([("duty", job.name())], cluster.job_stats(job)));
    let ages = jobs
        .iter()
        .filter_map(|(labels, stats)| Some((*labels, stats.age()?.as_secs_f64())));
    vec![
        (
            "horolog_lifecycle_runs",
            "Runs of a maintenance job on this node, automatic or manual",
            counters(jobs.map(|(labels, stats)| (labels, stats.runs))),
        ),
        (
            "horolog_lifecycle_tasks",
            "Tasks that a maintenance job loaded, redispatched, deleted or wrote to the store",
            counters(jobs.map(|(labels, stats)| (labels, stats.processed))),
        ),
        (
            "horolog_lifecycle_last_age_seconds",
            "Time since the last run of a maintenance job ended; absent before its first run",
            gauges(ages),
        ),
        (
            "horolog_lifecycle_last_run_seconds",
            "Duration of the last run of a maintenance job",
            gauges(jobs.map(|(labels, stats)| (labels, stats.took.as_secs_f64()))),
        ),
    ]
}

/// Returns cluster-wide metrics for every bridge (connector to another system, such as Kafka) that
/// has ever run.
fn bridge_metrics(cluster: &Cluster) -> Vec<Metric> {
    let mut counts = [0_u64; 3];
    let mut lag = 0;
    let mut rejected = 0;
    for (_, bridge) in bridges::all_statuses(cluster) {
        let state = match () {
            () if bridge.paused.is_some() => 1,
            () if bridge.error.is_some() => 2,
            () => 0,
        };
        counts[state] += 1;
        lag += bridge.lag.unwrap_or(0);
        rejected += bridge.rejected;
    }
    let states = ["running", "paused", "failing"].into_iter().zip(counts);
    vec![
        (
            "horolog_bridges",
            "Bridges to other systems, by state",
            gauges(states.map(|(state, count)| ([("state", state)], count))),
        ),
        (
            "horolog_bridge_lag",
            "Records and log entries that bridges have yet to read",
            gauge(lag),
        ),
        (
            "horolog_bridge_rejected",
            "Records that bridges have dead-lettered",
            counter(rejected),
        ),
    ]
}

/// Returns the backpressure metrics: circuit breakers, pauses and disk space.
fn backpressure_metrics(cluster: &Cluster, executor: &Executor) -> Vec<Metric> {
    let targets = executor.targets();
    let by_breaker = |count: fn(&TargetView) -> usize| {
        let sum = |name| {
            let matching = targets
                .iter()
                .filter(|target| target.breaker.name() == name);
            ([("breaker", name)], matching.map(count).sum::<usize>())
        };
        gauges(["closed", "half_open", "open"].map(sum))
    };
    let (free, low) = cluster.disk();
    vec![
        (
            "horolog_targets",
            "Active and recently used targets of this node, by circuit breaker state",
            by_breaker(|_| 1),
        ),
        (
            "horolog_targets_queued",
            "Due attempts queued for a target, by its circuit breaker state",
            by_breaker(|target| target.queued),
        ),
        (
            "horolog_attempts_held",
            "Due attempts that this node holds back, by scope and cause; `horolog cluster targets` gives the evidence and the remedy",
            gauges(
                executor
                    .held_counts()
                    .into_iter()
                    .map(|((scope, cause), count)| ([("scope", scope), ("cause", cause)], count)),
            ),
        ),
        (
            "horolog_paths_refused",
            "Paths whose receiver fails the requests of this node, but not those of the others",
            gauge(executor.refused_paths()),
        ),
        (
            "horolog_paused_apps",
            "Paused applications",
            gauge(cluster.state().read(|state| state.paused_apps().count())),
        ),
        (
            "horolog_notification_rules_failing",
            "Notification rules whose last attempt to call their webhook failed",
            gauge(
                cluster
                    .state()
                    .read(|state| state.rules_with_delivery_errors()),
            ),
        ),
        (
            "horolog_backlog_tasks",
            "Due tasks that wait on disk because their flow has no credit",
            gauge(cluster.state().read(|state| state.backlog_and_flows().0)),
        ),
        (
            "horolog_flows",
            "Flows that have unfinished tasks",
            gauge(cluster.state().read(|state| state.backlog_and_flows().1)),
        ),
        (
            "horolog_flows_active",
            "Flows that have triggered attempts and none in progress",
            gauge(cluster.state().read(|state| {
                state.active_flows(FlowClass::Delivery) + state.active_flows(FlowClass::Queue)
            })),
        ),
        (
            "horolog_disk_free_bytes",
            "Free space on the disk that holds the data directory",
            gauge(free),
        ),
        (
            "horolog_disk_reusable_bytes",
            "Free pages within the node's own files, measured only while the disk is nearly full",
            gauge(cluster.disk_reusable()),
        ),
        (
            "horolog_disk_low",
            "1 while free and reusable bytes together are below disk.refuse_below",
            gauge(u64::from(low)),
        ),
    ]
}

/// Returns the metrics of the job queues. A queue that has been configured is reported even when
/// empty, because autoscalers need to see a length of zero.
fn queue_metrics(cluster: &Cluster, now: Time) -> Vec<Metric> {
    let stats: Vec<(String, [u64; 2], f64)> = cluster.state().read(|state| {
        let configured = state
            .memos_of(crate::model::MemoKind::Queue)
            .filter_map(|(name, _)| name.strip_prefix("queue."));
        // A store error stops the node elsewhere.
        let backlogged = state.backlogged_queues(None, MAX_QUEUES_REPORTED);
        let backlogged = backlogged.map_or_else(|_| Vec::new(), |page| page.items);
        let mut names: Vec<&str> = state
            .queues()
            .map(|(name, _)| &**name)
            .take(MAX_QUEUES_REPORTED)
            .chain(backlogged.iter().map(|name| &**name))
            .chain(configured)
            .collect();
        names.sort_unstable();
        names.dedup();
        let stats = names.into_iter().take(MAX_QUEUES_REPORTED).map(|name| {
            let leased = state.queue(name).map_or(0, |queue| queue.slots_used());
            let counts = [state.queue_ready(name).unwrap_or_default(), leased as u64];
            let oldest = state.queue_oldest(name).unwrap_or_default();
            let age = oldest.map_or(0.0, |at| now.since(at).std().as_secs_f64());
            (name.to_owned(), counts, age)
        });
        stats.collect()
    });
    let tasks = stats.iter().flat_map(|(name, [ready, leased], _)| {
        [("ready", *ready), ("leased", *leased)].map(|(state, count)| {
            (
                [("queue", name.clone()), ("state", state.to_owned())],
                count,
            )
        })
    });
    let tasks: Vec<_> = tasks.collect();
    let ages = stats
        .into_iter()
        .map(|(name, _, age)| ([("queue", name)], age));
    vec![
        (
            "horolog_queue_tasks",
            "Ready and leased tasks, by queue",
            gauges(tasks),
        ),
        (
            "horolog_queue_oldest_seconds",
            "How long the oldest task of a queue has been ready",
            gauges(ages),
        ),
    ]
}

fn calendar_metric(cluster: &Cluster) -> Metric {
    let calendars = CalendarSet::snapshot(cluster.state());
    let ends = calendars.ends();
    (
        "horolog_calendar_end_seconds",
        "Unix time at which a calendar with dated entries runs out",
        gauges(ends.map(|(name, end)| ([("calendar", name.to_owned())], end.0 / 1_000))),
    )
}

fn schedule_metrics(cluster: &Cluster, now: Time) -> Vec<Metric> {
    let counts = cluster.state().read(|state| state.schedule_stats().counts);
    let active = counts.live - counts.paused;
    let paused = counts.paused;
    let runs = counts.running;
    let waiting = counts.queued;
    let totals = counts.outcomes;
    let first = cluster
        .read(|state| state.first_due_schedule(now))
        .ok()
        .flatten();
    let behind = first.map_or(0.0, |next| now.since(next).std().as_secs_f64());
    let outcomes = Fate::ALL.into_iter().zip(totals);
    let outcomes = outcomes.filter(|(kind, _)| *kind != Fate::Queued);
    let occurrences = outcomes.map(|(kind, count)| {
        let (outcome, reason) = kind.names();
        (
            [("outcome", outcome), ("why", reason.unwrap_or_default())],
            count,
        )
    });
    vec![
        (
            "horolog_schedules",
            "Schedules by state",
            gauges([
                ([("state", "active")], active),
                ([("state", "paused")], paused),
            ]),
        ),
        (
            "horolog_schedule_runs",
            "Schedule runs that have not finished",
            gauge(runs),
        ),
        (
            "horolog_schedule_waiting",
            "Occurrences that wait for an earlier run to end",
            gauge(waiting),
        ),
        // This metric is a gauge and not a counter, because it decreases when a schedule is
        // deleted.
        (
            "horolog_schedule_occurrences",
            "Past occurrences of the existing schedules, by outcome and reason",
            gauges(occurrences),
        ),
        (
            "horolog_schedules_behind_seconds",
            "Time since the earliest occurrence that is due and not planned yet; 0 if there is none",
            gauge(behind),
        ),
    ]
}
