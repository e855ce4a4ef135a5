//! Model-based test of look-ups and filtered lists, for tasks in memory and on disk.
//!
//! Random steps submit, change, cancel, finish and purge tasks, between checkpoints, paginated
//! scans and restarts. The model is a map with four stages and no disk. Every outcome must match
//! the model's, and every page must equal the model's tasks after the cursor at that moment.

mod model_checker;
mod pagination;

use proptest::prelude::*;
use std::collections::BTreeMap;

use crate::model::*;
use crate::state::{MemoryStore, StoreFormat, TaskFilter, tests};
use model_checker::{ModelChecker, StoreBackend};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const APPS: [&str; 3] = ["a", "a-b", "b"];
/// The label names that test tasks use.
const NAMES: [&str; 2] = ["order", "orders"];
const VALUES: [&str; 3] = ["1", "17", "7"];

/// One random test step. Its small integer fields index into fixed sets of task keys, labels and
/// times.
#[derive(Clone, Debug)]
enum Step {
    Submit {
        key: u8,
        due: u64,
        labels: u8,
    },
    Change {
        key: u8,
        due: Option<u64>,
        labels: Option<u8>,
    },
    Cancel {
        key: u8,
    },
    Done {
        key: u8,
    },
    /// Advances the clock and triggers due tasks.
    AdvanceClock {
        ms: u64,
    },
    /// Purges tasks that finished at least `age` ago.
    Purge {
        age: u64,
        max: u32,
    },
    /// Starts a checkpoint, or finishes the one in progress.
    Checkpoint,
    /// Writes changes to the store and evicts records from memory.
    Evict {
        seed: u64,
    },
    /// Restarts from the last checkpoint and replays the log.
    Restart,
    /// Reads the next page of the current scan, or starts a new scan.
    Page {
        filter: FilterSeed,
        limit: usize,
    },
}

/// Randomly generated small integers from which a `TaskFilter` is built.
#[derive(Clone, Debug)]
struct FilterSeed {
    app: Option<u8>,
    stage: Option<u8>,
    labels: [Option<u8>; 2],
    due: Option<(u64, u64)>,
}

fn due() -> impl Strategy<Value = u64> {
    // Generate a delay of up to a minute, up to an hour or up to 40 days, rounded down to 500 ms.
    prop_oneof![0..HOUR / 60, 0..HOUR, HOUR..40 * DAY].prop_map(|ms| ms / 500 * 500)
}

fn filter_seed() -> impl Strategy<Value = FilterSeed> {
    let labels = || prop::array::uniform2(prop::option::weighted(0.6, 0u8..3));
    let due = prop::option::weighted(0.3, (due(), due()));
    let app = prop::option::weighted(0.4, 0u8..7);
    let stage = prop::option::weighted(0.3, 0u8..8);
    (app, stage, labels(), due).prop_map(|(app, stage, labels, due)| FilterSeed {
        app,
        stage,
        labels,
        due,
    })
}

fn step() -> impl Strategy<Value = Step> {
    let key = || 0u8..30;
    prop_oneof![
        12 => (key(), due(), 0u8..16).prop_map(|(key, due, labels)| Step::Submit { key, due, labels }),
        5 => (key(), prop::option::of(due()), prop::option::of(0u8..16))
            .prop_map(|(key, due, labels)| Step::Change { key, due, labels }),
        3 => key().prop_map(|key| Step::Cancel { key }),
        3 => key().prop_map(|key| Step::Done { key }),
        3 => prop_oneof![0..HOUR, 0..10 * DAY].prop_map(|ms| Step::AdvanceClock { ms }),
        2 => (0..12 * DAY, 0u32..4).prop_map(|(age, max)| Step::Purge { age, max }),
        4 => Just(Step::Checkpoint),
        2 => any::<u64>().prop_map(|seed| Step::Evict { seed }),
        1 => Just(Step::Restart),
        12 => (filter_seed(), 1usize..5).prop_map(|(filter, limit)| Step::Page { filter, limit }),
    ]
}

fn key(n: u8) -> Key {
    let id = char::from(b'a' + n / 3 % 10).to_string();
    Key::new(APPS[usize::from(n % 3)], &id).unwrap()
}

