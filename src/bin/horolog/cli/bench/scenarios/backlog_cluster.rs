//! A single node that is filled with pending tasks, for the benchmarks that need a large store.

use anyhow::{Result, ensure};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::load::request_template::UNREACHABLE_URL;
use crate::cli::bench::load::workload::BACKLOG_DELAY_MS;
use crate::cli::bench::load::{DueTimes, Load};
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::report::system_info::ResourceUsage;
use crate::cli::bench::{BenchRun, FILL_TIMEOUT};
use horolog::model::Clock as _;
use horolog::node::SystemClock;

/// The smallest backlog size that is measured.
const FIRST_STEP: u64 = 100_000;
/// The largest backlog size that is measured, unless `--pending` is given.
const DEFAULT_LAST_STEP: u64 = 1_000_000;

/// Returns the backlog sizes to measure at.
pub fn backlog_sizes(pending: Option<u64>) -> Vec<u64> {
    let last = pending.unwrap_or(DEFAULT_LAST_STEP);
    let powers = std::iter::successors(Some(FIRST_STEP), |n| n.checked_mul(10));
    let mut steps: Vec<u64> = powers.take_while(|n| *n < last).collect();
    steps.push(last);
    steps
}

/// A single-node cluster that is filled with pending tasks.
pub struct BacklogCluster {
    pub target: BenchCluster,
    pub accounting: TaskAccounting,
    /// The load from which all submits of the backlog are derived, so that they share its numbers.
    load: Load,
    /// The earliest due time, in epoch milliseconds.
    due_from: u64,
}

/// The cost of storing a number of tasks.
#[derive(Clone, Copy, Debug)]
pub struct BacklogCost {
    pub tasks: u64,
    /// Time until the last submit was acknowledged.
    pub elapsed: Duration,
    /// The node's usage, including the checkpoint and the background work that followed. `None` if
    /// the benchmark did not start the node.
    pub usage: Option<ResourceUsage>,
}

impl BacklogCost {
    pub fn plus(self, other: BacklogCost) -> BacklogCost {
        BacklogCost {
            tasks: self.tasks + other.tasks,
            elapsed: self.elapsed + other.elapsed,
            usage: self.usage.zip(other.usage).map(|(a, b)| a.plus(b)),
        }
    }

    /// Returns submits per second.
    pub fn rate(&self) -> f64 {
        self.tasks as f64 / self.elapsed.as_secs_f64()
    }

    /// Returns the CPU time per task, in microseconds.
    pub fn cpu_us(&self) -> Option<f64> {
        self.per_task(|usage| usage.cpu.as_secs_f64() * 1e6)
    }

    /// Returns the bytes written per task.
    pub fn written(&self) -> Option<f64> {
        self.per_task(|usage| usage.written as f64)
    }

    fn per_task(&self, total: fn(ResourceUsage) -> f64) -> Option<f64> {
        let usage = self.usage.filter(|_| self.tasks > 0)?;
        Some(total(usage) / self.tasks as f64)
    }
}

impl BacklogCluster {
    pub async fn start(bench: &mut BenchRun, name: &str) -> Result<BacklogCluster> {
        let target = bench.cluster(1, Vec::new()).await?;
        let app = bench.unique_app(name);
        let due_from = SystemClock::default().wall().0 + BACKLOG_DELAY_MS;
        let load = target.load(&app, UNREACHABLE_URL);
        Ok(BacklogCluster {
            load: load.due(DueTimes::Backlog(due_from)),
            target,
            accounting: TaskAccounting::new(&app),
            due_from,
        })
    }

    /// Returns a load that adds to the backlog.
    pub fn load(&self) -> Load {
        self.load.clone()
    }

    /// Returns the id of a task of the backlog.
    pub fn id(&self, number: u64) -> String {
        let workload = self.target.workload;
        workload.id(number, workload.backlog_due(number, self.due_from))
    }

    /// Returns the number of each task of the backlog once, in scattered order.
    pub fn shuffled(&self) -> impl ExactSizeIterator<Item = u64> + use<> {
        shuffled(self.load.numbers.load(Ordering::Relaxed))
    }

    /// Submits until `tasks` tasks are pending, writes a checkpoint, and waits until the node is
    /// idle.
    pub async fn fill(&mut self, tasks: u64) -> Result<BacklogCost> {
        let more = tasks.saturating_sub(self.accounting.submitted);
        let before = self.target.usage();
        let begin = Instant::now();
        let stats = self.load().fill(more, FILL_TIMEOUT).run().await?;
        let elapsed = begin.elapsed();
        self.accounting.add_load(&stats);
        self.checkpoint().await?;
        self.target.wait_until_idle().await?;
        let usage = self.target.usage().zip(before);
        Ok(BacklogCost {
            tasks: stats.created,
            elapsed,
            usage: usage.map(|(after, before)| after.since(before)),
        })
    }

    /// Writes a checkpoint of everything acknowledged so far.
    pub async fn checkpoint(&self) -> Result<()> {
        let index = Some(self.target.stats(&self.accounting.app).await?.index);
        self.target.checkpoint().await?;
        let cluster = self.target.status().await?;
        let reached = cluster.nodes.first().map(|node| node.checkpoint);
        ensure!(
            reached >= index,
            "the checkpoint ends at log index {reached:?}, before {index:?}"
        );
        Ok(())
    }

    /// Checks that the server has every submitted task, then stops the nodes.
    pub async fn finish(self, bench: &mut BenchRun) -> Result<()> {
        bench.reconcile(&self.target, self.accounting).await?;
        self.target.stop().await;
        Ok(())
    }
}

/// Returns a permutation of `0..count`.
fn shuffled(count: u64) -> impl ExactSizeIterator<Item = u64> {
    // A stride that is coprime with `count` visits every number. One near the golden ratio of
    // `count` also spreads any prefix of the sequence evenly.
    let near = (count as f64 * (5_f64.sqrt() - 1.0) / 2.0) as u64;
    let stride = (near..count).find(|stride| gcd(*stride, count) == 1);
    let stride = u128::from(stride.unwrap_or(1));
    (0..count as usize).map(move |n| (n as u128 * stride % u128::from(count)) as u64)
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_sizes_are_powers_of_ten() {
        assert_eq!(backlog_sizes(None), [100_000, 1_000_000]);
        assert_eq!(
            backlog_sizes(Some(10_000_000)),
            [100_000, 1_000_000, 10_000_000]
        );
        assert_eq!(backlog_sizes(Some(250_000)), [100_000, 250_000]);
        assert_eq!(backlog_sizes(Some(3_000)), [3_000]);
    }

    #[test]
    fn shuffle_visits_each_number_once() {
        for count in [0, 1, 1_000, 1_024, 3_500] {
            let mut numbers: Vec<u64> = shuffled(count).collect();
            numbers.sort_unstable();
            assert_eq!(numbers, Vec::from_iter(0..count));
        }
    }

    #[test]
    fn shuffle_starts_with_numbers_from_the_whole_range() {
        for count in [1 << 20, 1_000_000, 10_000_000, 10_005_500] {
            let mut tenths = [0; 10];
            let sample = shuffled(count).take(1_000);
            sample.for_each(|number| tenths[(number * 10 / count) as usize] += 1);
            assert!(tenths.iter().all(|n| (80..120).contains(n)), "{tenths:?}");
        }
    }
}
