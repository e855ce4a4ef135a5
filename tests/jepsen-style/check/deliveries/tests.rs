//! Unit tests of the delivery checker, using constructed histories that it must accept or reject.

use super::super::sample_run_builder::{
    RunBuilder, at, fence, ms, outcome, submit, task, task_event, us,
};
use super::NAME;
use serde_json::{Value, json};

#[test]
fn accepts_valid_deliveries() {
    RunBuilder::valid().passes(NAME);
    // A shard owner whose process was paused delivers late, after its attempt was redispatched. The
    // fencing token shows that the delivery is stale.
    let stale = RunBuilder::valid_with(|b| {
        b.fault("pause", 1_900, 2_500);
        b.deliver("c", 2, fence(1, 2), 1_000, 2_600, 200);
    });
    stale.passes(NAME);
    // During a clock fault, a delivery may be early by the harness's clock.
    let clock = RunBuilder::valid_with(|b| {
        b.fault("clock", 500, 1_200);
        b.delivery("a", 1)["t"] = json!(us(600));
        b.entry(11)["event"]["end"]["started"] = at(1_000);
    });
    clock.passes(NAME);
}

#[test]
fn detects_early_delivery() {
    let early = RunBuilder::valid_with(|b| b.delivery("a", 1)["t"] = json!(us(1_000) - 1));
    early.fails(NAME, "I-7: delivery of app/a");
    let retry = RunBuilder::valid_with(|b| b.delivery("c", 3)["t"] = json!(us(2_004)));
    retry.fails(NAME, "I-7: delivery of app/c, attempt 3");
}

#[test]
fn checks_deliveries_when_log_is_purged() {
    let purged = |change: fn(&mut RunBuilder)| {
        RunBuilder::valid_with(|b| {
            b.log.drain(..5);
            change(b);
        })
    };
    let verdict = purged(|_| {}).verdict(NAME);
    assert!(verdict.ok && verdict.undecided == 1, "{verdict:?}");
    let early = purged(|b| b.delivery("a", 1)["t"] = json!(us(999)));
    early.fails(NAME, "I-7: delivery of app/a");
    let cancelled = purged(|b| b.deliver("b", 1, fence(1, 1), 5_200, 5_200, 200));
    cancelled.fails(NAME, "I-18: op 2 cancel app/b");
    let twice = purged(|b| b.deliver("a", 1, fence(1, 1), 1_000, 1_010, 200));
    twice.fails(NAME, "I-17: delivery of app/a");
}

#[test]
fn only_a_completion_that_may_have_applied_excuses_a_late_arrival_when_log_is_purged() {
    let run = |completion: &str| {
        RunBuilder::valid_with(|b| {
            b.log.drain(..5);
            b.op("complete", "b", json!({}), 5_100, completion, json!({}));
            b.deliver("b", 1, fence(1, 1), 5_200, 5_200, 200);
        })
    };
    assert!(run("info").verdict(NAME).ok);
    run("fail").fails(NAME, "I-18: op 2 cancel app/b");
}

#[test]
fn detects_delivery_after_cancel() {
    let after = RunBuilder::valid_with(|b| b.deliver("b", 1, fence(1, 1), 5_200, 5_200, 200));
    after.fails(NAME, "I-4: delivery of app/b");
    after.fails(NAME, "I-18: op 2 cancel app/b");
    let withdrawn = RunBuilder::valid_with(|b| b.deliver("g", 1, fence(2, 1), 4_000, 4_001, 200));
    withdrawn.fails(NAME, "I-18: delivery of app/g, attempt 1");
    withdrawn.fails(NAME, "I-18: op 19 cancel app/g");
}

/// One log entry cancels a task and then runs it again, at the requests of two clients.
#[test]
fn allows_run_after_cancel_in_same_entry() {
    let both = |first: &'static str, second: &'static str| {
        RunBuilder::valid_with(|b| {
            b.log("submit", 4_000, submit("h", &at(99_000), Value::Null));
            b.log(first, 4_050, task_event("h"));
            let index = b.log(second, 4_050, task_event("h"));
            b.entry(index)["index"] = json!(index - 1);
            let response = task(200, index - 1, "cancelled", 99_000, 0);
            b.op("cancel", "h", json!({}), 4_045, "ok", response);
            b.deliver("h", 1, fence(2, 1), 4_050, 4_100, 200);
        })
    };
    both("cancel", "run").passes(NAME);
    both("run", "cancel").fails(NAME, "I-18");
}

#[test]
fn detects_delivery_without_matching_attempt() {
    let phantom = RunBuilder::valid_with(|b| b.deliver("a", 2, fence(1, 2), 1_000, 1_500, 200));
    phantom.fails(NAME, "I-4: delivery of app/a, attempt 2");
    let due = RunBuilder::valid_with(|b| b.delivery("a", 1)["due"] = json!(ms(999)));
    due.fails(NAME, "does not match the attempt in the log");
}