/// Builds a task spec with up to two labels. `labels` is read as two base-4 digits, one per label
/// name: 0 omits that label, and 1 to 3 pick its value.
fn spec(labels: u8) -> Spec {
    let picked = [labels % 4, labels / 4].into_iter().zip(NAMES);
    let labels = picked
        .filter(|(value, _)| *value > 0)
        .map(|(value, name)| (name.into(), VALUES[usize::from(value) - 1].into()));
    Spec {
        labels: labels.collect(),
        ..tests::spec()
    }
}

impl FilterSeed {
    fn filter(&self, now: u64) -> TaskFilter {
        let picked = self.labels.iter().zip(NAMES);
        let labels = picked
            .filter_map(|(value, name)| Some((name, (*value)?)))
            .map(|(name, value)| (name.into(), VALUES[usize::from(value)].into()));
        TaskFilter {
            // An index past the end of `APPS` filters by "a-", which is only a prefix of an
            // application's name and must not match it.
            app: self.app.filter(|app| *app < 4).map(|app| {
                let named = APPS.get(usize::from(app));
                named.copied().unwrap_or("a-").to_string()
            }),
            // From 4 on, it selects all applications but one.
            among_apps: self.app.and_then(|app| app.checked_sub(4)).map(|omitted| {
                let others = APPS
                    .into_iter()
                    .filter(|app| *app != APPS[usize::from(omitted)]);
                others.map(str::to_owned).collect()
            }),
            stage: self.stage.map(|stage| Stage::ALL[usize::from(stage)]),
            labels: labels.collect(),
            due_from: self.due.map(|(from, _)| Time(now + from)),
            due_to: self.due.map(|(_, to)| Time(now + to)),
            ..TaskFilter::default()
        }
    }
}

fn run(backend: StoreBackend, level: Level, steps: &[Step]) -> BTreeMap<&'static str, u32> {
    let mut checker = ModelChecker::new(backend, level);
    for step in steps {
        checker.run_step(step);
    }
    checker.assert_matches_model();
    checker.restart();
    checker.assert_matches_model();
    checker.coverage
}

fn disk(format: StoreFormat) -> StoreBackend {
    StoreBackend::Disk(tempfile::tempdir().unwrap(), format)
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    prop::collection::vec(step(), 1..200)
}

fn levels() -> impl Strategy<Value = Level> {
    prop_oneof![
        Just(Level::NEWEST),
        prop::sample::select(crate::state::tests::tested_levels())
    ]
}

proptest! {
    #![proptest_config(crate::test_config::cases(150))]

    #[test]
    fn queries_match_model_with_memory_store(steps in steps(), level in levels()) {
        run(StoreBackend::Memory(MemoryStore::default()), level, &steps);
    }
}

proptest! {
    #![proptest_config(crate::test_config::cases(24))]

    #[test]
    fn queries_match_model_with_disk_store(steps in steps(), level in levels()) {
        for format in StoreFormat::ALL {
            run(disk(format), level, &steps);
        }
    }
}

/// Checks that the random steps reach every case of interest. Otherwise the property tests could
/// pass without testing anything.
#[test]
fn steps_cover_all_cases() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;
    let mut runner = TestRunner::deterministic();
    let mut coverage: BTreeMap<&str, u32> = BTreeMap::new();
    for _ in 0..60 {
        let steps = steps().new_tree(&mut runner).unwrap().current();
        for (case, n) in run(
            StoreBackend::Memory(MemoryStore::default()),
            Level::NEWEST,
            &steps,
        ) {
            *coverage.entry(case).or_default() += n;
        }
    }
    println!("{coverage:?}");
    for case in [
        "submit of a disk-only id",
        "change of a disk-only task",
        "cancel of a disk-only task",
        "duplicate submit",
        "purged",
        "evicted",
        "checkpoint",
        "restart",
        "multi-page scan",
        "two labels",
    ] {
        assert!(
            coverage.get(case).is_some_and(|n| *n >= 20),
            "{case}: {coverage:?}"
        );
    }
}
