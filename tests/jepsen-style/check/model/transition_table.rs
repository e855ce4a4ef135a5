//! The task state transition table, transcribed from docs/reference/stages.md.

pub const STAGES: [&str; 8] = [
    "scheduled",
    "triggered",
    "running",
    "accepted",
    "retrying",
    "done",
    "dead",
    "cancelled",
];

/// The effect of each event, by stage. A cell is the next stage, or one of these:
///
/// * `-`: rejected.
/// * `same`: no change.
/// * `withdraw X`: stage X, once the shard's owner has withdrawn the attempt.
/// * `again X`: stage X, if the request explicitly asks to run the task again.
/// * `retry`: as the retry policy decides.
const TABLE: [(&str, [&str; 8]); 10] = {
    let no = "-";
    let same = "same";
    let retry = "retry";
    let sch = "scheduled";
    let trg = "triggered";
    let run = "running";
    let acc = "accepted";
    let ret = "retrying";
    let done = "done";
    let dead = "dead";
    let can = "cancelled";
    let w_can = "withdraw cancelled";
    let w_sch = "withdraw scheduled";
    let again = "again triggered";
    [
        ("cancel", [can, w_can, no, no, can, no, no, same]),
        ("change", [sch, w_sch, no, no, ret, no, no, no]),
        ("run", [trg, same, no, no, trg, again, trg, trg]),
        ("started", [no, run, same, no, no, no, no, no]),
        ("accepted", [no, acc, acc, no, no, no, no, no]),
        ("done", [no, done, done, no, no, no, no, no]),
        ("failed", [no, retry, retry, no, no, no, no, no]),
        ("deadline", [no, no, retry, retry, no, no, no, no]),
        ("complete ok", [done, done, done, done, done, same, no, no]),
        (
            "complete failed",
            [dead, retry, retry, retry, dead, no, same, no],
        ),
    ]
};

/// Returns the table's entry for `verb` in `stage`.
pub fn transition(verb: &str, stage: &str) -> &'static str {
    let row = TABLE.iter().find(|(name, _)| *name == verb);
    let column = STAGES.iter().position(|name| *name == stage);
    match (row, column) {
        (Some((_, row)), Some(column)) => row[column],
        _ => "-",
    }
}
