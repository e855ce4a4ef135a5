//! Records operations, deliveries and faults as NDJSON. All timestamps come from the harness's
//! clock.

use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::support::now_us;

/// Environment variable that overrides the `jepsen-runs` directory.
const RUNS_DIR_VAR: &str = "JEPSEN_RUNS";

/// Returns the directory that holds the output of all test runs. It also holds `ledger.ndjson`,
/// which has a one-line summary of each run.
pub fn runs_dir() -> PathBuf {
    match std::env::var_os(RUNS_DIR_VAR) {
        Some(path) => path.into(),
        None => Path::new(env!("CARGO_MANIFEST_DIR")).join("jepsen-runs"),
    }
}

/// An NDJSON file that many threads append to.
pub struct NdjsonWriter(Mutex<BufWriter<File>>);

impl NdjsonWriter {
    pub fn create(path: &Path) -> NdjsonWriter {
        let file = File::create(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        NdjsonWriter(Mutex::new(BufWriter::new(file)))
    }

    fn lock(&self) -> MutexGuard<'_, BufWriter<File>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends `line` with the current time, and returns that time. The clock is read under the
    /// lock, so that lines are in time order.
    pub fn write_now(&self, mut line: Value) -> u64 {
        let mut file = self.lock();
        let t = now_us();
        line["t"] = json!(t);
        writeln!(file, "{line}").expect("failed to write to the run directory");
        t
    }

    fn write(&self, line: &Value) {
        writeln!(self.lock(), "{line}").expect("failed to write to the run directory");
    }

    pub fn flush(&self) {
        self.lock()
            .flush()
            .expect("failed to flush to the run directory");
    }
}

/// Identifies an operation in the history: its Jepsen process (client), node, kind (`f`) and task.
#[derive(Clone, Debug)]
pub struct OpInfo {
    pub process: u64,
    pub node: u64,
    pub f: &'static str,
    pub app: Option<String>,
    pub id: Option<String>,
}

impl OpInfo {
    fn line(&self, number: u64, kind: &str, value: &Value) -> Value {
        let mut line = json!({
            "op": number, "type": kind, "process": self.process, "node": self.node, "f": self.f,
            "value": value,
        });
        for (name, text) in [("app", &self.app), ("id", &self.id)] {
            if let Some(text) = text {
                line[name] = json!(text);
            }
        }
        line
    }
}

/// Completion type of an operation, as in Jepsen. `workload::recording_http_client` maps responses
/// to these types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    Ok,
    Fail,
    Unknown,
}

impl Completion {
    fn name(self) -> &'static str {
        match self {
            Completion::Ok => "ok",
            Completion::Fail => "fail",
            Completion::Unknown => "unknown",
        }
    }
}

/// Writer of `history.ndjson`, the history of client operations.
pub struct History {
    lines: NdjsonWriter,
    next: AtomicU64,
}

impl History {
    pub fn create(dir: &Path) -> History {
        History {
            lines: NdjsonWriter::create(&dir.join("history.ndjson")),
            next: AtomicU64::new(1),
        }
    }

    /// Records an invocation and returns the operation's number. Call it before sending the first
    /// byte.
    pub fn invoke(&self, op: &OpInfo, request: &Value) -> u64 {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.lines.write_now(op.line(number, "invoke", request));
        number
    }

    /// Records a completion. Call it after reading the last byte of the response, or after giving
    /// up.
    pub fn end(&self, number: u64, op: &OpInfo, completion: Completion, response: &Value) {
        self.lines
            .write_now(op.line(number, completion.name(), response));
    }

    pub fn flush(&self) {
        self.lines.flush();
    }
}

/// Writer of `faults.ndjson`.
pub struct FaultLog(NdjsonWriter);

impl FaultLog {
    pub fn create(dir: &Path) -> FaultLog {
        FaultLog(NdjsonWriter::create(&dir.join("faults.ndjson")))
    }

    /// Records that a fault began or ended at time `t`; `phase` is `begin` or `end`.
    pub fn record(&self, (family, nodes): (&str, &[u64]), (phase, t): (&str, u64), detail: &Value) {
        self.0.write(
            &json!({ "what": family, "nodes": nodes, "phase": phase, "detail": detail, "t": t }),
        );
        self.0.flush();
    }

    /// Records a stall of the host machine from `from_us` until now.
    pub fn record_host_stall(&self, from_us: u64, detail: &Value) {
        for phase in [("begin", from_us), ("end", now_us())] {
            self.record(("machine", &[]), phase, detail);
        }
    }
}

/// Writer of `sink.ndjson`, which has one line per delivery.
pub struct DeliveryLog(NdjsonWriter);

impl DeliveryLog {
    pub fn create(dir: &Path) -> DeliveryLog {
        DeliveryLog(NdjsonWriter::create(&dir.join("sink.ndjson")))
    }

    pub fn record(&self, line: &Value) {
        self.0.write(line);
    }

    pub fn flush(&self) {
        self.0.flush();
    }
}

/// Parses the complete lines of an NDJSON file, one at a time.
pub fn lines(path: &Path) -> impl Iterator<Item = Value> {
    let file = File::open(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let mut reader = BufReader::new(file);
    std::iter::from_fn(move || {
        let mut line = Vec::new();
        reader.read_until(b'\n', &mut line).unwrap();
        // The last line may be only partly written.
        let line = line.strip_suffix(b"\n")?;
        Some(serde_json::from_slice(line).unwrap_or_else(|e| panic!("{}: {e}", path.display())))
    })
}

/// Parses all complete lines of an NDJSON file.
pub fn read(path: &Path) -> Vec<Value> {
    lines(path).collect()
}

/// Returns the completions in a run's history, without their responses.
pub fn completions(dir: &Path) -> Vec<Value> {
    let path = dir.join("history.ndjson");
    let completions = lines(&path).filter(|line| line["type"] != "invoke");
    let outline = |line: Value| json!({ "t": line["t"], "f": line["f"], "type": line["type"] });
    completions.map(outline).collect()
}
