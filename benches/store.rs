//! Benchmarks writing a checkpoint and prefetching the tasks that are due soon, on a real file, by
//! checkpoint size, store size and kind of id. Also compares three layouts for waiting tasks in
//! plain redb.
//!
//! `cargo bench --bench store` measures stores of up to 100,000 tasks; `cargo bench --bench store
//! -- 1000000` includes larger ones. The output is a Markdown table. Times include the fsync.

#![allow(clippy::disallowed_methods)] // Benchmarks read the real clock.

use std::time::{Duration, Instant};

use horolog::model::*;
use horolog::state::{RedbStore, State, Store as _};
use redb::{Database, Durability, ReadableDatabase, TableDefinition};

const START: u64 = 1_790_000_000_000;
/// Tasks are due over 30 days.
const SPREAD_MS: u64 = 30 * 24 * 3_600_000;
const BATCH: u64 = limits::BATCH_EVENTS_MAX as u64;
const CHECKPOINT_SIZES: [u64; 3] = [10_000, 100_000, 250_000];
/// Number of tasks to read back in due-time order.
const WINDOW: usize = 20_000;
/// Number of tasks to load per read.
const READ_CHUNK: usize = 4_096;

/// Whether task ids are time-ordered, like UUIDv7, or random.
#[derive(Clone, Copy, Debug, PartialEq)]
enum IdKind {
    V7,
    Random,
}

fn scatter(n: u64) -> u64 {
    let mixed = (n ^ n >> 31).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}

fn id(n: u64, ids: IdKind) -> String {
    match ids {
        // Ten ids per millisecond, with a random suffix, as in UUIDv7.
        IdKind::V7 => format!("{:012x}-7{:015x}", START + n / 10, scatter(n) >> 4),
        IdKind::Random => format!("{:016x}{:012x}", scatter(n), n),
    }
}

fn due(n: u64) -> u64 {
    START + 60_000 + scatter(n) % SPREAD_MS
}

/// Encodes a task spec, with a unique label if `label` is given.
fn spec(label: Option<u64>) -> std::sync::Arc<[u8]> {
    let spec = Spec {
        target: Target::Http(Http {
            url: "http://shop.example/orders/paid".into(),
            body: Body::Json(format!("{{\"fill\":\"{}\"}}", "x".repeat(189))),
            ..Http::default()
        }),
        retry: None,
        accept_timeout: None,
        expires_at: None,
        labels: label
            .map(|n| ("order".to_string(), n.to_string()))
            .into_iter()
            .collect(),
        placement: None,
        next: Default::default(),
    };
    spec.encode()
}

/// A state machine backed by a store in a file.
struct StoreFixture {
    state: State,
    tasks: u64,
    index: u64,
    ids: IdKind,
    /// Whether each task has a label.
    labelled: bool,
}

impl StoreFixture {
    fn submit(&mut self, count: u64) {
        let plain = spec(None);
        let end = self.tasks + count;
        while self.tasks < end {
            let upto = end.min(self.tasks + BATCH);
            let submit = |n: u64| {
                let when = When::At(Time(due(n)));
                let spec = match self.labelled {
                    true => spec(Some(n)),
                    false => plain.clone(),
                };
                Event::from(Submit {
                    key: Key::new("shop", &id(n, self.ids)).expect("a good key"),
                    when,
                    digest: Spec::digest(&spec, when),
                    spec,
                    by: "bench".into(),
                })
            };
            let events = (self.tasks..upto).map(submit).collect();
            let (stamp, now) = (Time(START), Time(START));
            let batch = Batch { stamp, now, events };
            self.index += 1;
            self.state.prepare(&batch).expect("the store is read");
            self.state.apply(self.index, batch, &mut Vec::new());
            self.tasks = upto;
        }
    }

    fn checkpoint(&mut self) -> Duration {
        let begin = Instant::now();
        let checkpoint = self
            .state
            .begin_checkpoint(Vec::new())
            .expect("one at a time");
        checkpoint.write().expect("the store is written");
        drop(self.state.end_checkpoint().expect("the store is read"));
        begin.elapsed()
    }
}

fn micros_per_task(elapsed: Duration, tasks: u64) -> f64 {
    elapsed.as_secs_f64() * 1e6 / tasks as f64
}