#[test]
fn detects_duplicate_stale_and_overlapping_deliveries() {
    let twice = RunBuilder::valid_with(|b| b.deliver("a", 1, fence(1, 1), 1_000, 1_010, 200));
    twice.fails(NAME, "I-17: delivery of app/a");
    let stale = RunBuilder::valid_with(|b| b.deliver("c", 2, fence(1, 2), 1_000, 2_600, 200));
    stale.fails(NAME, "I-14: delivery of app/c, attempt 2");
    let both = RunBuilder::valid_with(|b| b.delivery("c", 1)["end"] = json!(us(2_900)));
    both.fails(NAME, "I-15: delivery of app/c, attempt 3");
}

/// An attempt ends while its request is still on the way. The request then arrives after that of
/// the next attempt, or after a cancel.
#[test]
fn allows_late_arrival_of_abandoned_attempt() {
    let completed: fn(&mut RunBuilder) = |b| {
        let mut event = task_event("h");
        event["ok"] = json!(false);
        event["asked"] = json!(fence(2, 1));
        b.log("complete", 4_100, event);
    };
    let timed_out: fn(&mut RunBuilder) = |b| {
        b.log("failed", 4_100, outcome(6, fence(2, 1), 4_000, 0));
    };
    let answered: fn(&mut RunBuilder) = |b| {
        b.log("failed", 4_100, outcome(6, fence(2, 1), 4_000, 500));
    };
    let overtaken: fn(&mut RunBuilder) = |b| {
        b.log("run", 4_150, task_event("h"));
        b.deliver("h", 2, fence(2, 2), 4_000, 4_160, 200);
    };
    let cancelled: fn(&mut RunBuilder) = |b| {
        let index = b.log("cancel", 4_150, task_event("h"));
        let response = task(200, index, "cancelled", 4_000, 1);
        b.op("cancel", "h", json!({}), 4_145, "ok", response);
    };
    for (then, invariant) in [(overtaken, "I-14"), (cancelled, "I-18")] {
        let run = |end: fn(&mut RunBuilder)| {
            RunBuilder::valid_with(|b| {
                b.log("submit", 4_000, submit("h", &at(4_000), Value::Null));
                end(b);
                then(b);
                b.deliver("h", 1, fence(2, 1), 4_000, 4_200, 500);
            })
        };
        run(completed).passes(NAME);
        run(timed_out).passes(NAME);
        run(answered).fails(NAME, invariant);
    }
}

#[test]
fn detects_outcome_that_contradicts_sink() {
    let other = RunBuilder::valid_with(|b| b.delivery("a", 1)["answer"] = json!(500));
    other.fails(NAME, "the sink responded 500, but index 11 says 200");
    let never = RunBuilder::valid_with(|b| b.sink.retain(|line| line["id"] != "a"));
    never.fails(
        NAME,
        "I-16: index 11 says that attempt 1 of app/a got status 200",
    );
    let open = RunBuilder::valid_with(|b| {
        // The outcome of task `h` is missing, although the log continues for a long time.
        b.log("submit", 4_000, submit("h", &at(4_000), Value::Null));
        b.deliver("h", 1, fence(2, 1), 4_000, 4_001, 200);
        b.log("submit", 90_000, submit("i", &at(99_000), Value::Null));
    });
    open.fails(NAME, "I-16: delivery of app/h");
}

#[test]
fn allows_lateness_only_near_faults() {
    let late = |b: &mut RunBuilder| {
        b.log("submit", 40_000, submit("h", &at(50_000), Value::Null));
        b.log(
            "trigger",
            49_990,
            json!({ "until": at(50_000), "max": 8_192 }),
        );
        b.deliver("h", 1, fence(2, 1), 50_000, 57_000, 200);
        b.log("done", 57_010, outcome(6, fence(2, 1), 57_000, 200));
        let request = json!({ "due_at": ms(50_000) });
        b.op(
            "submit",
            "h",
            request,
            39_999,
            "ok",
            task(201, 26, "scheduled", 50_000, 0),
        );
    };
    RunBuilder::valid_with(late).fails(NAME, "I-8: delivery of app/h");
    let mut real = RunBuilder::valid_with(late);
    real.real_time = true;
    real.passes(NAME);
    let near_fault = RunBuilder::valid_with(|b| {
        late(b);
        b.fault("kill", 44_000, 45_000);
    });
    near_fault.passes(NAME);
    let long_ago = RunBuilder::valid_with(|b| {
        late(b);
        b.fault("kill", 20_000, 21_000);
    });
    long_ago.fails(NAME, "I-8: delivery of app/h");
}
