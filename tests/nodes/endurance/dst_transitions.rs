//! DST transitions on real nodes. Schedules must fire as the tables in
//! `docs/reference/schedules.md` say, whether the nodes run through the transition or catch up
//! afterwards.

use serde_json::{Value, json};
use std::path::Path;

use super::dst_table_parser::{DstTable, EXPRESSIONS, POLICIES, dst_tables};
use crate::support::cluster::Cluster;
use crate::support::libfaketime::{faketime, set_fake_clock};
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::schedule_helpers::{RunEntry, create, planned_runs, wait_clean_audit, with};
use crate::support::{now_ms, sleep_for, wait_for};

const HOUR_MS: u64 = 3_600_000;

/// Starts all nodes with their wall clocks set to `at_ms`. Returns the offset from real time in
/// milliseconds.
fn start_at(cluster: &mut Cluster, library: &Path, at_ms: u64) -> i64 {
    let offset = (at_ms as i64 - now_ms() as i64) / 1_000;
    for node in &mut cluster.nodes {
        set_fake_clock(node, library, &[("FAKETIME", &format!("{offset:+}s"))]);
        node.start();
    }
    cluster.wait_ready();
    offset * 1_000
}

/// Builds a schedule in time zone `zone` for each cell of the documented DST tables: a cron
/// expression (row) combined with a DST policy (column). Returns (schedule id, row, column,
/// definition) tuples.
fn schedules(zone: &str, url: &str, extra: &Value) -> Vec<(String, usize, usize, Value)> {
    let city = zone.rsplit('/').next().unwrap().to_lowercase();
    let mut all = Vec::new();
    for (row, (_, expression)) in EXPRESSIONS.into_iter().enumerate() {
        for (column, (gap, overlap)) in POLICIES.into_iter().enumerate() {
            let id = format!("dst.{city}-{row}-{gap}");
            let schedule = json!({
                "id": id, "crons": [expression], "zone": zone,
                "dst": { "gap": gap, "overlap": overlap }, "target": { "http": { "url": url } }
            });
            all.push((id, row, column, with(schedule, extra.clone())));
        }
    }
    all
}

/// Asserts that a schedule's run history around a DST transition has the fire times that the
/// documented table gives in `row` and `column`.
#[track_caller]
fn assert_documented(
    night: &DstTable,
    id: &str,
    (row, column): (usize, usize),
    lines: &[RunEntry],
) {
    let row = &night.rows[row];
    let span = night.span_ms();
    let fired = lines.iter().filter(|line| span.contains(&line.planned_ms));
    let fired: Vec<u64> = fired.map(|line| line.planned_ms).collect();
    assert_eq!(
        fired, row.fires_ms[column],
        "{id}: {}, {} in {}",
        row.name, night.date, night.zone
    );
}

/// Keeps the cluster down during each documented DST transition and restarts it a day later.
/// Schedules must catch up on the last two days and skip older occurrences.
#[test]
#[ignore = "soak"]
fn soak_catch_up_across_dst_matches_docs() {
    let Some(library) = faketime() else { return };
    let receiver = Receiver::start();
    let nights = dst_tables();
    let mut cluster = Cluster::new(3);
    start_at(&mut cluster, &library, nights[0].jump_ms() - 12 * HOUR_MS);
    let catch_up = json!({ "all": { "window": "2d", "max": 1_000, "pace": "1ms" } });
    let extra = json!({ "catch_up": catch_up });
    let mut zones: Vec<&str> = nights.iter().map(|night| &*night.zone).collect();
    zones.sort_unstable();
    zones.dedup();
    let kept: Vec<_> = zones
        .iter()
        .map(|zone| (*zone, schedules(zone, &receiver.url, &extra)))
        .collect();
    for (_, _, _, definition) in kept.iter().flat_map(|(_, all)| all) {
        create(&mut cluster.client(1), definition);
    }
    for night in &nights {
        cluster.nodes.iter_mut().for_each(|node| node.kill());
        let monday = night.jump_ms() + 24 * HOUR_MS;
        start_at(&mut cluster, &library, monday);
        wait_clean_audit(cluster.nodes[0].http, monday);
        let client = &mut cluster.client(1);
        let (_, all) = kept.iter().find(|(zone, _)| *zone == night.zone).unwrap();
        let mut ran = Vec::new();
        for (id, row, column, _) in all {
            let lines = planned_runs(client, id);
            assert_documented(night, id, (*row, *column), &lines);
            let in_span = lines
                .iter()
                .filter(|line| night.span_ms().contains(&line.planned_ms));
            ran.extend(in_span.map(|line| line.task.clone().expect("the occurrence ran")));
        }
        wait_for("each run to be delivered exactly once", || {
            let delivered = receiver.delivery_counts();
            ran.iter()
                .all(|id| delivered.get(id) == Some(&1))
                .then_some(())
        });
        println!(
            "{} {}: {} runs, as documented",
            night.date,
            night.zone,
            ran.len()
        );
    }
}

