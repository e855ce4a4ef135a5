//! Tests for finding the tasks that were active in a time window.

use super::*;
use crate::state::TimeWindowScan;

fn ids_in_window(fx: &Fixture, from: u64, until: u64, app: Option<&str>) -> Vec<String> {
    let mut scan = TimeWindowScan::new(Time(from), Time(until), app);
    let mut ids = Vec::new();
    let mut each = |history: &crate::state::TaskHistory| ids.push(history.task.key.id.to_string());
    while !fx.state.time_window_step(&mut scan, &mut each).unwrap() {}
    assert!(scan.complete && scan.truncated_at.is_none());
    ids.sort();
    ids
}

/// Creates a fixture with one task in each stage at around 2,000 ms on the test clock, and seven
/// more tasks at 50,000 ms.
fn populated_fixture() -> Fixture {
    let mut fx = Fixture::new();
    for stage in Stage::ALL {
        fx.create_in_stage(stage.name(), stage);
    }
    fx.now = 50_000;
    for n in 0..7 {
        fx.create_in_stage(&format!("later-{n}"), Stage::Done);
    }
    fx
}

#[test]
fn finds_tasks_in_layers_store_and_archive() {
    let mut fx = populated_fixture();
    let mut expected = Stage::ALL.map(Stage::name);
    expected.sort_unstable();
    let none: [&str; 0] = [];
    for step in 0..4 {
        assert_eq!(
            ids_in_window(&fx, 1_500, 2_500, None),
            expected,
            "step {step}"
        );
        assert_eq!(ids_in_window(&fx, 1_500, 2_500, Some("bank")), none);
        assert_eq!(ids_in_window(&fx, 10_000, 20_000, None), none);
        let later = ids_in_window(&fx, 49_000, 51_000, None);
        let later = later.iter().filter(|id| id.starts_with("later"));
        assert_eq!(later.count(), 7);
        match step {
            0 => {
                let checkpoint = fx.state.begin_checkpoint(Vec::new()).unwrap();
                checkpoint.write().unwrap();
            }
            1 => drop(fx.state.end_checkpoint().unwrap()),
            _ => drop(fx.apply(retire(60_000, 60_000, 5))),
        }
    }
}
