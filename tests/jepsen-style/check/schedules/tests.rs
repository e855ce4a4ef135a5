//! Runs that the schedule checker must accept or reject.

use super::super::build::{Build, assign, at, fence, ms, outcome, spec, us};
use super::NAME;
use serde_json::{Value, json};

const PUT: u64 = 26;

fn put(more: Value) -> Value {
    let mut definition = json!({
        "plan": r#"{"every":"1s","zone":"UTC"}"#, "task": spec(Value::Null), "queue_max": 1_000,
        "overlap": "skip", "catch_up": "once", "misfire": "1m", "max_runs": null,
    });
    let members = more.as_object().unwrap().clone();
    definition.as_object_mut().unwrap().extend(members);
    json!({ "id": "app.tick", "create": true, "if_version": null, "definition": definition })
}

/// A planner that goes on at an instant, up to another one.
fn fire(now: u64, after: u64, until: u64, planned: &[u64]) -> Value {
    let pairs: Vec<Value> = planned.iter().map(|p| json!([at(*p), at(*p)])).collect();
    json!({ "now": at(now), "stretches": [{
            "id": "app.tick", "born": PUT, "version": 1, "after": at(after), "until": at(until),
            "occurrences": pairs, "next": at(until + 1),
        }] })
}

fn line(planned: u64, index: u64, (outcome, reason): (&str, Value), ran: bool) -> Value {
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

fn told(lines: Vec<Value>, watermark: u64) -> Value {
    json!({ "t": us(watermark + 100), "audit": { "differences": 0 }, "schedules": {
            "app.tick": { "id": "app.tick", "fires": lines, "watermark": at(watermark),
                "kept_from": at(6_000), "whole": true }
        } })
}

/// One run, one that is skipped because of it, another run, and one in a pause.
fn good() -> Build {
    let mut b = Build::good();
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
        line(9_000, 33, ("skipped", json!("paused")), false),
        line(8_000, 30, fired(), true),
        line(7_000, 28, ("skipped", json!("overlap")), false),
        line(6_000, 27, fired(), true),
    ];
    b.told = Some(told(lines, 9_000));
    b
}

fn but(change: impl FnOnce(&mut Build)) -> Build {
    let mut b = good();
    change(&mut b);
    b
}

fn lines(b: &mut Build) -> &mut Vec<Value> {
    let told = &mut b.told.as_mut().unwrap()["schedules"]["app.tick"]["fires"];
    told.as_array_mut().unwrap()
}

#[test]
fn a_good_run_passes() {
    good().passes(NAME);
    good().passes("replay");
    good().passes("total queue");
    good().passes("sink's ledger");
}

#[test]
fn what_is_missing_double_or_never_planned_is_found() {
    let missing = but(|b| drop(lines(b).remove(1)));
    missing.fails(NAME, "I-25: node 1: app.tick: 1800000008000 (version 1)");
    let double = but(|b| {
        let again = lines(b)[1].clone();
        lines(b).push(again);
    });
    double.fails(NAME, "I-22: node 1: app.tick: 1800000008000");
    let odd = but(|b| lines(b).push(line(8_500, 30, ("fired", Value::Null), true)));
    odd.fails(NAME, "I-21: node 1: app.tick: 1800000008500");
    // The ledger and the log agree, and both lack one.
    let lost = but(|b| {
        lines(b).remove(0);
        b.entry(33)["event"] = fire(9_000, 8_000, 9_000, &[]);
    });
    lost.fails(NAME, "I-25: node 1: app.tick: 1800000009000 (version 1)");
    let untold = but(|b| b.told = None);
    untold.passes("replay");
    let audit = but(|b| b.told.as_mut().unwrap()["audit"] = json!({ "differences": 1 }));
    audit.fails(NAME, "I-25: node 1: the audit finds");
    let late = but(|b| {
        b.entry(33)["now"] = at(15_000);
        b.entry(33)["stamp"] = at(15_000);
    });
    late.fails(NAME, "I-8: app.tick");
    let elsewhere = but(|b| {
        let asked = json!({ "do": "create", "id": "app.tick" });
        let got = json!({ "status": 201, "decided": 27 });
        b.op("schedule", "", asked, 4_995, "ok", got);
    });
    elsewhere.fails(NAME, "I-1: op 20 schedule of app.tick");
}

#[test]
fn policies_that_did_not_hold_are_found() {
    let beside = but(|b| lines(b)[2] = line(7_000, 28, ("fired", Value::Null), true));
    beside.fails(NAME, "I-20: node 1: app.tick");
    let paused = but(|b| lines(b)[0] = line(9_000, 33, ("fired", Value::Null), true));
    paused.fails(NAME, "I-25: node 1: app.tick: says");
    let at_once = but(|b| {
        let id = format!("tick:1:{}", ms(6_000));
        b.delivery(&id, 1)["end"] = json!(us(8_400));
    });
    at_once.fails(NAME, "I-20: app.tick: tick:1:1800000008000 came at");
    let early = but(|b| {
        let pair = &mut b.entry(30)["event"]["stretches"][0]["occurrences"][0];
        pair[1] = at(7_900);
    });
    early.fails(NAME, "I-24: app.tick");
}

/// Its node slept, and tells the end of an attempt that was handed out again long before.
#[test]
fn an_attempt_that_lost_its_owner_is_in_nobodys_way() {
    let mut b = Build::good();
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
        line(7_000, 30, fired(), true),
        line(6_000, 27, fired(), true),
    ];
    b.told = Some(told(lines, 7_000));
    b.passes(NAME);
}

fn outcome_of(node: u64, seq: u64, fence: u64, started: u64) -> Value {
    let mut told = outcome(seq, fence, started, 200);
    told["node"] = json!(node);
    told
}

/// Nobody was there from 6 to 9 s: one run stands for all.
#[test]
fn what_is_caught_up_with_in_another_way_is_found() {
    let run = |fates: [(&str, bool); 4]| {
        let mut b = Build::good();
        b.log("putschedule", 5_000, put(json!({ "misfire": "1s" })));
        let planned = [6_000, 7_000, 8_000, 9_000];
        b.log("fire", 9_500, fire(9_500, 5_000, 9_500, &planned));
        let id = format!("tick:1:{}", ms(9_000));
        b.deliver(&id, 1, fence(2, 1), 9_000, 9_510, 200);
        b.log("done", 9_600, outcome(6, fence(2, 1), 9_510, 200));
        let lines = planned.into_iter().zip(fates);
        let lines = lines.map(|(at, (fate, ran))| line(at, 27, (fate, Value::Null), ran));
        b.told = Some(told(lines.collect(), 9_500));
        // The faults that kept everybody away.
        b.fault("kill", 5_500, 9_400);
        b
    };
    let gone = ("coalesced", false);
    run([gone, gone, gone, ("late", true)]).passes(NAME);
    let all = [("late", true); 4];
    run(all).fails(NAME, "I-20: node 1: app.tick");
    let none = [("skipped", false), gone, gone, gone];
    run(none).fails(NAME, "app.tick: says");
}