/// Writes checkpoints of each size to a store of at least `tasks` tasks, then loads the earliest
/// tasks.
fn bench_checkpoints(dir: &std::path::Path, tasks: u64, ids: IdKind, labelled: bool) {
    let name = if labelled { ", labelled" } else { "" };
    let path = dir.join(format!("{tasks}-{ids:?}.redb"));
    let store = RedbStore::open(&path).expect("a new store");
    let state = State::new(Box::new(store));
    let mut fixture = StoreFixture {
        state,
        tasks: 0,
        index: 0,
        ids,
        labelled,
    };
    while fixture.tasks < tasks {
        fixture.submit(100_000.min(tasks - fixture.tasks));
        fixture.checkpoint();
    }
    for batch_size in CHECKPOINT_SIZES {
        if batch_size > tasks * 3 {
            continue;
        }
        let begin = Instant::now();
        fixture.submit(batch_size);
        let applied = begin.elapsed();
        let elapsed = fixture.checkpoint();
        println!(
            "| checkpoint | {ids:?}{name} | {tasks} | {batch_size} | {:.2} µs/task | apply {:.2} \
             µs/task |",
            micros_per_task(elapsed, batch_size),
            micros_per_task(applied, batch_size)
        );
    }
    let bytes = std::fs::metadata(&path).expect("the store's file").len();
    let stored = fixture.tasks;
    drop(fixture);
    let begin = Instant::now();
    let store = RedbStore::open(&path).expect("the store opens");
    let opened = begin.elapsed();
    let begin = Instant::now();
    let (mut read, mut last) = (0, None);
    while read < WINDOW {
        let on_disk = store.waiting_after(last, Time(u64::MAX), READ_CHUNK);
        let on_disk = on_disk.expect("the index is read");
        let Some(end) = on_disk.last() else { break };
        last = Some(*end);
        for (_, seq) in on_disk {
            std::hint::black_box(store.record(seq).expect("a record is read"));
            read += 1;
        }
    }
    let elapsed = begin.elapsed();
    println!(
        "| window | {ids:?}{name} | {stored} | {read} | {:.2} µs/task | {} B/task on disk, opened in {:.1} ms |",
        micros_per_task(elapsed, read as u64),
        bytes / stored,
        opened.as_secs_f64() * 1e3
    );
    drop(store);
    std::fs::remove_file(path).expect("the store's file");
}

/// Task records by sequence number, for the layouts that have a separate index by due time.
const BY_NUMBER: TableDefinition<u64, &[u8]> = TableDefinition::new("by-number");
/// redb table for the benchmarked layout that needs no separate index: whole task records, keyed by
/// (due minute, sequence number).
const INLINE: TableDefinition<(u32, u64), &[u8]> = TableDefinition::new("inline");
/// redb table for the benchmarked layout that indexes tasks by (due minute, sequence number).
const MINUTES: TableDefinition<(u32, u64), u16> = TableDefinition::new("minutes");
/// An index by due millisecond, which is the layout that horolog's store uses.
const BY_MILLISECOND: TableDefinition<(u64, u64), ()> = TableDefinition::new("instants");
const RECORD: [u8; 420] = [b'x'; 420];

#[derive(Clone, Copy, Debug)]
enum Layout {
    Inline,
    Minutes,
    Instants,
}

