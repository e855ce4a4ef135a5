//! Fuzz targets: code that must not panic on any input. `cargo fuzz` (`.fuzz/`) runs them, and the
//! regular tests run them briefly on mutated samples.
//!
//! Accepted input must also round-trip: a decoded value is encoded and decoded again to the same
//! value.

use bytes::Bytes;

use crate::api;
use crate::calendar::{Plan, PlanSpec, preview};
use crate::log::sim_disk::SimDisk;
use crate::log::{Entry, LogHead};
use crate::model::limits::INVOKE_BYTES_MAX;
use crate::model::{Invoke, LogBatch, Span, Spec, Time, decode_first};
use crate::node::settings::Settings;
use crate::node::settings_load::Sources;
use crate::raft;
use crate::state::{MemoryStore, RedbStore, State, Store};

/// A fuzz target.
pub type FuzzTarget = fn(&[u8]);

/// All fuzz targets, by name.
pub const TARGETS: [(&str, FuzzTarget); 8] = [
    ("codec", codec),
    ("apply", apply),
    ("body", body),
    ("settings", settings),
    ("snapshot", snapshot),
    ("store", store),
    ("plan", plan),
    ("invoke", invoke),
];

/// Fuzzes the decoders for log entries and peer messages.
pub fn codec(bytes: &[u8]) {
    if let Ok(batch) = LogBatch::decode(bytes) {
        assert_eq!(LogBatch::decode(&batch.encode()).as_ref(), Ok(&batch));
    }
    if let Ok(spec) = Spec::decode(bytes) {
        assert_eq!(Spec::decode(&spec.encode()).as_ref(), Ok(&spec));
    }
    let shared = Bytes::copy_from_slice(bytes);
    if let Ok(entry) = Entry::decode(&shared) {
        assert_eq!(entry.encode(), shared);
    }
    if let Ok(head) = LogHead::decode(&shared) {
        assert_eq!(head.encode(), shared);
    }
    raft::fuzz_decoders(bytes);
}

/// Decodes the input as batches of events and applies them to an empty state machine, which must
/// handle every batch.
pub fn apply(mut bytes: &[u8]) {
    let mut state = State::new(Box::new(MemoryStore::default()));
    let mut index = 0;
    while let Ok((frame, used)) = decode_first::<Vec<u8>>(bytes) {
        bytes = &bytes[used..];
        let Ok(batch) = LogBatch::decode(&frame) else {
            continue;
        };
        index += 1;
        state.prepare(&batch).expect("the memory store cannot fail");
        let events = batch.events.len();
        let outcomes = state.apply(index, batch, &mut Vec::new());
        assert_eq!(outcomes.len(), events);
    }
}

/// Fuzzes the request body parsers: tasks, updates and the legacy field names.
pub fn body(bytes: &[u8]) {
    api::fuzz_request_bodies(bytes);
}

/// Fuzzes a schedule's timing plan, given as JSON or as one cron expression. It must be rejected,
/// or yield increasing occurrences in bounded time.
pub fn plan(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let spec = serde_json::from_str(text).unwrap_or_else(|_| {
        let zone = ["UTC", "Europe/Berlin", "Australia/Lord_Howe"][bytes.len() % 3];
        PlanSpec::cron(text).in_zone(zone)
    });
    let plan = match Plan::parse("fuzz.plan", &spec) {
        Ok(plan) => plan,
        Err(error) => return assert_readable_error(&error.to_string(), "; expected "),
    };
    let first = plan.since(Time(0)).next();
    let mut last = first.expect("a plan that never fires is rejected");
    for next in plan.after(last).without_limit().take(20) {
        assert!(next > last, "{text}: {next} after {last}");
        assert_eq!(plan.next_after(last), Some(next), "{text}");
        assert!(plan.fires_at(next) >= next);
        last = next;
    }
    preview(&plan, last, Span::days(366));
}

/// Fuzzes the parser of `invoke` targets, such as `handler.method(1)`. A parsed target must
/// round-trip through `Display`.
pub fn invoke(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let target = match text.parse::<Invoke>() {
        Ok(target) => target,
        Err(error) => return assert_readable_error(&error.to_string(), "column "),
    };
    let printed = target.to_string();
    // Escaping can make the printed form exceed the length limit.
    if printed.len() <= INVOKE_BYTES_MAX {
        assert_eq!(printed.parse::<Invoke>().as_ref(), Ok(&target), "{printed}");
    }
}

/// Asserts that an error message contains `expected` and has no unescaped control characters, such
/// as newlines.
fn assert_readable_error(error: &str, expected: &str) {
    let is_clear = error.contains(expected) && !error.contains(char::is_control);
    assert!(is_clear, "{error:?}");
}

