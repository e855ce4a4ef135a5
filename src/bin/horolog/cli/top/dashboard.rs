//! Derives the dashboard's rates and current totals from samples.

use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};

use super::sampler::{ClusterSample, MetricsSample};
use horolog::api::response_types::{AppStats, NodeDto};
use horolog::model::Stage;

/// The attempt results in the nodes' metrics that the dashboard does not count as failures:
/// successes, attempts still in progress, and attempts that sent no request.
const NON_FAILURE_RESULTS: [&str; 6] = ["done", "accepted", "stale", "away", "lost", "short"];
/// Stages of tasks that wait for their due time or a retry.
pub const WAITING_STAGES: [Stage; 2] = [Stage::Scheduled, Stage::Retrying];
/// Stages of tasks that are due or running.
pub const OPEN_STAGES: [Stage; 3] = [Stage::Triggered, Stage::Running, Stage::Accepted];
const FINAL_STAGES: [Stage; 3] = [Stage::Done, Stage::Dead, Stage::Cancelled];
const ATTEMPTS_PREFIX: &str = "horolog_attempts_total{result=\"";
const LATENESS_PREFIX: &str = "horolog_lateness_seconds_bucket{le=\"";

/// The data shown on the dashboard, and the output of `top --json`.
#[derive(Debug, Default, Serialize)]
pub struct Dashboard {
    pub leader: Option<u64>,
    pub feature_level: u64,
    pub nodes: Vec<NodeSummary>,
    /// Tasks by stage.
    pub tasks: BTreeMap<String, u64>,
    /// Number of tasks that are overdue for delivery.
    pub late: u64,
    pub per_second: TaskRates,
    pub lateness: LatenessQuantiles,
    pub apps: Vec<AppSummary>,
    pub targets: Vec<TargetSummary>,
    /// The upcoming schedules, ordered by next fire time.
    pub schedules: Vec<UpcomingRun>,
}

/// A schedule and its next fire time.
#[derive(Debug, Default, Serialize)]
pub struct UpcomingRun {
    pub id: String,
    pub next: String,
}

#[derive(Debug, Default, Serialize)]
pub struct NodeSummary {
    pub id: u64,
    pub role: String,
    pub alive: bool,
    /// Whether the node responded to this sample. A live node may be unreachable from the client.
    pub answers: bool,
    pub load: f64,
    /// Log entries that the node has yet to apply.
    pub lag: u64,
    pub disk_free_bytes: Option<u64>,
    /// How long the node's oldest queued delivery has been due.
    pub waits_ms: u64,
    pub clock_skew_ms: i64,
    pub version: String,
}

/// Cluster-wide rates, excluding nodes that did not respond.
#[derive(Debug, Default, Serialize)]
pub struct TaskRates {
    pub submitted: f64,
    /// Deliveries started per second.
    pub begun: f64,
    pub done: f64,
    pub failed: f64,
}

