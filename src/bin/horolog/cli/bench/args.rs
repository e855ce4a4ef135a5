//! Command-line arguments of `horolog bench`.

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, ValueEnum};
use std::path::PathBuf;

use super::key_shape::KeyShape;
use super::leader_fault::LeaderFault;
use super::load::workload::Workload;
use super::obstacle::Obstacle;
use horolog::model::Span;

/// Default of `--retention`.
pub const RETENTION: &str = "1m";

/// Default of `--history`.
pub const HISTORY: &str = "2m";

/// Largest `--prefill`; task ids have room for ten times as many.
const PREFILL_MAX: u64 = 1_000_000_000;
/// Largest `--peer-delay`; beyond it, no Raft timing keeps a leader.
const PEER_DELAY_MAX: Span = Span::seconds(1);
/// Largest `--read-latency`; a node whose reads take longer counts as stalled.
const READ_LATENCY_MAX: Span = Span::millis(100);

#[derive(Clone, Debug, Args)]
pub struct BenchArgs {
    /// Benchmarks to run, in order.
    #[arg(default_value = "floors", value_name = "BENCHMARK", value_enum)]
    pub what: Vec<Scenario>,
    /// Directory on the disk to measure. Default: the temporary directory.
    ///
    /// The benchmark deletes its files when it finishes.
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Run the nodes from this binary instead of the current one.
    #[arg(long, value_name = "PROGRAM", conflicts_with = "server")]
    pub binary: Option<PathBuf>,
    /// Repeat each benchmark with nodes from this binary, and report the ratios.
    #[arg(long, value_name = "PROGRAM", conflicts_with = "server")]
    pub compare: Option<PathBuf>,
    /// The kind of tasks to submit.
    #[arg(long, value_enum, default_value_t)]
    pub workload: Workload,
    /// Store this many pending tasks in each cluster before measuring it.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=PREFILL_MAX))]
    pub prefill: Option<u64>,
    /// Delay the traffic between nodes by this long in each direction, such as 2ms.
    #[arg(long, value_name = "DURATION", value_parser = parse_peer_delay, conflicts_with = "server")]
    pub peer_delay: Option<Span>,
    /// Evict the stores from the page cache five times a second. Needs a --dir on a disk.
    #[arg(long, conflicts_with = "server")]
    pub cold: bool,
    /// Delay each read of the nodes' files by this long, such as 1ms. Needs a C compiler.
    #[arg(long, value_name = "DURATION", value_parser = parse_read_latency, conflicts_with = "server")]
    pub read_latency: Option<Span>,
    /// Submit with the operator's token, instead of a stored, isolated token per application.
    #[arg(long, conflicts_with = "server")]
    pub operator_token: bool,
    /// Measure a running cluster instead of starting one. Separate node URLs with commas.
    #[arg(long, value_name = "URL")]
    pub server: Option<String>,
    /// API token for --server.
    #[arg(
        long,
        value_name = "TOKEN",
        env = "HOROLOG_TOKEN",
        hide_env_values = true
    )]
    pub token: Option<String>,
    /// Cluster sizes to measure, comma-separated.
    #[arg(long, value_name = "N", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: Vec<u16>,
    /// Send all requests to the leader instead of round-robin to all nodes.
    #[arg(long)]
    pub leader_only: bool,
    /// Connection counts to measure, comma-separated. The default depends on the benchmark.
    #[arg(long, value_name = "N", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..))]
    pub connections: Vec<u16>,
    /// Duration of each measurement, in seconds.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub seconds: u64,
    /// Rates to measure in tasks per second, comma-separated. The default depends on the benchmark.
    ///
    /// * `submit`: half of the measured throughput
    /// * `lateness`, `plateau`: 2000
    /// * `failover`, `scatter`: 1000
    /// * `growth`: 500
    /// * `cost`: 100, 500, 1000 and 2000
    /// * `cancelled`: 10
    /// * `spread`: 3000
    /// * `far`: 100
    /// * `herd`: 50, and as many reads
    /// * `isolate`, `drain`, `keys`: 50
    /// * `fair`: 500, the limit of each application
    #[arg(long, value_name = "N", value_delimiter = ',', value_parser = parse_rate)]
    pub rate: Vec<f64>,
    /// Batch sizes for `batch`, comma-separated.
    #[arg(long, value_name = "N", value_delimiter = ',', default_values_t = [10usize, 100, 1_000, 10_000])]
    pub lines: Vec<usize>,
    /// Number of pending tasks; of schedules for `schedules`; of keys, queues or applications for
    /// `keys`.
    ///
    /// Default: 100,000 for `lateness`, 1,000 for `limits`, 2,000,000 for `drain` and `scatter`,
    /// 5,000,000 for `keys --shape ordered`, 1,000,000 otherwise. `growth`, `memory` and `recover`
    /// measure at each power of ten from 100,000 up to this number.
    #[arg(long, value_name = "N")]
    pub pending: Option<u64>,
    /// The obstacles that block the backlog in `isolate`. Default: each in turn.
    #[arg(long, value_enum, value_name = "OBSTACLE", value_delimiter = ',')]
    pub behind: Vec<Obstacle>,
    /// What `keys` creates very many of. Default: each in turn.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub shape: Vec<KeyShape>,
    /// At the end of the `far` benchmark, which grows one node to three, kill one of the nodes and
    /// replace it with a new one.
    #[arg(long)]
    pub replace: bool,
    /// How many times `failover` repeats each fault.
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub rounds: u32,
    /// Faults that `failover` injects into the leader. Default: all.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub fault: Vec<LeaderFault>,
    /// Values of the setting `raft.timing` to measure in `failover`. `default` leaves it unset.
    #[arg(long, value_delimiter = ',', default_values = ["steady", "fast"])]
    pub timing: Vec<String>,
    /// Duration of the steady load in `plateau` and `schedules`, in minutes.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub minutes: u32,
    /// How long nodes keep finished tasks in the `plateau` and `scatter` benchmarks.
    #[arg(long, value_name = "DURATION", default_value = RETENTION, value_parser = Span::parse)]
    pub retention: Span,
    /// How long nodes keep the histories of finished tasks in the `plateau` benchmark.
    #[arg(long, value_name = "DURATION", default_value = HISTORY, value_parser = Span::parse)]
    pub history: Span,
    /// In `plateau`, cancel this percentage of the tasks halfway to their due time, like order
    /// timeouts.
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(1..=100))]
    pub cancel: Option<u8>,
    /// Time from submit to due time with --cancel. Default: 1m.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse, requires = "cancel")]
    pub due_in: Option<Span>,
    /// In `scatter`, time until the first tasks are due. To keep deliveries out of the cost of a
    /// submit, allow enough time to fill the store. Default: 0s.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    pub first_due: Option<Span>,
    /// In `plateau`, submit batches as fast as the cluster can deliver them, instead of at a fixed
    /// rate.
    #[arg(long, conflicts_with_all = ["rate", "cancel"])]
    pub saturate: bool,
    /// Also write the results to this file as JSON.
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Print the results as JSON.
    #[arg(long)]
    pub json: bool,
}

