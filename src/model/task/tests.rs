//! Generates `docs/reference/stages.md` from [`Stage::decide`] and checks that the page is up to
//! date.

use std::fmt::Write;

use super::stage::{Decision, Stage, Verb};

const PAGE_HEADER: &str = "# Task state transitions\n\n<!-- Generated; to update it, run \
     `UPDATE_DOCS=1 cargo test --lib stages_doc`. -->\n\nA task normally goes from `scheduled` \
     through `triggered` and `running` to `done`.\n\n\
     Each row is an event and each column is the task's current \
     stage. The cells mean:\n\n* a stage name: the task moves to that stage\n* `same`: the \
     request succeeds and changes nothing\n* `withdraw: …`: the task moves to that stage once \
     the owner has withdrawn the attempt, which must not have started\n* `ask owner: …`: like \
     `withdraw`, but if the attempt has started, it continues and the task still moves to that \
     stage.\n  A request that includes the attempt's fencing token does not wait for the owner, \
     because the attempt has started\n* `again: …`: the task moves to that stage only if the \
     request explicitly asks to run it again\n* `retrying / dead`: the retry policy decides\n* \
     `–`: the event is rejected or has no effect; a result from an attempt that has already \
     ended is recorded as `stale`\n\n`done`, `dead` and `cancelled` are final stages: only `run` \
     and a retry of a dead task leave them. Permanent failures (410, 489) move the task\nto `dead` \
     regardless of the retry policy.\n\n";

/// Returns the text that names `verb`, a command or event on a task, in the documentation's table
/// of stage transitions.
fn verb_label(verb: Verb) -> &'static str {
    match verb {
        Verb::Cancel => "cancel",
        Verb::Change => "change",
        Verb::Run => "run",
        Verb::Trigger => "becomes due",
        Verb::Started => "attempt started",
        Verb::Accepted => "202 response",
        Verb::Done => "2xx response",
        Verb::Failed => "attempt failed",
        Verb::Redispatch => "owner lost its shard",
        Verb::Deadline => "deadline passed",
        Verb::Expired => "not started by `expires_at`",
        Verb::CompleteOk => "completed externally",
        Verb::CompleteFailed => "failed externally",
    }
}

fn cell(decision: Decision) -> String {
    match decision {
        Decision::To(stage) => stage.to_string(),
        Decision::Same => "same".into(),
        Decision::Withdraw(stage) => format!("withdraw: {stage}"),
        Decision::Again(stage) => format!("again: {stage}"),
        Decision::RetryOrDead => "retrying / dead".into(),
        Decision::Refuse => "–".into(),
    }
}

fn stage_table() -> String {
    let mut page = PAGE_HEADER.to_string();
    let stages = Stage::ALL.map(|stage| format!(" {stage} |")).concat();
    writeln!(page, "| |{stages}").unwrap();
    writeln!(page, "|---|{}", "---|".repeat(Stage::ALL.len())).unwrap();
    for verb in Verb::ALL {
        let cells = Stage::ALL.map(|stage| {
            let prefix = if stage.asks_owner(verb) {
                "ask owner: "
            } else {
                ""
            };
            format!(" {prefix}{} |", cell(stage.decide(verb)))
        });
        writeln!(page, "| {} |{}", verb_label(verb), cells.concat()).unwrap();
    }
    page
}

#[test]
fn stages_doc_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/stages.md");
    let page = stage_table();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    let on_disk = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        on_disk == page,
        "docs/reference/stages.md differs from Stage::decide; run: UPDATE_DOCS=1 cargo test --lib stages_doc"
    );
}
