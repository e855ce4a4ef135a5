//! Tests of which records wait for which.

use serde_json::{Value, json};

use super::*;
use crate::bridge::record::source::SourceRecord;
use crate::bridge::source_requests::RecordRequest;

fn backlog(tasks: impl IntoIterator<Item = Value>) -> Backlog {
    let waiting = |(ordinal, task): (u64, Value)| {
        let record = IdentifiedRecord::named(SourceRecord {
            offset: ("orders/0".into(), (ordinal + 1).to_string()),
            value: Some(task.to_string().into_bytes()),
            ..SourceRecord::default()
        });
        let fields = serde_json::from_str(&task.to_string()).unwrap();
        WaitingRecord {
            request: RecordRequest::submit(&record, &fields, true).unwrap(),
            record,
            may_have_effect: true,
            ordinal,
        }
    };
    Backlog {
        records: (0..).zip(tasks).map(waiting).collect(),
        ..Backlog::default()
    }
}

fn task(id: impl ToString, key: impl ToString) -> Value {
    json!({ "app": "shop", "id": id.to_string(), "target": { "queue": "q", "key": key.to_string() } })
}

fn full() -> Reply {
    Reply::QueueFull("full".into())
}

#[test]
fn refusal_holds_back_only_its_dependents() {
    let mut member = task("member", "c");
    member["part_of"] = "first".into();
    let mut backlog = backlog([
        task("first", "a"),
        task("same-key", "a"),
        task("first", "b"),
        member,
        task("behind-member", "c"),
        task("free", "d"),
    ]);
    let now = Instant::now();
    backlog.settle([(0, full())].into(), now);
    assert_eq!(backlog.ready(now), [5]);
    assert_eq!(backlog.ready(now + RETRY_DELAY), [0, 2, 3, 4, 5]);
    let in_doubt = Vec::from_iter(backlog.records.iter().map(|it| it.may_have_effect));
    assert_eq!(in_doubt, [false, false, false, false, false, true]);
    assert_eq!(backlog.stall(now), None);
    assert_eq!(backlog.stall(now + STALL_AFTER), Some("full"));
}

#[test]
fn replacements_fit_the_keys_that_a_task_remembers() {
    let mut upsert = task("same", "a");
    upsert["replace"] = "always".into();
    let backlog = backlog(vec![upsert; REQUEST_IDS_KEPT + 1]);
    assert_eq!(backlog.ready(Instant::now()).len(), REPLACEMENTS_MAX);
}

#[test]
fn positions_skip_finished_records() {
    let mut backlog = backlog(["a", "a", "b", "a", "c", "c"].map(|key| task(key, key)));
    backlog.settle([(2, Reply::Created)].into(), Instant::now());
    assert_eq!(backlog.positions()["orders/0"], "1+1 2 1+1");
}

#[test]
fn is_full_at_either_limit() {
    let mut large = task(0, "a");
    large["target"]["payload"] = "x".repeat(WAITING_BYTES_MAX / 128).into();
    let mut records = backlog(vec![large; 128]);
    assert!(records.is_full(&records.positions()));
    records.records.pop();
    assert!(!records.is_full(&records.positions()));

    let scattered = backlog((0..=POSITIONS_BYTES_MAX / 2).map(|n| task(n, n % 2)));
    assert!(scattered.is_full(&scattered.positions()) && !scattered.is_full(&BTreeMap::new()));
}
