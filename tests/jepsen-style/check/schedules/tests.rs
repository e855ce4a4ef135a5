//! Unit tests of the schedule checker, using constructed histories that it must accept or reject.

use super::super::sample_run_builder::{
    RunBuilder, assign, at, fence, ms, outcome, spec, task_event, us,
};
use super::NAME;
use serde_json::{Value, json};

const PUT_INDEX: u64 = 26;

fn put(overrides: Value) -> Value {
    let mut definition = json!({
        "plan": r#"{"every":"1s","zone":"UTC"}"#, "task": spec(Value::Null), "queue_max": 1_000,
        "overlap": "skip", "catch_up": "once", "misfire": "1m", "max_runs": null,
    });
    let fields = overrides.as_object().unwrap().clone();
    definition.as_object_mut().unwrap().extend(fields);
    json!({ "id": "app.tick", "create": true, "if_version": null, "definition": definition })
}

/// Builds a `Fire` event, which states that the schedule's occurrences in the time range `(after,
/// until]` are those in `planned`.
fn fire(now: u64, after: u64, until: u64, planned: &[u64]) -> Value {
    let pairs: Vec<Value> = planned.iter().map(|p| json!([at(*p), at(*p)])).collect();
    json!({ "now": at(now), "stretches": [{
            "id": "app.tick", "born": PUT_INDEX, "version": 1, "after": at(after), "until": at(until),
            "occurrences": pairs, "next": at(until + 1),
        }] })
}

fn history_entry(planned: u64, index: u64, (outcome, reason): (&str, Value), ran: bool) -> Value {
    let id = format!("tick:1:{}", ms(planned));
    let task = if ran {
        json!({ "app": "app", "id": id })
    } else {
        Value::Null
    };
    let stage = if ran { json!("done") } else { Value::Null };
    json!({
        "cause": "planned", "version": 1, "planned": at(planned), "outcome": outcome,
        "reason": reason, "index": index, "task": task, "stage": stage,
    })
}

fn node_report(lines: Vec<Value>, watermark: u64) -> Value {
    json!({ "t": us(watermark + 100), "audit": { "differences": 0 }, "schedules": {
            "app.tick": { "id": "app.tick", "fires": lines, "watermark": at(watermark),
                "kept_from": at(6_000) }
        } })
}

/// Builds a run with four occurrences: fired, skipped for overlap, fired, and skipped during a
/// pause.
fn valid_run() -> RunBuilder {
    let mut b = RunBuilder::valid();
    b.log("putschedule", 5_000, put(json!({})));
    b.log("fire", 6_000, fire(6_000, 5_000, 6_000, &[6_000]));
    let ids = [6_000, 8_000].map(|planned| format!("tick:1:{}", ms(planned)));
    b.deliver(&ids[0], 1, fence(2, 1), 6_000, 6_010, 200);
    b.delivery(&ids[0], 1)["end"] = json!(us(7_090));
    b.log("fire", 7_000, fire(7_000, 6_000, 7_000, &[7_000]));
    b.log("done", 7_100, outcome(6, fence(2, 1), 6_010, 200));
    b.log("fire", 8_000, fire(8_000, 7_000, 8_000, &[8_000]));
    b.deliver(&ids[1], 1, fence(2, 1), 8_000, 8_010, 200);
    b.log("done", 8_100, outcome(7, fence(2, 1), 8_010, 200));
    let pause = json!({ "id": "app.tick", "paused": true });
    b.log("pauseschedule", 8_500, pause);
    b.log("fire", 9_000, fire(9_000, 8_000, 9_000, &[9_000]));
    let fired = || ("fired", Value::Null);
    let lines = vec![
        history_entry(9_000, 33, ("skipped", json!("paused")), false),
        history_entry(8_000, 30, fired(), true),
        history_entry(7_000, 28, ("skipped", json!("overlap")), false),
        history_entry(6_000, 27, fired(), true),
    ];
    b.schedule_report = Some(node_report(lines, 9_000));
    b
}

fn valid_run_with(change: impl FnOnce(&mut RunBuilder)) -> RunBuilder {
    let mut b = valid_run();
    change(&mut b);
    b
}

fn reported_entries(b: &mut RunBuilder) -> &mut Vec<Value> {
    let entries = &mut b.schedule_report.as_mut().unwrap()["schedules"]["app.tick"]["fires"];
    entries.as_array_mut().unwrap()
}

#[test]
fn accepts_valid_run() {
    valid_run().passes(NAME);
    valid_run().passes("replay");
    valid_run().passes("total queue");
    valid_run().passes("sink's ledger");
}