/// Benchmarks one table layout: writes `tasks` tasks, due within `spread` ms, in transactions of
/// `batch_size` tasks, then loads the earliest tasks.
fn layout(dir: &std::path::Path, tasks: u64, batch_size: u64, spread: u64, layout: Layout) {
    let path = dir.join("layout.redb");
    let db = Database::create(&path).expect("a new file");
    let due = |n: u64| START + 60_000 + scatter(n) % spread;
    let minute = |n: u64| (due(n) / 60_000) as u32;
    let (mut first, mut last) = (0, Duration::ZERO);
    while first < tasks {
        let mut minutes: Vec<(u32, u64)> = (first..first + batch_size)
            .map(|n| (minute(n), n))
            .collect();
        let mut instants: Vec<(u64, u64)> =
            (first..first + batch_size).map(|n| (due(n), n)).collect();
        let begin = Instant::now();
        let mut txn = db.begin_write().expect("a transaction");
        txn.set_durability(Durability::Immediate).expect("durable");
        txn.set_quick_repair(true);
        if !matches!(layout, Layout::Inline) {
            let mut table = txn.open_table(BY_NUMBER).expect("a table");
            for n in first..first + batch_size {
                table.insert(n, &RECORD[..]).expect("a row");
            }
        }
        match layout {
            Layout::Inline => {
                minutes.sort_unstable();
                let mut table = txn.open_table(INLINE).expect("a table");
                for key in minutes {
                    table.insert(key, &RECORD[..]).expect("a row");
                }
            }
            Layout::Minutes => {
                minutes.sort_unstable();
                let mut table = txn.open_table(MINUTES).expect("a table");
                for key in minutes {
                    let ms = (due(key.1) % 60_000) as u16;
                    table.insert(key, ms).expect("a row");
                }
            }
            Layout::Instants => {
                instants.sort_unstable();
                let mut table = txn.open_table(BY_MILLISECOND).expect("a table");
                for key in instants {
                    table.insert(key, ()).expect("a row");
                }
            }
        }
        txn.commit().expect("a commit");
        last = begin.elapsed();
        first += batch_size;
    }
    drop(db);
    let db = Database::open(&path).expect("the file opens");
    let txn = db.begin_read().expect("a view");
    let begin = Instant::now();
    let mut numbers: Vec<u64> = Vec::new();
    let mut read = 0_u64;
    match layout {
        Layout::Inline => {
            let table = txn.open_table(INLINE).expect("a table");
            for row in table.range((0, 0)..).expect("a range").take(WINDOW) {
                read += u64::from(!row.expect("a row").1.value().to_vec().is_empty());
            }
        }
        Layout::Minutes => {
            let index = txn.open_table(MINUTES).expect("a table");
            let rows = index.range((0, 0)..).expect("a range").take(WINDOW);
            numbers.extend(rows.map(|row| row.expect("a row").0.value().1));
        }
        Layout::Instants => {
            let index = txn.open_table(BY_MILLISECOND).expect("a table");
            let rows = index.range((0, 0)..).expect("a range").take(WINDOW);
            numbers.extend(rows.map(|row| row.expect("a row").0.value().1));
        }
    }
    if !numbers.is_empty() {
        let table = txn.open_table(BY_NUMBER).expect("a table");
        for n in numbers {
            let record = table.get(n).expect("a look-up").expect("a record");
            read += u64::from(!record.value().to_vec().is_empty());
        }
    }
    let elapsed = begin.elapsed();
    let bytes = std::fs::metadata(&path).expect("the file").len();
    println!(
        "| layout | {layout:?}, due over {} s | {tasks} | {batch_size} | last write {:.2} µs/task | window {:.2} µs/task, {} B/task |",
        spread / 1_000,
        micros_per_task(last, batch_size),
        micros_per_task(elapsed, read),
        bytes / tasks
    );
    drop((txn, db));
    std::fs::remove_file(path).expect("the file");
}

fn main() {
    let max_tasks = std::env::args().filter_map(|arg| arg.parse().ok()).next();
    let max_tasks: u64 = max_tasks.unwrap_or(100_000);
    // Use the target directory, because the system's temporary directory may be in memory.
    let dir =
        tempfile::tempdir_in(concat!(env!("CARGO_MANIFEST_DIR"), "/target")).expect("a folder");
    println!("| benchmark | ids or layout | tasks in store | tasks per step | time | details |");
    println!("|---|---|---|---|---|---|");
    for tasks in [100_000, 1_000_000, 10_000_000] {
        if tasks > max_tasks {
            break;
        }
        for ids in [IdKind::V7, IdKind::Random] {
            bench_checkpoints(dir.path(), tasks, ids, false);
        }
        bench_checkpoints(dir.path(), tasks, IdKind::V7, true);
        for spread in [SPREAD_MS, 60_000] {
            for kind in [Layout::Inline, Layout::Minutes, Layout::Instants] {
                layout(dir.path(), tasks, 100_000, spread, kind);
            }
        }
    }
}