/// Fuzzes the settings loader, using the input both as a file and as an environment variable.
pub fn settings(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let file = Some(("horolog.toml".to_owned(), text.to_owned()));
    let variable = text.split_once('=').map(|(name, value)| {
        let name = format!("HOROLOG_{}", name.trim().to_uppercase());
        (name, value.trim().to_owned())
    });
    for sources in [
        Sources {
            file,
            ..Sources::default()
        },
        Sources {
            environment: variable.into_iter().collect(),
            ..Sources::default()
        },
    ] {
        if let Ok(settings) = Settings::from_sources(sources) {
            let _ = settings.check();
        }
    }
}

/// Fuzzes restoring a snapshot received from another node.
pub fn snapshot(bytes: &[u8]) {
    if let Ok((state, _)) = State::restore(&mut &*bytes, Box::new(MemoryStore::default())) {
        let _ = state.image();
    }
}

/// Fuzzes opening a file as a state store. Opening must fail or yield a store that can be queried.
///
/// redb panics on some files, and the store converts that into an error. The fuzzer's panic hook
/// would abort the process first, so it is replaced.
pub fn store(bytes: &[u8]) {
    #[cfg(fuzzing)]
    {
        static QUIET: std::sync::Once = std::sync::Once::new();
        QUIET.call_once(|| std::panic::set_hook(Box::new(|_| ())));
    }
    let Ok(store) = RedbStore::with_backend(SimDisk::from_bytes(bytes.to_vec())) else {
        return;
    };
    let _ = store.checkpoint_meta();
    let _ = store.open_tasks();
    let _ = store.verify();
    // Leak the store instead of closing it. Closing writes redb's map of free pages, and redb
    // panics unrecoverably if that map is corrupt.
    std::mem::forget(store);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::encode;
    use crate::state::proptests::sample_log;
    use crate::test_config::cases;
    use proptest::prelude::*;

    /// Returns valid inputs for a target, to be mutated.
    fn samples(target: &str) -> Vec<Vec<u8>> {
        let batches = sample_log();
        match target {
            "codec" => batches,
            "apply" => vec![batches.iter().flat_map(encode).collect()],
            "body" => [
                r#"{"app":"shop","id":"o-1","due_at":"2031-05-06T07:08:09Z","target":{"http":{"url":"http://h.example/x","headers":{"a":"b"},"body":{"x":[1,2.5e300]},"timeout":"3s"}},"retry":{"attempts":3,"backoff":{"exponential":{"first":"1s","factor":2.0,"max":"1m"}},"jitter":0.2},"labels":{"order":"17"}}"#,
                r#"{"due_at":1900000000000,"labels":null,"retry":{"max_age":"2h"}}"#,
                r#"{"appId":"shop","uuid":"o-1","triggerTime":1900000000000,"url":"http://h.example/x"}"#,
            ]
            .map(|text| text.as_bytes().to_vec())
            .into(),
            "settings" => [
                "[store]\nwindow = \"2m\"\n[raft]\nsnapshot_entries = 100\n[access_log]\ndir = \"off\"\n",
                "RAFT_TIMING = fast",
            ]
            .map(|text| text.as_bytes().to_vec())
            .into(),
            "plan" => [
                "0 0/5 14,18 ? NOV-FEB FRI-MON/2 2027-2099",
                "*/20 H(1-5) L-3W,15W,L-2 * 5#3,6L",
                "@every 90s phase H",
                r#"{"crons":["30 2 * * *","@daily"],"every":"1h phase 3m","at":"2027-01-01T00:00:00Z","zone":"Africa/Casablanca","dst":{"gap":"after","overlap":"twice"},"exclude":{"dates":["12-25","2027-05-06"],"weekdays":["SUN"]},"start":"2026-01-01T00:00:00Z","end":"2030-01-01T00:00:00Z","max_runs":15,"jitter":"5m"}"#,
            ]
            .map(|text| text.as_bytes().to_vec())
            .into(),
            "invoke" => [
                r#"bean.method("a, \"b\"", 'c\u00e9\ud83d\ude00', true, 2L, -3.5e10D, 4)"#,
                "com.shop.Report.run",
            ]
            .map(|text| text.as_bytes().to_vec())
            .into(),
            "snapshot" => vec![sample_state().snapshot_now(b"attachment")],
            "store" => vec![sample_store_file()],
            _ => unreachable!("{target}"),
        }
    }

    fn sample_state() -> State {
        let mut state = State::new(Box::new(MemoryStore::default()));
        apply_sample_log(&mut state);
        state
    }

    fn apply_sample_log(state: &mut State) {
        for (n, bytes) in sample_log().iter().enumerate() {
            let batch = LogBatch::decode(bytes).unwrap();
            state.prepare(&batch).unwrap();
            state.apply(n as u64 + 1, batch, &mut Vec::new());
        }
    }

    fn sample_store_file() -> Vec<u8> {
        let disk = SimDisk::new();
        let store = RedbStore::with_backend(disk.clone()).unwrap();
        let store = store.with_first_format(crate::state::StoreFormat::SortedRuns);
        let mut state = State::new(Box::new(store));
        apply_sample_log(&mut state);
        let checkpoint = state.begin_checkpoint(Vec::new()).unwrap();
        checkpoint.write().unwrap();
        state.end_checkpoint().unwrap();
        drop((checkpoint, state));
        disk.bytes()
    }

    /// A mutation of the input bytes.
    #[derive(Clone, Debug)]
    enum ByteMutation {
        Flip(prop::sample::Index, u8),
        Cut(prop::sample::Index),
        Insert(prop::sample::Index, Vec<u8>),
        Repeat(prop::sample::Index, u8),
    }

    fn mutation() -> impl Strategy<Value = ByteMutation> {
        let at = any::<prop::sample::Index>;
        prop_oneof![
            4 => (at(), any::<u8>()).prop_map(|(at, mask)| ByteMutation::Flip(at, mask)),
            1 => at().prop_map(ByteMutation::Cut),
            1 => (at(), prop::collection::vec(any::<u8>(), 1..12)).prop_map(|(at, extra)| ByteMutation::Insert(at, extra)),
            1 => (at(), any::<u8>()).prop_map(|(at, n)| ByteMutation::Repeat(at, n)),
        ]
    }

    fn mutate(mut bytes: Vec<u8>, mutations: &[ByteMutation]) -> Vec<u8> {
        for mutation in mutations {
            let len = bytes.len() + 1;
            match mutation {
                ByteMutation::Flip(at, mask) => {
                    if let Some(byte) = bytes.get_mut(at.index(len)) {
                        *byte ^= mask;
                    }
                }
                ByteMutation::Cut(at) => bytes.truncate(at.index(len)),
                ByteMutation::Insert(at, extra) => {
                    let at = at.index(len);
                    bytes.splice(at..at, extra.iter().copied());
                }
                ByteMutation::Repeat(at, n) => {
                    let at = at.index(len);
                    let extra = bytes[at..bytes.len().min(at + usize::from(*n))].to_vec();
                    bytes.splice(at..at, extra);
                }
            }
        }
        bytes
    }

    fn run(name: &str, default_cases: u32) {
        let (_, target) = TARGETS.into_iter().find(|(n, _)| *n == name).unwrap();
        let samples = samples(name);
        for sample in &samples {
            target(sample);
        }
        let random = prop::collection::vec(any::<u8>(), 0..400);
        let mutated = (
            prop::sample::select(samples),
            prop::collection::vec(mutation(), 1..6),
        )
            .prop_map(|(sample, mutations)| mutate(sample, &mutations));
        let input = prop_oneof![1 => random, 8 => mutated];
        let mut runner = proptest::test_runner::TestRunner::new(ProptestConfig {
            failure_persistence: None,
            ..cases(default_cases)
        });
        runner
            .run(&input, |bytes| {
                target(&bytes);
                Ok(())
            })
            .unwrap();
    }

    #[test]
    fn fuzz_codecs() {
        run("codec", 4_000);
    }

    #[test]
    fn fuzz_state_machine() {
        run("apply", 2_000);
    }

    #[test]
    fn fuzz_request_bodies() {
        run("body", 4_000);
    }

    #[test]
    fn fuzz_settings() {
        run("settings", 1_000);
    }

    #[test]
    fn fuzz_cron_expressions() {
        run("plan", 5_000);
    }

    #[test]
    fn fuzz_invoke_targets() {
        run("invoke", 5_000);
    }

    #[test]
    fn fuzz_snapshots() {
        run("snapshot", 1_000);
    }

    #[test]
    fn fuzz_store_files() {
        run("store", 100);
    }

    #[test]
    fn every_target_has_a_fuzz_binary() {
        for (name, _) in TARGETS {
            let path = format!(
                "{}/.fuzz/fuzz_targets/{name}.rs",
                env!("CARGO_MANIFEST_DIR")
            );
            let text = std::fs::read_to_string(&path).expect(&path);
            assert!(text.contains(&format!("horolog::fuzz::{name}")), "{path}");
        }
    }
}