/// A run is ended while its request is still on the way, and is then run again.
#[test]
fn allows_late_arrival_of_replaced_run() {
    let id = format!("tick:1:{}", ms(6_000));
    let run = |overlap: &str| {
        let mut b = RunBuilder::valid();
        b.log("putschedule", 5_000, put(json!({ "overlap": overlap })));
        b.log("fire", 6_000, fire(6_000, 5_000, 6_000, &[6_000]));
        b.log("fire", 7_000, fire(7_000, 6_000, 7_000, &[7_000]));
        if overlap == "allow" {
            b.log("done", 7_050, outcome(6, fence(2, 1), 6_010, 200));
        }
        b.log("run", 7_100, task_event(&id));
        b.deliver(&id, 2, fence(2, 2), 7_100, 7_110, 200);
        b.deliver(&id, 1, fence(2, 1), 6_000, 7_200, 200);
        b
    };
    run("cancel_running").passes("sink's ledger");
    run("allow").fails("sink's ledger", "I-14");
}

#[test]
fn detects_missing_duplicate_and_unplanned_occurrences() {
    let missing = valid_run_with(|b| drop(reported_entries(b).remove(1)));
    missing.fails(NAME, "I-25: node 1: app.tick: 1800000008000 (version 1)");
    let double = valid_run_with(|b| {
        let duplicate = reported_entries(b)[1].clone();
        reported_entries(b).push(duplicate);
    });
    double.fails(NAME, "I-22: node 1: app.tick: 1800000008000");
    let unplanned = valid_run_with(|b| {
        reported_entries(b).push(history_entry(8_500, 30, ("fired", Value::Null), true))
    });
    unplanned.fails(NAME, "I-21: node 1: app.tick: 1800000008500");
    // Drop one occurrence from both the schedule's run history and the Raft log. The checker must
    // notice although the two still agree.
    let lost = valid_run_with(|b| {
        reported_entries(b).remove(0);
        b.entry(33)["event"] = fire(9_000, 8_000, 9_000, &[]);
    });
    lost.fails(NAME, "I-25: node 1: app.tick: 1800000009000 (version 1)");
    let unreported = valid_run_with(|b| b.schedule_report = None);
    unreported.passes("replay");
    let audit = valid_run_with(|b| {
        b.schedule_report.as_mut().unwrap()["audit"] = json!({ "differences": 1 })
    });
    audit.fails(NAME, "I-25: node 1: the audit finds");
    let late = valid_run_with(|b| {
        b.entry(33)["now"] = at(15_000);
        b.entry(33)["stamp"] = at(15_000);
    });
    late.fails(NAME, "I-8: app.tick");
    let elsewhere = valid_run_with(|b| {
        let request = json!({ "do": "create", "id": "app.tick" });
        let response = json!({ "status": 201, "decided": 27 });
        b.op("schedule", "", request, 4_995, "ok", response);
    });
    elsewhere.fails(NAME, "I-1: op 20 schedule of app.tick");
}

/// Builds a run with 60 occurrences during a pause, of which the node reports the newest
/// `reported`, beside `others` more schedules that were deleted.
fn run_with_evictions(reported: u64, others: u64) -> RunBuilder {
    let mut b = RunBuilder::valid();
    b.log("putschedule", 5_000, put(json!({})));
    let pause = json!({ "id": "app.tick", "paused": true });
    b.log("pauseschedule", 5_000, pause);
    for n in 0..others {
        let id = format!("app.other-{n}");
        let mut other = put(json!({}));
        other["id"] = json!(id);
        b.log("putschedule", 5_000, other);
        b.log("deleteschedule", 5_000, json!({ "id": id }));
    }
    let mut lines = Vec::new();
    for n in 0..60 {
        let planned = 6_000 + n * 1_000;
        let event = fire(planned, planned - 1_000, planned, &[planned]);
        b.log("fire", planned, event);
        let index = PUT_INDEX + 2 + 2 * others + n;
        let skipped = ("skipped", json!("paused"));
        lines.insert(0, history_entry(planned, index, skipped, false));
    }
    lines.truncate(reported as usize);
    let oldest = lines.last().unwrap()["planned"].clone();
    let mut report = node_report(lines, 65_000);
    report["schedules"]["app.tick"]["kept_from"] = oldest;
    b.schedule_report = Some(report);
    b
}

