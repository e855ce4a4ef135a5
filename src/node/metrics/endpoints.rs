//! Prometheus metrics for the backlogs of endpoints.

use std::sync::Arc;

use crate::api::metrics::{Metric, gauge, gauges};
use crate::model::Time;
use crate::raft::Cluster;
use crate::state::EndpointBacklog;

/// Maximum number of endpoints with their own metrics, taken in order of application and name.
const MAX_ENDPOINTS_REPORTED: usize = 1_000;

/// Returns the metrics of the endpoints. They are cluster-wide, so every node reports the same.
pub(crate) fn endpoint_metrics(cluster: &Cluster, now: Time) -> Vec<Metric> {
    let (names, total) = cluster.state().read(|state| {
        let mut all = state.apps_with_endpoints().flat_map(|app| {
            let endpoints = state.endpoints_of(app);
            endpoints.map(move |endpoint| (app, &endpoint.name))
        });
        let reported = all.by_ref().take(MAX_ENDPOINTS_REPORTED);
        let names: Vec<(Arc<str>, Arc<str>)> = reported
            .map(|(app, name)| (app.clone(), name.clone()))
            .collect();
        let total = names.len() + all.count();
        (names, total)
    });
    // Lock the state once per endpoint, because finding the oldest task may read the store. Ignore
    // a store error here; the operations that need the store report it.
    let backlogs = names.into_iter().filter_map(|(app, name)| {
        let backlog = (cluster.state()).read(|state| state.endpoint_backlog(&app, &name, now));
        let labels = [("app", app.to_string()), ("endpoint", name.to_string())];
        Some((labels, backlog.ok()?))
    });
    let backlogs: Vec<_> = backlogs.collect();
    let family = |value: &dyn Fn(&EndpointBacklog) -> f64| {
        gauges(
            backlogs
                .iter()
                .map(|(labels, b)| (labels.clone(), value(b))),
        )
    };
    let sizes = backlogs.iter().map(|(labels, b)| (labels.clone(), b.tasks));
    let age = |at: Time| now.since(at).std().as_secs_f64();
    vec![
        (
            "horolog_endpoints",
            "Endpoints, including those beyond the limit for per-endpoint metrics",
            gauge(total),
        ),
        (
            "horolog_endpoint_backlog",
            "Due tasks that have not finished an attempt, by endpoint",
            gauges(sizes),
        ),
        (
            "horolog_endpoint_oldest_seconds",
            "How long the oldest task in an endpoint's backlog has been due",
            family(&|backlog| backlog.oldest.map_or(0.0, age)),
        ),
        (
            "horolog_endpoint_drain_rate",
            "Finished attempts per second over the last ten seconds, by endpoint",
            family(&|backlog| backlog.drain_rate),
        ),
    ]
}