/// A benchmark scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// The best results that this machine's disk, HTTP stack, timers and memory allow. Alias:
    /// floors.
    #[value(name = "baselines", alias = "floors")]
    Floors,
    /// Throughput and latency of submits, with one task per request.
    Submit,
    /// Throughput of batch submits.
    Batch,
    /// Scheduling delay: how late tasks are delivered.
    Lateness,
    /// CPU time, bytes written and context switches per task.
    Cost,
    /// CPU time per task before and after --pending future tasks are cancelled. Four times as many
    /// stay pending, or as many as --prefill says.
    Cancelled,
    /// Cost per task as the backlog of pending tasks grows, then lookups and a restart.
    Growth,
    /// Memory and disk usage of a node as the backlog of pending tasks grows.
    Memory,
    /// Time for a killed node to become ready again.
    Recover,
    /// How long deliveries pause when the leader is killed or paused, or transfers leadership.
    Failover,
    /// Whether disk, memory and cost per task level off under sustained load, and the number of
    /// elections.
    Plateau,
    /// How evenly three nodes share the work, including while one is killed.
    Spread,
    /// Lateness of one application while another submits at ten times its rate limit.
    Fair,
    /// Impact on clients when one node with a large backlog is scaled out to three.
    Far,
    /// Impact on clients when very many tasks are due at the same time.
    Herd,
    /// End-to-end throughput of a worker queue, compared with submits alone.
    Queue,
    /// Lateness of one application while another has very many due tasks that cannot run.
    Isolate,
    /// Deliveries to a receiver that responds with 429, and to an endpoint with limits.
    Limits,
    /// Memory, lateness, console pages and restart with very many hourly schedules, then a burst.
    Schedules,
    /// Delivery rate of a random twentieth of a large store; with --cold or --read-latency, also
    /// relative to fast reads.
    Drain,
    /// Lateness of tasks from all over a large store, while as many are purged.
    Scatter,
    /// Memory, restart, drain and the lateness of other work with very many ordered keys, queues or
    /// applications.
    Keys,
    /// Internal: runs the minimal HTTP server that serves as a baseline.
    #[value(hide = true)]
    Answer,
}

