//! Measures how much the nodes store, and checks that it has stopped growing (invariant I-33 in
//! docs/internals/testing.md).

use std::collections::BTreeMap;

use horolog::model::encode;
use horolog::raft::Cluster;
use horolog::state::{SnapshotEncoder, State, StoreFault};

use crate::machine::Machine;

/// By how much a size may exceed its earlier peak.
const GROWTH_MAX_PERCENT: u64 = 10;
/// A daily schedule takes more than a year to fill its run history. Histories are therefore measured
/// apart, and `inspection.rs` checks their limit with the more frequent schedules.
const RUN_HISTORIES: &str = "run history bytes";
/// An estimate by the store. It includes run histories, with old versions that await a merge.
const STORE_ROWS: &str = "store live bytes";
/// redb enlarges a small file by doubling it.
const STORE_FILE: &str = "store file bytes";
/// More rows than any table has.
const ALL: usize = 1 << 20;

/// The peak of each size, over all nodes and several days.
#[derive(Default)]
pub struct Footprint(BTreeMap<String, u64>);

impl Footprint {
    /// Measures a node, which must have written a checkpoint just now.
    pub fn measure(&mut self, machine: &Machine) {
        let process = machine.process.as_ref().expect("the node is running");
        let stores = process.disks.folder.stores();
        self.count(
            STORE_FILE,
            stores.iter().map(|disk| disk.bytes().len()).sum(),
        );
        let cluster = machine.cluster().expect("the node is running");
        let measured = cluster.state().read(|state| self.measure_state(state));
        measured.expect("the store is readable");
    }

    /// The log grows and is purged every few days, so only frequent samples find its peak.
    pub fn measure_log(&mut self, cluster: &Cluster) {
        let log = cluster.log_status();
        self.record("log entries", log.entries);
        self.record("log file bytes", log.bytes);
    }

    fn measure_state(&mut self, state: &State) -> Result<(), StoreFault> {
        let image = state.latest_image()?;
        let tasks = image.records_after(None, ALL)?;
        let events = tasks.iter().map(|(_, history)| history.len());
        self.count("tasks", tasks.len());
        self.count("task events", events.sum());
        self.count("marks", image.marks()?.len());
        self.count(
            "archived tasks",
            image.archived_sizes_after(None, ALL)?.len(),
        );
        let mut sections = BTreeMap::<char, usize>::new();
        for (key, _) in image.catalog_rows(&[], &[u8::MAX], ALL)? {
            *sections.entry(key[0].into()).or_default() += 1;
        }
        for (section, rows) in sections {
            self.count(&format!("catalog rows '{section}'"), rows);
        }
        self.count("flows in memory", state.backlog_and_flows().1);
        self.count(
            "checkpoint metadata bytes",
            encode(&image.checkpoint_meta()?).len(),
        );

        let schedules = image.schedules_after(None, ALL)?;
        let histories = schedules
            .iter()
            .map(|schedule| encode(&schedule.fires).len());
        let history_bytes: usize = histories.sum();
        self.count("schedules", schedules.len());
        self.count(
            "schedule bytes without run histories",
            encode(&schedules).len() - history_bytes,
        );
        self.count(RUN_HISTORIES, history_bytes);
        self.record(STORE_ROWS, state.store_live_bytes().unwrap_or_default());
        let snapshot = SnapshotEncoder::new(image).next_chunk(usize::MAX);
        let snapshot_bytes = snapshot.expect("the store is readable").len();
        self.count(
            "snapshot bytes without run histories",
            snapshot_bytes - history_bytes,
        );
        Ok(())
    }

    fn count(&mut self, name: &str, size: usize) {
        self.record(name, size as u64);
    }

    fn record(&mut self, name: &str, size: u64) {
        let peak = self.0.entry(name.into()).or_default();
        *peak = size.max(*peak);
    }

    fn peak(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or_default()
    }

    /// Prints each size beside the `earlier` one, and returns those that have grown too much.
    pub fn compare(&self, earlier: &Footprint) -> Vec<String> {
        let new_history = self
            .peak(RUN_HISTORIES)
            .saturating_sub(earlier.peak(RUN_HISTORIES));
        let mut violations = Vec::new();
        for (name, &size) in &self.0 {
            let before = earlier.peak(name);
            println!("{name:>40} {before:>10} {size:>10}");
            let usual_limit = before + before * GROWTH_MAX_PERCENT / 100;
            let limit = match name.as_str() {
                RUN_HISTORIES => continue,
                STORE_ROWS => usual_limit + 2 * new_history,
                STORE_FILE => 2 * usual_limit,
                _ => usual_limit,
            };
            if size > limit {
                violations.push(format!("I-33: {name} grew from {before} to {size}"));
            }
        }
        violations
    }
}

#[test]
fn only_run_histories_may_keep_growing() {
    let footprint = |sizes: [u64; 3]| {
        let names = ["tasks", STORE_ROWS, RUN_HISTORIES].map(String::from);
        Footprint(names.into_iter().zip(sizes).collect())
    };
    let violations = |sizes| {
        footprint(sizes)
            .compare(&footprint([100, 1_000, 200]))
            .len()
    };
    assert_eq!(violations([110, 1_700, 500]), 0);
    assert_eq!(violations([111, 1_700, 500]), 1);
    assert_eq!(violations([110, 1_701, 500]), 1);
}
