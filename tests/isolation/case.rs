//! One seed's random choices and runs.

use std::fmt::Write;

use horolog::model::Stage;
use horolog::rng::SplitMix64;

use crate::cluster::{self, TaskReport};
use crate::workload::{KeyPolicy, SECOND, Stream, Workload};

/// `Err` describes the rule that was broken.
pub type Verdict = Result<(), String>;

/// Returns `Err` with the message unless the condition holds.
macro_rules! require {
    ($condition:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($message)+));
        }
    };
}
pub(crate) use require;

/// The first ids of two streams are at least this far apart.
const STREAM_ID_DISTANCE_MIN: u64 = 1_000;

/// Adds ids to the URLs of a check's workloads. They replace the keys of each stream.
#[derive(Clone, Copy)]
pub enum Urls {
    OfWorkload,
    PerTask,
    /// Spreads each stream over this many tenants, unless it has ids or keys already.
    PerTenant(u64),
}

pub struct Case {
    seed: u64,
    rng: SplitMix64,
    /// Whether each run prints its requests per second.
    is_verbose: bool,
    pub urls: Urls,
    pub last_workload: Option<Workload>,
}

impl Case {
    pub fn new(seed: u64, is_verbose: bool) -> Case {
        Case {
            seed,
            rng: SplitMix64::new(seed),
            is_verbose,
            urls: Urls::OfWorkload,
            last_workload: None,
        }
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.rng.below(bound)
    }

    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub fn pick<T: Clone>(&mut self, options: &[T]) -> T {
        options[self.below(options.len() as u64) as usize].clone()
    }

    pub fn run(&mut self, workload: &Workload) -> Vec<Vec<TaskReport>> {
        self.run_with_failovers(workload, &[])
    }

    /// Runs the streams of an endpoint on one node or on three.
    pub fn run_tenants(
        &mut self,
        streams: Vec<Stream>,
        policy: KeyPolicy,
        duration: u64,
    ) -> Vec<Vec<TaskReport>> {
        let nodes = self.pick(&[1, 3]);
        self.run(&Workload {
            nodes,
            streams,
            endpoint: Some(policy),
            duration,
        })
    }

    pub fn run_with_failovers(
        &mut self,
        workload: &Workload,
        failovers: &[u64],
    ) -> Vec<Vec<TaskReport>> {
        let mut workload = workload.clone();
        self.add_ids(&mut workload);
        let workload = self.last_workload.insert(workload);

        let reports = cluster::run(workload, failovers, self.seed);
        if self.is_verbose {
            for (index, tasks) in reports.iter().enumerate() {
                println!("stream {index}, second:succeeded/sent {}", timeline(tasks));
                print_lost_tasks(tasks);
            }
        }
        reports
    }

    fn add_ids(&self, workload: &mut Workload) {
        let mut first = 0;
        for stream in &mut workload.streams {
            let count = match self.urls {
                Urls::OfWorkload => return,
                Urls::PerTask => stream.task_count(),
                Urls::PerTenant(_) if workload.endpoint.is_some() || stream.has_ids => continue,
                Urls::PerTenant(tenants) => tenants,
            };

            stream.has_ids = true;
            stream.keys = first..first + count;
            first += count.max(STREAM_ID_DISTANCE_MIN);
        }
    }
}

/// Prints when the first few tasks that have died sent their requests.
fn print_lost_tasks(tasks: &[TaskReport]) {
    let lost = tasks.iter().filter(|task| task.stage == Stage::Dead);
    for task in lost.take(5) {
        let starts = Vec::from_iter(task.requests.iter().map(|request| request.start));
        println!("  a task died after requests at {starts:?} ms");
    }
}

fn timeline(tasks: &[TaskReport]) -> String {
    let mut requests = Vec::from_iter(tasks.iter().flat_map(|task| &task.requests));
    requests.sort_by_key(|request| request.start);

    let mut text = String::new();
    for sent in requests.chunk_by(|a, b| a.start / SECOND == b.start / SECOND) {
        let second = sent[0].start / SECOND;
        let succeeded = sent.iter().filter(|request| request.succeeded).count();
        write!(text, " {second}:{succeeded}/{}", sent.len()).unwrap();
    }
    text
}