impl BenchArgs {
    /// Returns whether the benchmark creates tokens. It never does on a cluster that is not its own.
    pub(super) fn uses_stored_tokens(&self) -> bool {
        self.server.is_none() && !self.operator_token
    }

    /// Rejects options that the selected benchmarks cannot honour.
    pub(super) fn validate(&self) -> Result<()> {
        use Scenario::{Drain, Fair, Far, Floors, Growth, Keys, Memory, Plateau, Recover, Scatter};
        for what in &self.what {
            let name = what.name();
            ensure!(
                self.server.is_none() || !what.needs_own_nodes(),
                "{name} needs nodes started by the benchmark: leave out --server"
            );
            match what {
                Growth | Memory | Recover | Far | Drain | Scatter | Keys
                    if self.prefill.is_some() =>
                {
                    bail!("{name} fills the store itself: use --pending instead of --prefill")
                }
                Fair if self.prefill.is_some() => {
                    bail!("{name} limits the submit rate: leave out --prefill")
                }
                Scenario::Schedules if self.operator_token => {
                    bail!("{name} opens the console without signing in: leave out --operator-token")
                }
                _ => {}
            }
        }
        ensure!(
            self.what.contains(&Plateau) || (self.cancel.is_none() && !self.saturate),
            "--cancel and --saturate apply only to plateau"
        );
        ensure!(
            self.what.contains(&Scenario::Isolate) || self.behind.is_empty(),
            "--behind applies only to isolate"
        );
        ensure!(
            self.what.contains(&Keys) || self.shape.is_empty(),
            "--shape applies only to keys"
        );
        ensure!(
            self.what.contains(&Scatter) || self.first_due.is_none(),
            "--first-due applies only to scatter"
        );
        let for_nodes =
            self.compare.is_some() || self.prefill.is_some() || self.peer_delay.is_some();
        ensure!(
            !for_nodes || self.what.iter().any(|what| *what != Floors),
            "baselines starts no nodes: leave out --compare, --prefill and --peer-delay"
        );
        // Fail now, not after the first half of a long run.
        if let Some(program) = &self.compare {
            let version = std::process::Command::new(program)
                .arg("--version")
                .output();
            version.with_context(|| format!("--compare: cannot run {}", program.display()))?;
        }
        Ok(())
    }
}

impl Scenario {
    fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or(String::new(), |value| value.get_name().to_owned())
    }

    /// Returns true if the scenario kills nodes, reads their files or changes their settings, and
    /// so must start them itself.
    fn needs_own_nodes(self) -> bool {
        use Scenario::{
            Cost, Drain, Failover, Fair, Far, Isolate, Keys, Memory, Plateau, Recover, Scatter,
            Schedules, Spread,
        };
        matches!(
            self,
            Scenario::Cancelled
                | Cost
                | Drain
                | Failover
                | Fair
                | Far
                | Isolate
                | Keys
                | Memory
                | Plateau
                | Recover
                | Scatter
                | Schedules
                | Spread
        )
    }
}

fn parse_rate(text: &str) -> Result<f64> {
    match text.parse() {
        Ok(rate) if rate > 0.0 && rate < 1e9 => Ok(rate),
        _ => bail!("expected a number greater than 0 and less than 1e9"),
    }
}

fn parse_peer_delay(text: &str) -> Result<Span> {
    match Span::parse(text) {
        Ok(delay) if delay <= PEER_DELAY_MAX => Ok(delay),
        _ => bail!("expected a duration of at most {PEER_DELAY_MAX}"),
    }
}

fn parse_read_latency(text: &str) -> Result<Span> {
    match Span::parse(text) {
        Ok(delay) if delay <= READ_LATENCY_MAX => Ok(delay),
        _ => bail!("expected a duration of at most {READ_LATENCY_MAX}"),
    }
}