/// Runs one node per transition, from a minute before it until 30 s after it.
#[test]
#[ignore = "soak"]
fn soak_fires_on_time_during_dst_transition() {
    let Some(library) = faketime() else { return };
    std::thread::scope(|scope| {
        for night in dst_tables() {
            let library = &library;
            scope.spawn(move || run_through_transition(&night, library));
        }
    });
}

fn run_through_transition(night: &DstTable, library: &Path) {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(1);
    let jump = night.jump_ms();
    let offset = start_at(&mut cluster, library, jump - 60_000);
    let client = &mut cluster.client(1);
    let all = schedules(&night.zone, &receiver.url, &json!({}));
    for (_, _, _, definition) in &all {
        create(client, definition);
    }
    // Add a schedule that fires every second throughout the transition.
    let every_second = json!({
        "id": "every.second", "crons": ["* * * * * ?"], "zone": night.zone,
        "target": { "http": { "url": receiver.url } }
    });
    create(client, &every_second);
    let clock = || (now_ms() as i64 + offset) as u64;
    sleep_for(std::time::Duration::from_millis(
        (jump + 30_000).saturating_sub(clock()),
    ));
    let now = clock();
    wait_clean_audit(cluster.nodes[0].http, now);
    let mut at_jump = 0;
    for (id, row, column, _) in &all {
        let mut expected = night.rows[*row].fires_ms[*column].clone();
        expected.retain(|at| *at == jump);
        let lines = planned_runs(client, id);
        let fired: Vec<u64> = lines.iter().map(|line| line.planned_ms).collect();
        assert_eq!(fired, expected, "{id}, {} in {}", night.date, night.zone);
        assert!(lines.iter().all(|line| line.ran()), "{lines:?}");
        at_jump += lines.len();
    }
    let lines = planned_runs(client, "every.second");
    let steps = lines
        .windows(2)
        .map(|two| two[1].planned_ms - two[0].planned_ms);
    assert!(steps.into_iter().all(|step| step == 1_000), "{lines:?}");
    assert!(lines[0].planned_ms < jump && lines[lines.len() - 1].planned_ms > jump + 20_000);
    let arrivals = receiver.arrivals();
    let of_jump = arrivals.iter().filter(|arrival| arrival.due_ms == jump);
    let delays: Vec<i64> = of_jump
        .map(|a| (a.at_us / 1_000) as i64 + offset - jump as i64)
        .collect();
    assert_eq!(
        delays.len(),
        at_jump + 1,
        "{} in {}",
        night.date,
        night.zone
    );
    // No task fires early by the nodes' fake clock, which is shifted by a whole number of seconds.
    assert!(delays.iter().all(|late| *late >= 0), "{delays:?}");
    println!(
        "{} {}: {at_jump} fired at the jump, {delays:?} ms after it",
        night.date, night.zone
    );
}
