//! Polls the nodes for their status and metrics.

use anyhow::Result;
use futures::future::{join_all, try_join5};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::cli::client::{ApiClient, ClientArgs};
use horolog::api::response_types::{
    ClusterDto, NodeDto, OverdueTasks, SchedulePage, Targets, TaskStats,
};
use horolog::model::{Clock as _, Time};
use horolog::node::SystemClock;

/// A node that does not respond within this time is omitted from the sample.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of applications with individual counts.
const APPS_MAX: usize = 100;
/// Schedules are fetched only on every Nth sample, because there may be thousands.
const SCHEDULES_EVERY: usize = 5;

/// The cluster's status at one point in time.
pub struct ClusterSample {
    /// Monotonic time of the sample.
    pub at: Duration,
    pub cluster: ClusterDto,
    pub stats: TaskStats,
    /// Number of tasks that are overdue for delivery.
    pub late: u64,
    pub schedules: Vec<ScheduleSample>,
    /// Metrics and delivery targets of each node that responded.
    pub nodes: BTreeMap<u64, (MetricsSample, Targets)>,
}

/// The part of a schedule that the dashboard shows.
#[derive(Clone)]
pub struct ScheduleSample {
    pub id: Arc<str>,
    pub next: Option<Time>,
}

/// A node's metric values, keyed by name including labels.
#[derive(Default)]
pub struct MetricsSample(BTreeMap<String, f64>);

impl MetricsSample {
    pub fn parse(text: &str) -> MetricsSample {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let value = |line: &str| {
            let (name, value) = line.rsplit_once(' ')?;
            Some((name.to_owned(), value.parse().ok()?))
        };
        MetricsSample(lines.filter_map(value).collect())
    }

    pub fn get(&self, name: &str) -> f64 {
        self.0.get(name).copied().unwrap_or_default()
    }

    /// Returns `(label value, metric value)` for each metric that has one label and whose name,
    /// including the label, starts with `prefix`.
    pub fn labelled<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        self.0.iter().filter_map(move |(name, value)| {
            let label = name.strip_prefix(prefix)?.strip_suffix("\"}")?;
            Some((label, *value))
        })
    }
}

/// Collects samples from the cluster.
pub struct Sampler {
    server: ApiClient,
    remote: ClientArgs,
    /// Clients for the other nodes, by URL.
    others: BTreeMap<String, ApiClient>,
    sample_count: usize,
    schedules: Vec<ScheduleSample>,
    clock: SystemClock,
}

impl Sampler {
    pub fn new(server: ApiClient, remote: &ClientArgs) -> Sampler {
        Sampler {
            server,
            remote: remote.clone(),
            others: BTreeMap::new(),
            sample_count: 0,
            schedules: Vec::new(),
            clock: SystemClock::default(),
        }
    }

    /// Takes one sample.
    ///
    /// # Errors
    /// Fails if the `--server` node does not respond. Other nodes that do not respond are omitted.
    pub async fn sample(&mut self) -> Result<ClusterSample> {
        let server = &self.server;
        let (cluster, stats, late, targets, metrics) = try_join5(
            get::<ClusterDto>(server, "/v1/cluster"),
            get::<TaskStats>(server, &format!("/v1/stats?read=local&apps={APPS_MAX}")),
            get::<OverdueTasks>(server, "/v1/late?read=local&limit=1"),
            get::<Targets>(server, "/v1/targets"),
            async { anyhow::Ok(MetricsSample::parse(&server.get("/metrics").await?.text)) },
        )
        .await?;
        if self.sample_count.is_multiple_of(SCHEDULES_EVERY) {
            self.schedules = sample_schedules(server).await?;
        }
        self.sample_count += 1;
        let server_id = targets.node;
        let mut nodes = BTreeMap::from([(server_id, (metrics, targets))]);
        nodes.extend(self.sample_others(&cluster, server_id).await);
        Ok(ClusterSample {
            at: self.clock.steady(),
            cluster,
            stats,
            late: late.count as u64,
            schedules: self.schedules.clone(),
            nodes,
        })
    }

    /// Fetches metrics and targets from the other nodes that are alive and reachable.
    async fn sample_others(
        &mut self,
        cluster: &ClusterDto,
        server_id: u64,
    ) -> Vec<(u64, (MetricsSample, Targets))> {
        let scheme = self.server.base().split("://").next().unwrap_or("http");
        let nodes = cluster.nodes.iter();
        let alive = nodes.filter(|node| node.alive && node.id != server_id);
        let address = |node: &NodeDto| (node.id, format!("{scheme}://{}", node.http));
        let alive: Vec<(u64, String)> = alive.map(address).collect();
        for (_, url) in &alive {
            let remote = ClientArgs {
                server: url.clone(),
                ..self.remote.clone()
            };
            if !self.others.contains_key(url)
                && let Ok(server) = ApiClient::new(&remote)
            {
                self.others.insert(url.clone(), server);
            }
        }
        let fetch = async |id: u64, server: &ApiClient| {
            let both = async {
                let metrics = server.get("/metrics").await.ok()?;
                let targets = get::<Targets>(server, "/v1/targets").await.ok()?;
                Some((MetricsSample::parse(&metrics.text), targets))
            };
            Some((id, tokio::time::timeout(NODE_TIMEOUT, both).await.ok()??))
        };
        let clients = alive
            .iter()
            .filter_map(|(id, url)| Some((*id, self.others.get(url)?)));
        let results = join_all(clients.map(|(id, server)| fetch(id, server))).await;
        results.into_iter().flatten().collect()
    }
}

async fn sample_schedules(server: &ApiClient) -> Result<Vec<ScheduleSample>> {
    let page: SchedulePage = get(server, "/v1/schedules?read=local&limit=1000").await?;
    let schedules = page.schedules.into_iter().map(|listed| ScheduleSample {
        id: listed.schedule.definition.id,
        next: listed.schedule.next,
    });
    Ok(schedules.collect())
}

async fn get<T: DeserializeOwned>(server: &ApiClient, path: &str) -> Result<T> {
    server.get(path).await?.parse()
}