/// Upper bounds for the p50 and p99 scheduling delay.
#[derive(Debug, Default, Serialize)]
pub struct LatenessQuantiles {
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

#[derive(Debug, Default, Serialize)]
pub struct AppSummary {
    pub app: String,
    /// Tasks finished per second.
    pub ended_per_second: f64,
    pub waiting: u64,
    /// Tasks that are due or running.
    pub open: u64,
    pub dead: u64,
}

#[derive(Debug, Default, Serialize)]
pub struct TargetSummary {
    pub target: String,
    /// The worst circuit breaker state on any node: `open`, `half_open` or `closed`.
    pub breaker: String,
    pub queued: u64,
    pub in_flight: u64,
    pub calls: u64,
    pub failed: u64,
}

fn count_tasks(app: &AppStats, stages: &[Stage]) -> u64 {
    let counts = stages
        .iter()
        .filter_map(|stage| app.tasks.get(stage.name()));
    counts.sum()
}

impl Dashboard {
    /// Computes totals from the last sample, and rates between the first and the last.
    pub fn between(samples: &VecDeque<ClusterSample>) -> Dashboard {
        let (Some(first), Some(last)) = (samples.front(), samples.back()) else {
            return Dashboard::default();
        };
        let seconds = last.at.saturating_sub(first.at).as_secs_f64();
        let rate = |growth: f64| {
            if seconds > 0.0 {
                growth.max(0.0) / seconds
            } else {
                0.0
            }
        };
        let tasks = last.stats.tasks.iter();
        let results = counter_increase(first, last, ATTEMPTS_PREFIX);
        let rate_of = |wanted: fn(&str) -> bool| {
            let wanted = results.iter().filter(|(result, _)| wanted(result));
            rate(wanted.map(|(_, count)| count).sum())
        };
        let submitted = |sample: &ClusterSample| sample.stats.submitted as f64;
        let buckets = counter_increase(first, last, LATENESS_PREFIX);
        let begun = buckets.get("+Inf").copied().unwrap_or_default();
        Dashboard {
            leader: last.cluster.leader,
            feature_level: last.cluster.feature_level.into(),
            nodes: nodes(last),
            tasks: tasks
                .map(|(stage, count)| (stage.to_string(), *count))
                .collect(),
            late: last.late,
            per_second: TaskRates {
                submitted: rate(submitted(last) - submitted(first)),
                begun: rate(begun),
                done: rate_of(|result| result == "done"),
                failed: rate_of(|result| !NON_FAILURE_RESULTS.contains(&result)),
            },
            lateness: LatenessQuantiles {
                p50_ms: quantile_bound(&buckets, 0.5),
                p99_ms: quantile_bound(&buckets, 0.99),
            },
            apps: apps(first, last, rate),
            targets: targets(last),
            schedules: schedules(last),
        }
    }
}

/// Returns how much a counter metric with one label grew between two samples, for each label value,
/// summed over all nodes. If a node restarted in between, its counters are counted from zero.
fn counter_increase(
    first: &ClusterSample,
    last: &ClusterSample,
    prefix: &str,
) -> BTreeMap<String, f64> {
    let mut increase = BTreeMap::new();
    for (id, (now, _)) in &last.nodes {
        let Some((before, _)) = first.nodes.get(id) else {
            continue;
        };
        let restarted = delivery_count(now) < delivery_count(before);
        for (label, value) in now.labelled(prefix) {
            let before = if restarted {
                0.0
            } else {
                before.get(&format!("{prefix}{label}\"}}"))
            };
            *increase.entry(label.to_owned()).or_default() += value - before;
        }
    }
    increase
}

/// Returns the number of deliveries since the node started.
fn delivery_count(metrics: &MetricsSample) -> f64 {
    metrics.get("horolog_lateness_seconds_count")
}

/// Returns the upper bound, in milliseconds, of the histogram bucket that contains `quantile`.
fn quantile_bound(buckets: &BTreeMap<String, f64>, quantile: f64) -> Option<f64> {
    let all = *buckets.get("+Inf")?;
    let enough = |(bound, count): (&String, &f64)| {
        let bound: f64 = bound.parse().ok()?;
        (all > 0.0 && *count >= all * quantile && bound.is_finite()).then_some(bound * 1e3)
    };
    buckets.iter().filter_map(enough).min_by(f64::total_cmp)
}

fn nodes(last: &ClusterSample) -> Vec<NodeSummary> {
    let newest = last.cluster.nodes.iter().map(|node| node.last_applied);
    let newest = newest.max().unwrap_or_default();
    let node = |node: &NodeDto| {
        let reported = last.nodes.get(&node.id);
        let free = reported.map(|(metrics, _)| metrics.get("horolog_disk_free_bytes") as u64);
        NodeSummary {
            id: node.id,
            role: node.role.to_string(),
            alive: node.alive,
            answers: reported.is_some(),
            load: node.load,
            lag: newest - node.last_applied,
            disk_free_bytes: free,
            waits_ms: node.queue_age_ms,
            clock_skew_ms: node.clock_skew_ms,
            version: node.version.clone(),
        }
    };
    last.cluster.nodes.iter().map(node).collect()
}

fn apps(first: &ClusterSample, last: &ClusterSample, rate: impl Fn(f64) -> f64) -> Vec<AppSummary> {
    let ended = |app: &AppStats| count_tasks(app, &FINAL_STAGES) as f64;
    let before = first.stats.apps.iter().flatten();
    let before: BTreeMap<&str, f64> = before.map(|app| (&*app.app, ended(app))).collect();
    let app = |app: &AppStats| {
        let previous = before.get(&*app.app);
        AppSummary {
            app: app.app.to_string(),
            ended_per_second: previous.map_or(0.0, |before| rate(ended(app) - before)),
            waiting: count_tasks(app, &WAITING_STAGES),
            open: count_tasks(app, &OPEN_STAGES),
            dead: count_tasks(app, &[Stage::Dead]),
        }
    };
    last.stats.apps.iter().flatten().map(app).collect()
}

/// Aggregates each target's statistics over all nodes, worst first.
fn targets(last: &ClusterSample) -> Vec<TargetSummary> {
    let rank = |breaker: &str| {
        ["open", "half_open"]
            .iter()
            .position(|bad| *bad == breaker)
            .unwrap_or(2)
    };
    let mut all: BTreeMap<String, TargetSummary> = BTreeMap::new();
    for reported in last
        .nodes
        .values()
        .flat_map(|(_, targets)| &targets.targets)
    {
        let name = reported.target.clone();
        let breaker = reported.breaker.to_string();
        let target = all.entry(name.clone()).or_default();
        if target.target.is_empty() || rank(&breaker) < rank(&target.breaker) {
            target.breaker = breaker;
        }
        target.target = name;
        target.queued += reported.queued as u64;
        target.in_flight += reported.in_flight as u64;
        target.calls += u64::from(reported.calls);
        target.failed += u64::from(reported.failed);
    }
    let mut all: Vec<TargetSummary> = all.into_values().collect();
    all.sort_by_key(|target| {
        let busy = target.queued + target.in_flight;
        (
            rank(&target.breaker),
            std::cmp::Reverse((busy, target.calls)),
        )
    });
    all
}

fn schedules(last: &ClusterSample) -> Vec<UpcomingRun> {
    let schedules = last.schedules.iter();
    let mut next: Vec<_> = schedules.filter_map(|s| Some((s.next?, &s.id))).collect();
    next.sort_unstable();
    let upcoming = next.into_iter().map(|(next, id)| UpcomingRun {
        id: id.to_string(),
        next: next.to_string(),
    });
    upcoming.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::top::sampler::ScheduleSample;
    use horolog::model::Time;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};
    use std::time::Duration;