#[test]
fn a_history_may_lose_only_entries_beyond_its_share() {
    const LOST: &str = "I-25: node 1: app.tick: 1800000006000 (version 1) has no outcome";
    // With 9,000 schedules, each keeps 55 entries.
    run_with_evictions(55, 8_999).passes(NAME);
    run_with_evictions(54, 8_999).fails(NAME, LOST);
    run_with_evictions(55, 0).fails(NAME, LOST);
}

#[test]
fn detects_policy_violations() {
    let overlapping = valid_run_with(|b| {
        reported_entries(b)[2] = history_entry(7_000, 28, ("fired", Value::Null), true)
    });
    overlapping.fails(NAME, "I-20: node 1: app.tick");
    let paused = valid_run_with(|b| {
        reported_entries(b)[0] = history_entry(9_000, 33, ("fired", Value::Null), true)
    });
    paused.fails(NAME, "I-25: node 1: app.tick: reports");
    let concurrent = valid_run_with(|b| {
        let id = format!("tick:1:{}", ms(6_000));
        b.delivery(&id, 1)["end"] = json!(us(8_400));
    });
    concurrent.fails(NAME, "I-20: app.tick: tick:1:1800000008000 arrived at");
    let early = valid_run_with(|b| {
        let pair = &mut b.entry(30)["event"]["stretches"][0]["occurrences"][0];
        pair[1] = at(7_900);
    });
    early.fails(NAME, "I-24: app.tick");
}

/// A node whose process was paused reports an attempt's outcome long after the attempt was
/// dispatched again. The checker must not treat this as overlapping schedule runs.
#[test]
fn redispatched_attempt_does_not_count_as_overlap() {
    let mut b = RunBuilder::valid();
    b.log("putschedule", 5_000, put(json!({})));
    b.log("fire", 6_000, fire(6_000, 5_000, 6_000, &[6_000]));
    let ids = [6_000, 7_000].map(|planned| format!("tick:1:{}", ms(planned)));
    b.deliver(&ids[0], 1, fence(2, 1), 6_000, 6_010, 200);
    b.delivery(&ids[0], 1)["end"] = json!(us(7_500));
    b.log("assign", 6_500, assign(1));
    b.deliver(&ids[0], 2, fence(3, 2), 6_000, 6_510, 200);
    b.log("done", 6_600, outcome_of(1, 6, fence(3, 2), 6_510));
    b.log("fire", 7_000, fire(7_000, 6_000, 7_000, &[7_000]));
    b.deliver(&ids[1], 1, fence(3, 1), 7_000, 7_010, 200);
    b.log("done", 7_100, outcome_of(1, 7, fence(3, 1), 7_010));
    b.log("done", 7_600, outcome(6, fence(2, 1), 6_010, 200));
    let fired = || ("fired", Value::Null);
    let lines = vec![
        history_entry(7_000, 30, fired(), true),
        history_entry(6_000, 27, fired(), true),
    ];
    b.schedule_report = Some(node_report(lines, 7_000));
    b.passes(NAME);
}

fn outcome_of(node: u64, seq: u64, fence: u64, started: u64) -> Value {
    let mut event = outcome(seq, fence, started, 200);
    event["node"] = json!(node);
    event
}

/// The cluster is down from 6 s to 9 s, so the missed occurrences must coalesce into one run.
#[test]
fn detects_wrong_catch_up_outcomes() {
    let run = |outcomes: [(&str, bool); 4]| {
        let mut b = RunBuilder::valid();
        b.log("putschedule", 5_000, put(json!({ "misfire": "1s" })));
        let planned = [6_000, 7_000, 8_000, 9_000];
        b.log("fire", 9_500, fire(9_500, 5_000, 9_500, &planned));
        let id = format!("tick:1:{}", ms(9_000));
        b.deliver(&id, 1, fence(2, 1), 9_000, 9_510, 200);
        b.log("done", 9_600, outcome(6, fence(2, 1), 9_510, 200));
        let lines = planned.into_iter().zip(outcomes);
        let lines = lines.map(|(at, (kind, ran))| history_entry(at, 27, (kind, Value::Null), ran));
        b.schedule_report = Some(node_report(lines.collect(), 9_500));
        // Record a node kill that accounts for the outage.
        b.fault("kill", 5_500, 9_400);
        b
    };
    let coalesced = ("coalesced", false);
    run([coalesced, coalesced, coalesced, ("late", true)]).passes(NAME);
    let all = [("late", true); 4];
    run(all).fails(NAME, "I-20: node 1: app.tick");
    let none = [("skipped", false), coalesced, coalesced, coalesced];
    run(none).fails(NAME, "app.tick: reports");
}
