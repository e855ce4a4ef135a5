//! Runs that the ledger checker must accept or reject.

use super::super::build::{Build, asks, at, fence, ms, outcome, submit, task, us};
use super::NAME;
use serde_json::{Value, json};

#[test]
fn good_ledgers_pass() {
    Build::good().passes(NAME);
    // An owner that was held up: its attempt was handed on, and comes late. The fence tells.
    let stale = Build::but(|b| {
        b.fault("pause", 1_900, 2_500);
        b.deliver("c", 2, fence(1, 2), 1_000, 2_600, 200);
    });
    stale.passes(NAME);
    // While a clock is wrong, a call may be early by another one.
    let clock = Build::but(|b| {
        b.fault("clock", 500, 1_200);
        b.delivery("a", 1)["t"] = json!(us(600));
        b.entry(11)["event"]["end"]["started"] = at(1_000);
    });
    clock.passes(NAME);
}

#[test]
fn an_early_delivery_is_found() {
    let early = Build::but(|b| b.delivery("a", 1)["t"] = json!(us(1_000) - 1));
    early.fails(NAME, "I-7: delivery of app/a");
    let retry = Build::but(|b| b.delivery("c", 3)["t"] = json!(us(2_004)));
    retry.fails(NAME, "I-7: delivery of app/c, attempt 3");
}

#[test]
fn without_a_whole_log_the_rest_is_looked_at() {
    let purged = |change: fn(&mut Build)| {
        Build::but(|b| {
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
fn a_delivery_after_a_cancel_is_found() {
    let after = Build::but(|b| b.deliver("b", 1, fence(1, 1), 5_200, 5_200, 200));
    after.fails(NAME, "I-4: delivery of app/b");
    after.fails(NAME, "I-18: op 2 cancel app/b");
    let withdrawn = Build::but(|b| b.deliver("g", 1, fence(2, 1), 4_000, 4_001, 200));
    withdrawn.fails(NAME, "I-18: delivery of app/g, attempt 1");
    withdrawn.fails(NAME, "I-18: op 19 cancel app/g");
}

/// Seeds 1009 and 3006: one entry cancels a task and then runs it, as two clients asked.
#[test]
fn what_the_same_entry_runs_behind_a_cancel_is_meant() {
    let both = |first: &'static str, second: &'static str| {
        Build::but(|b| {
            b.log("submit", 4_000, submit("h", &at(99_000), Value::Null));
            b.log(first, 4_050, asks("h"));
            let index = b.log(second, 4_050, asks("h"));
            b.entry(index)["index"] = json!(index - 1);
            let got = task(200, index - 1, "cancelled", 99_000, 0);
            b.op("cancel", "h", json!({}), 4_045, "ok", got);
            b.deliver("h", 1, fence(2, 1), 4_050, 4_100, 200);
        })
    };
    both("cancel", "run").passes(NAME);
    both("run", "cancel").fails(NAME, "I-18");
}

#[test]
fn a_delivery_that_the_log_did_not_begin_is_found() {
    let phantom = Build::but(|b| b.deliver("a", 2, fence(1, 2), 1_000, 1_500, 200));
    phantom.fails(NAME, "I-4: delivery of app/a, attempt 2");
    let due = Build::but(|b| b.delivery("a", 1)["due"] = json!(ms(999)));
    due.fails(NAME, "says otherwise than the log");
}

#[test]
fn an_unexplained_duplicate_is_found() {
    let twice = Build::but(|b| b.deliver("a", 1, fence(1, 1), 1_000, 1_010, 200));
    twice.fails(NAME, "I-17: delivery of app/a");
    let stale = Build::but(|b| b.deliver("c", 2, fence(1, 2), 1_000, 2_600, 200));
    stale.fails(NAME, "I-14: delivery of app/c, attempt 2");
    let both = Build::but(|b| b.delivery("c", 1)["end"] = json!(us(2_900)));
    both.fails(NAME, "I-15: delivery of app/c, attempt 3");
}

#[test]
fn an_outcome_that_the_sink_did_not_give_is_found() {
    let other = Build::but(|b| b.delivery("a", 1)["answer"] = json!(500));
    other.fails(NAME, "was answered 500, but index 11 says 200");
    let never = Build::but(|b| b.sink.retain(|line| line["id"] != "a"));
    never.fails(
        NAME,
        "I-16: index 11 says that attempt 1 of app/a was answered 200",
    );
    let open = Build::but(|b| {
        // Its outcome is missing, and the log goes on for long.
        b.log("submit", 4_000, submit("h", &at(4_000), Value::Null));
        b.deliver("h", 1, fence(2, 1), 4_000, 4_001, 200);
        b.log("submit", 90_000, submit("i", &at(99_000), Value::Null));
    });
    open.fails(NAME, "I-16: delivery of app/h");
}

#[test]
fn lateness_is_forgiven_only_near_faults() {
    let late = |b: &mut Build| {
        b.log("submit", 40_000, submit("h", &at(50_000), Value::Null));
        b.log(
            "trigger",
            49_990,
            json!({ "until": at(50_000), "max": 8_192 }),
        );
        b.deliver("h", 1, fence(2, 1), 50_000, 57_000, 200);
        b.log("done", 57_010, outcome(6, fence(2, 1), 57_000, 200));
        let asked = json!({ "due_at": ms(50_000) });
        b.op(
            "submit",
            "h",
            asked,
            39_999,
            "ok",
            task(201, 26, "scheduled", 50_000, 0),
        );
    };
    Build::but(late).fails(NAME, "I-8: delivery of app/h");
    let mut real = Build::but(late);
    real.real_time = true;
    real.passes(NAME);
    let forgiven = Build::but(|b| {
        late(b);
        b.fault("kill", 44_000, 45_000);
    });
    forgiven.passes(NAME);
    let long_ago = Build::but(|b| {
        late(b);
        b.fault("kill", 20_000, 21_000);
    });
    long_ago.fails(NAME, "I-8: delivery of app/h");
}
