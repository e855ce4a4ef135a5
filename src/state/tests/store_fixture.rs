//! A small store for the tests of both store formats.

use redb::Database;
use std::path::Path;

use crate::model::{By, Key, LogBatch, Retire, Spec, Submit, Time, When};
use crate::model::{Cancel, Change, Http, LogEvent, Target};
use crate::state::{RedbStore, State, StoreFormat, verify_store};

/// Returns the label that [`submit`] gives task `n`.
pub(crate) fn label(n: u64) -> (String, String) {
    ("order".into(), n.to_string())
}

pub(crate) fn submit(n: u64) -> LogEvent {
    let http = Http {
        url: "http://a/".into(),
        ..Http::default()
    };
    let spec = Spec {
        target: Target::Http(http),
        retry: None,
        accept_timeout: None,
        expires_at: None,
        labels: [label(n)].into(),
        placement: None,
        next: Default::default(),
    };
    let spec = spec.encode();
    let when = When::At(Time(10_000_000 + n));
    LogEvent::from(Submit {
        key: Key::new("shop", &format!("order-{n}")).unwrap(),
        when,
        digest: Spec::digest(&spec, when),
        spec,
        by: By::from("test"),
    })
}

/// Creates a closed store with 300 tasks, one of them cancelled, and one archived task with
/// sequence number 1.
pub(crate) fn store(format: StoreFormat) -> (tempfile::TempDir, std::path::PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    let store = RedbStore::open(&path).unwrap().with_first_format(format);
    let mut state = State::new(Box::new(store));
    let cancel = |id: &str| {
        LogEvent::from(Cancel {
            key: Key::new("shop", id).unwrap(),
            if_match: None,
            withdrawn: None,
            by: "test".into(),
        })
    };
    let mut changes: Vec<Change> = Vec::new();
    let retire = LogEvent::from(Retire {
        finished_up_to: Time(1_000),
        dead_up_to: Time(0),
        marks_up_to: Time(0),
        history_up_to: Time(0),
        max: 10,
    });
    let first = vec![submit(300)];
    let rest = (0..300).map(submit).collect();
    let events = [
        first,
        vec![cancel("order-300"), retire],
        rest,
        vec![cancel("order-7")],
    ];
    for (index, events) in (1..).zip(events) {
        let stamp = Time(1_000);
        let now = Time(1_000);
        let batch = LogBatch { stamp, now, events };
        state.prepare(&batch).unwrap();
        state.apply(index, batch, &mut changes);
    }
    state.begin_checkpoint(Vec::new()).unwrap().write().unwrap();
    state.end_checkpoint().unwrap();
    (dir, path)
}

/// Modifies a store file directly through redb.
pub(crate) fn tamper(path: &Path, change: impl FnOnce(&redb::WriteTransaction)) {
    let db = Database::open(path).unwrap();
    let txn = db.begin_write().unwrap();
    change(&txn);
    txn.commit().unwrap();
}

pub(crate) fn findings(path: &Path) -> String {
    verify_store(path).unwrap().findings.join("\n")
}