    fn parse<T: DeserializeOwned>(response: Value) -> T {
        serde_json::from_str(&response.to_string()).unwrap()
    }

    fn node(id: u64, alive: bool, last_applied: u64) -> Value {
        json!({
            "id": id, "http": "a:1", "peer": "a:2", "role": "follower", "alive": alive,
            "load": 0.0, "queue_age_ms": 0, "resigns": false, "last_applied": last_applied,
            "checkpoint": 0, "clock_skew_ms": 0, "version": "1", "feature_level": 7,
            "labels": {}, "handlers": [], "state_hashes": [],
            "scrub": { "passes": 0, "findings": 0, "bytes": 0 },
        })
    }

    fn sample(second: u64, done: u64, metrics: &str) -> ClusterSample {
        let app = json!({ "app": "shop", "tasks": { "done": done, "dead": 1, "scheduled": 7 } });
        let targets = parse(json!({ "node": 1, "targets": [
            { "target": "http://a:1", "breaker": "closed", "queued": 9, "in_flight": 1,
              "calls": 0, "failed": 0, "places": 1 },
            { "target": "http://b:1", "breaker": "open", "queued": 2, "in_flight": 0,
              "calls": 0, "failed": 0, "places": 1 },
        ] }));
        let schedule = |id: &str, next: Option<&str>| ScheduleSample {
            id: id.into(),
            next: next.map(|next| Time::parse(next).unwrap()),
        };
        ClusterSample {
            at: Duration::from_secs(second),
            cluster: parse(json!({
                "feature_level": 7, "leader": 1, "term": 1,
                "nodes": [node(1, true, 90), node(2, false, 70)],
                "shards": { "total": 0, "owned": {}, "progress": [] },
            })),
            stats: parse(json!({
                "index": 90, "submitted": 100 + done, "tasks": { "done": done }, "apps": [app],
            })),
            late: 3,
            schedules: vec![
                schedule("a.later", Some("2027-02-01T00:00:00.000Z")),
                schedule("a.never", None),
                schedule("a.soon", Some("2027-01-01T00:00:00.000Z")),
            ],
            nodes: [(1, (MetricsSample::parse(metrics), targets))].into(),
        }
    }

    fn metrics(done: u64, failed: u64) -> String {
        let all = done + failed;
        format!(
            "# HELP some text\n\
             horolog_attempts_total{{result=\"done\"}} {done}\n\
             horolog_attempts_total{{result=\"timeout\"}} {failed}\n\
             horolog_attempts_total{{result=\"stale\"}} 50\n\
             horolog_lateness_seconds_count {all}\n\
             horolog_lateness_seconds_bucket{{le=\"0.001\"}} {done}\n\
             horolog_lateness_seconds_bucket{{le=\"0.5\"}} {all}\n\
             horolog_lateness_seconds_bucket{{le=\"+Inf\"}} {all}\n\
             horolog_disk_free_bytes 4096\n"
        )
    }

    #[test]
    fn computes_rates_from_two_samples() {
        let view = Dashboard::between(
            &[
                sample(10, 20, &metrics(20, 0)),
                sample(14, 60, &metrics(60, 4)),
            ]
            .into(),
        );
        let rates = &view.per_second;
        assert_eq!(
            (rates.submitted, rates.begun, rates.done, rates.failed),
            (10.0, 11.0, 10.0, 1.0)
        );
        assert_eq!(
            (view.lateness.p50_ms, view.lateness.p99_ms),
            (Some(1.0), Some(500.0))
        );
        assert_eq!(
            (view.apps[0].ended_per_second, view.apps[0].waiting),
            (10.0, 7)
        );
        let lags: Vec<_> = view
            .nodes
            .iter()
            .map(|node| (node.lag, node.disk_free_bytes))
            .collect();
        assert_eq!(lags, [(0, Some(4096)), (20, None)]);
        assert_eq!(
            view.targets[0].target, "http://b:1",
            "the open breaker first"
        );
        assert_eq!((view.schedules[0].id.as_str(), view.late), ("a.soon", 3));
        // The node has restarted, so its counters were reset.
        let view = Dashboard::between(
            &[
                sample(10, 20, &metrics(20, 0)),
                sample(11, 20, &metrics(3, 0)),
            ]
            .into(),
        );
        assert_eq!(view.per_second.done, 3.0);
    }

    #[test]
    fn single_sample_has_no_rates() {
        let view = Dashboard::between(&[sample(10, 20, &metrics(20, 0))].into());
        assert_eq!((view.per_second.done, view.lateness.p50_ms), (0.0, None));
    }
}
