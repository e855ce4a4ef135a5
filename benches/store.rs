//! Compares the store formats on a real file, with random ids, scattered due times and one label:
//! writes, reads and deletes, as the store grows tenfold at a time.
//!
//! `cargo bench --bench store` measures up to 100,000 tasks; `cargo bench --bench store -- 1000000`
//! goes further. The output is a Markdown table. Write times include merges and the fsync.

#![allow(clippy::disallowed_methods)] // Benchmarks read the real clock.

use std::hint::black_box;
use std::time::{Duration, Instant};

use horolog::model::*;
use horolog::state::{RedbStore, SharedState, State, Store as _, StoreFormat, TaskFilter};

const START: Time = Time(1_790_000_000_000);
/// Tasks are due over 30 days.
const SPREAD_MS: u64 = 30 * 24 * 3_600_000;
/// Changed tasks per checkpoint, as in the default settings.
const CHECKPOINT_TASKS: u64 = 100_000;
/// Number of reads of each kind.
const READS: u64 = 20_000;

fn random(n: u64, field: u64) -> String {
    let bits = xxhash_rust::xxh3::xxh3_128_with_seed(&n.to_le_bytes(), field);
    format!("{bits:032x}")
}

fn scatter(n: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes())
}

fn key(n: u64) -> Key {
    Key::new("shop", &random(n, 0)).expect("a valid key")
}

fn submit(n: u64) -> LogEvent {
    let order = random(n, 1);
    let token = random(n, 2);
    let body = format!(
        r#"{{"event":"order.timeout","order":"{order}","token":"{token}","amount":{},"currency":"EUR","reason":"not paid within the payment window"}}"#,
        n % 99_999
    );
    let spec = Spec {
        target: Target::Http(Http {
            url: "http://shop.example/orders/timeout".into(),
            body: Body::Json(body),
            ..Http::default()
        }),
        retry: None,
        accept_timeout: None,
        expires_at: None,
        labels: [("customer".to_owned(), random(n, 3))].into(),
        placement: None,
        next: Default::default(),
    };
    let spec = spec.encode();
    let when = When::At(Time(START.0 + scatter(n) % SPREAD_MS));
    LogEvent::from(Submit {
        key: key(n),
        when,
        digest: Spec::digest(&spec, when),
        spec,
        by: "bench".into(),
    })
}

fn cancel(n: u64) -> LogEvent {
    LogEvent::from(Cancel {
        key: key(n),
        if_match: None,
        withdrawn: None,
        by: "bench".into(),
    })
}

fn purge(max: u32) -> LogEvent {
    LogEvent::from(Retire {
        finished_up_to: START,
        dead_up_to: Time(0),
        marks_up_to: Time(0),
        history_up_to: Time(0),
        max,
    })
}

/// Applies `events`, `per_entry` at a time, and writes a checkpoint. Returns the time for both,
/// without the time to generate the events.
fn write(state: &mut State, events: impl Iterator<Item = LogEvent>, per_entry: usize) -> Duration {
    let mut events = events.peekable();
    let mut elapsed = Duration::ZERO;
    while events.peek().is_some() {
        let batch = LogBatch {
            stamp: START,
            now: START,
            events: events.by_ref().take(per_entry).collect(),
        };
        let begin = Instant::now();
        state.prepare(&batch).expect("the store is read");
        state.apply(state.applied() + 1, batch, &mut Vec::new());
        elapsed += begin.elapsed();
    }
    let begin = Instant::now();
    state.checkpoint_now(Vec::new()).expect("a checkpoint");
    elapsed + begin.elapsed()
}

fn micros(elapsed: Duration, count: u64) -> String {
    format!("{:.1} µs", elapsed.as_secs_f64() * 1e6 / count as f64)
}

/// Times `read` on randomly chosen tasks.
fn time_reads(tasks: u64, mut read: impl FnMut(u64)) -> String {
    let begin = Instant::now();
    (0..READS).for_each(|n| read(scatter(n ^ tasks) % tasks));
    micros(begin.elapsed(), READS)
}

/// Fills a store with `tasks` tasks and prints one row of measurements.
fn measure(dir: &std::path::Path, format: StoreFormat, tasks: u64) {
    let path = dir.join("state.redb");
    let open = || RedbStore::open(&path).expect("the store opens");
    let mut state = State::new(Box::new(open().with_first_format(format)));
    let batches = (0..tasks).step_by(CHECKPOINT_TASKS as usize);
    let submits = |first: u64| (first..tasks.min(first + CHECKPOINT_TASKS)).map(submit);
    let submitted = batches.map(|first| write(&mut state, submits(first), 1_000));
    let submitted = micros(submitted.sum(), tasks);
    let bytes = state.disk_usage() / tasks;
    drop(state);

    let store = open();
    let get = time_reads(tasks, |n| {
        let seq = store.seq(&key(n)).expect("a read").expect("a stored id");
        black_box(store.record(seq).expect("a read"));
    });
    let begin = Instant::now();
    let due = store.waiting_after(None, Time(u64::MAX), READS as usize);
    for (_, seq) in due.expect("a read") {
        black_box(store.record(seq).expect("a read"));
    }
    let next_due = micros(begin.elapsed(), READS);
    let state = SharedState::new(State::open(Box::new(store)).expect("the state opens").0);
    let by_label = time_reads(tasks, |n| {
        let filter = TaskFilter {
            labels: [("customer".to_owned(), random(n, 3))].into(),
            ..TaskFilter::default()
        };
        black_box(state.list(&filter, None, 100).expect("a read"));
    });

    let count = CHECKPOINT_TASKS.min(tasks / 2);
    let scattered = (0..count).map(|n| cancel(n * (tasks / count)));
    let cancelled = micros(state.write(|state| write(state, scattered, 1_000)), count);
    let purges = (0..count / 1_000).map(|_| purge(1_000));
    let purged = micros(state.write(|state| write(state, purges, 1)), count);
    println!(
        "| {} | {tasks} | {submitted} | {bytes} B | {get} | {by_label} | {next_due} | {cancelled} \
         | {purged} |",
        format as u8
    );
    drop(state);
    std::fs::remove_file(path).expect("the store's file");
}

fn main() {
    let largest = std::env::args().find_map(|arg| arg.parse().ok());
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    println!("| format | tasks | submit | disk | get | by label | next due | cancel | purge |");
    println!("|---|---|---|---|---|---|---|---|---|");
    let sizes = std::iter::successors(Some(100_000), |tasks| Some(tasks * 10));
    for tasks in sizes.take_while(|tasks| *tasks <= largest.unwrap_or(100_000)) {
        for format in StoreFormat::ALL {
            measure(dir.path(), format, tasks);
        }
    }
}
