//! Nights in which wall clocks change, on real nodes: what fires is what docs/schedules.md says,
//! whether the nodes are there in that moment or come back after the weekend.

use serde_json::{Value, json};
use std::path::Path;

use super::documented::{EXPRESSIONS, Night, POLICIES, nights};
use crate::support::cluster::Cluster;
use crate::support::fake_clock::{fake, faketime};
use crate::support::ledger::{Line, create, lines, proven, with};
use crate::support::receiver::Receiver;
use crate::support::{now_ms, pass, wait_for};

const HOUR_MS: u64 = 3_600_000;

/// Starts all nodes with a clock that shows an instant now. Says how far it is off.
fn start_at(cluster: &mut Cluster, library: &Path, at_ms: u64) -> i64 {
    let offset = (at_ms as i64 - now_ms() as i64) / 1_000;
    for node in &mut cluster.nodes {
        fake(node, library, &[("FAKETIME", &format!("{offset:+}s"))]);
        node.start();
    }
    cluster.wait_ready();
    offset * 1_000
}

/// Every expression of the tables, in a zone, under each policy: id, row, column, definition.
fn schedules(zone: &str, url: &str, more: &Value) -> Vec<(String, usize, usize, Value)> {
    let city = zone.rsplit('/').next().unwrap().to_lowercase();
    let mut all = Vec::new();
    for (row, (_, expression)) in EXPRESSIONS.into_iter().enumerate() {
        for (column, (gap, overlap)) in POLICIES.into_iter().enumerate() {
            let id = format!("dst.{city}-{row}-{gap}");
            let whole = json!({
                "id": id, "crons": [expression], "zone": zone,
                "dst": { "gap": gap, "overlap": overlap }, "target": { "http": { "url": url } }
            });
            all.push((id, row, column, with(whole, more.clone())));
        }
    }
    all
}

/// Those lines that lie in the span of a night's table must be what the table says.
#[track_caller]
fn assert_documented(night: &Night, id: &str, (row, column): (usize, usize), lines: &[Line]) {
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

/// One cluster goes through all nights of the tables, from weekend to weekend. It is never there
/// when a clock changes, and catches up with two days each time; what lies farther back is skipped.
#[test]
#[ignore = "soak"]
fn soak_who_comes_back_after_the_weekend_runs_what_the_tables_say() {
    let Some(library) = faketime() else { return };
    let receiver = Receiver::start();
    let nights = nights();
    let mut cluster = Cluster::new(3);
    start_at(&mut cluster, &library, nights[0].jump_ms() - 12 * HOUR_MS);
    let catch_up = json!({ "all": { "window": "2d", "max": 1_000, "pace": "1ms" } });
    let more = json!({ "catch_up": catch_up });
    let mut zones: Vec<&str> = nights.iter().map(|night| &*night.zone).collect();
    zones.sort_unstable();
    zones.dedup();
    let kept: Vec<_> = zones
        .iter()
        .map(|zone| (*zone, schedules(zone, &receiver.url, &more)))
        .collect();
    for (_, _, _, definition) in kept.iter().flat_map(|(_, all)| all) {
        create(&mut cluster.client(1), definition);
    }
    for night in &nights {
        cluster.nodes.iter_mut().for_each(|node| node.kill());
        let monday = night.jump_ms() + 24 * HOUR_MS;
        start_at(&mut cluster, &library, monday);
        proven(cluster.nodes[0].http, monday);
        let client = &mut cluster.client(1);
        let (_, all) = kept.iter().find(|(zone, _)| *zone == night.zone).unwrap();
        let mut ran = Vec::new();
        for (id, row, column, _) in all {
            let lines = lines(client, id);
            assert_documented(night, id, (*row, *column), &lines);
            let of_then = lines
                .iter()
                .filter(|line| night.span_ms().contains(&line.planned_ms));
            ran.extend(of_then.map(|line| line.task.clone().expect("it ran")));
        }
        wait_for("each of them at the receiver, once", || {
            let came = receiver.times();
            ran.iter().all(|id| came.get(id) == Some(&1)).then_some(())
        });
        println!(
            "{} {}: {} runs, as documented",
            night.date,
            night.zone,
            ran.len()
        );
    }
}

/// A minute before the jump to half a minute after it, on a node for each night.
#[test]
#[ignore = "soak"]
fn soak_who_is_there_when_a_clock_changes_fires_in_that_second() {
    let Some(library) = faketime() else { return };
    std::thread::scope(|scope| {
        for night in nights() {
            let library = &library;
            scope.spawn(move || live_through(&night, library));
        }
    });
}

fn live_through(night: &Night, library: &Path) {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(1);
    let jump = night.jump_ms();
    let offset = start_at(&mut cluster, library, jump - 60_000);
    let client = &mut cluster.client(1);
    let all = schedules(&night.zone, &receiver.url, &json!({}));
    for (_, _, _, definition) in &all {
        create(client, definition);
    }
    // And one that goes through every second of the wall clock.
    let seconds_of = json!({
        "id": "every.second", "crons": ["* * * * * ?"], "zone": night.zone,
        "target": { "http": { "url": receiver.url } }
    });
    create(client, &seconds_of);
    let clock = || (now_ms() as i64 + offset) as u64;
    pass(std::time::Duration::from_millis(
        (jump + 30_000).saturating_sub(clock()),
    ));
    let now = clock();
    proven(cluster.nodes[0].http, now);
    let mut at_once = 0;
    for (id, row, column, _) in &all {
        let mut expected = night.rows[*row].fires_ms[*column].clone();
        expected.retain(|at| *at == jump);
        let lines = lines(client, id);
        let fired: Vec<u64> = lines.iter().map(|line| line.planned_ms).collect();
        assert_eq!(fired, expected, "{id}, {} in {}", night.date, night.zone);
        assert!(lines.iter().all(|line| line.ran()), "{lines:?}");
        at_once += lines.len();
    }
    let lines = lines(client, "every.second");
    let steps = lines
        .windows(2)
        .map(|two| two[1].planned_ms - two[0].planned_ms);
    assert!(steps.into_iter().all(|step| step == 1_000), "{lines:?}");
    assert!(lines[0].planned_ms < jump && lines[lines.len() - 1].planned_ms > jump + 20_000);
    let arrivals = receiver.arrivals();
    let of_jump = arrivals.iter().filter(|arrival| arrival.due_ms == jump);
    let came: Vec<i64> = of_jump
        .map(|a| (a.at_us / 1_000) as i64 + offset - jump as i64)
        .collect();
    assert_eq!(came.len(), at_once + 1, "{} in {}", night.date, night.zone);
    // The fake clock is set to the second.
    assert!(came.iter().all(|late| *late >= 0), "{came:?}");
    println!(
        "{} {}: {at_once} fired at the jump, {came:?} ms after it",
        night.date, night.zone
    );
}
