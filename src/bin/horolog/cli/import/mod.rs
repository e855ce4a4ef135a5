//! `horolog import`: imports tasks and schedules. Tasks come from a file or an SQL query and are
//! submitted in batches. Schedules come from the database of another scheduler (Quartz or XXL-JOB).
//! Reading a database requires the `sql` feature.
//!
//! Every task needs an id. That makes submitting idempotent, so an interrupted import can simply be
//! rerun.

mod database;
#[cfg(feature = "sql")]
mod jobs;
mod progress_file;
#[cfg(feature = "sql")]
mod sql_tasks;
mod task_reader;

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use self::database::DatabaseArgs;
use self::progress_file::ProgressFile;
use self::task_reader::{NumberedTask, TaskReader};
use super::client::{ApiClient, ClientArgs};
use super::output::{print_data, print_line, print_note};
use horolog::api::response_types::BatchResult;
use horolog::model::Span;
use horolog::model::limits::TASK_BYTES_MAX;

/// Maximum number of tasks in a batch.
const BATCH_LINES: usize = 1_000;
/// A batch is closed once it reaches this many bytes, so its last task may take it over the limit.
const BATCH_BYTES: usize = 8 << 20;
/// Extra request timeout for a batch.
const BATCH_TIMEOUT: Span = Span::minutes(2);
/// Maximum number of times that a batch is sent to a busy server, one second apart.
const ATTEMPTS_MAX: u32 = 30;
/// Marks a task from a database row that must not be submitted, and holds the reason.
const ERROR_FIELD: &str = "import_error";
/// Maximum number of rejections that are printed.
const PRINTED_REJECTIONS_MAX: u64 = 20;

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// File with one JSON task per line, or with a JSON array of tasks; - for standard input.
    ///
    /// Each task has the fields of POST /v1/tasks and must have an `id`.
    #[arg(required_unless_present = "database")]
    file: Option<PathBuf>,
    #[command(flatten)]
    tables: DatabaseArgs,
    /// File that records progress, so that the next run resumes where this one stopped.
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// File to which rejected tasks are appended unchanged.
    #[arg(long, value_name = "FILE")]
    rejects: Option<PathBuf>,
    #[command(flatten)]
    remote: ClientArgs,
}

/// Number of tasks by import result.
#[derive(Debug, Default, PartialEq, Eq, serde::Serialize)]
struct ImportCounts {
    skipped: u64,
    created: u64,
    existed: u64,
    rejected: u64,
}

struct Importer {
    server: ApiClient,
    lines: TaskReader,
    /// Tasks that were read while skipping the lines that an earlier run imported, and that still
    /// have to be sent.
    read_ahead: VecDeque<NumberedTask>,
    progress_file: ProgressFile,
    rejects: Option<File>,
    counts: ImportCounts,
}

pub async fn run(args: ImportArgs) -> Result<()> {
    args.tables.warn_of_unused(
        args.file.is_some(),
        args.state.is_some() || args.rejects.is_some(),
    );
    if let Some(file) = args.file {
        return import(&file, args.state, args.rejects, &args.remote).await;
    }
    #[cfg(feature = "sql")]
    match args.tables.sql.as_ref().zip(args.tables.query.as_ref()) {
        Some((url, query)) => sql_tasks::run(&args, url, query).await,
        None => jobs::run(&args.tables, &args.remote).await,
    }
    #[cfg(not(feature = "sql"))]
    bail!("this binary has no database support; build it with --features sql")
}

/// Submits the tasks of a file.
async fn import(
    file: &Path,
    state: Option<PathBuf>,
    rejects: Option<PathBuf>,
    remote: &ClientArgs,
) -> Result<()> {
    let mut lines = TaskReader::open(file)?;
    let mut progress_file = ProgressFile::read(state)?;
    let (read_ahead, skipped) = progress_file.resume(file, &mut lines)?;
    let rejects = rejects.as_ref().map(|path| {
        let file = File::options().create(true).append(true).open(path);
        file.with_context(|| path.display().to_string())
    });
    let mut import = Importer {
        server: ApiClient::new(remote)?,
        lines,
        read_ahead,
        progress_file,
        rejects: rejects.transpose()?,
        counts: ImportCounts {
            skipped,
            ..ImportCounts::default()
        },
    };
    let show_progress = std::io::stderr().is_terminal();
    loop {
        let batch = import.next_batch()?;
        let Some((last, _)) = batch.last() else {
            break;
        };
        let progress = format!("\r{last} {}s", import.lines.unit());
        import.send(batch).await?;
        import.progress_file.write()?;
        if show_progress {
            eprint!("{progress}");
        }
    }
    if show_progress {
        print_note("");
    }
    import.print_summary(remote.json)
}

/// Returns the reason to reject a task without sending it, if there is one.
fn precheck(text: &[u8]) -> Option<String> {
    if text.len() > TASK_BYTES_MAX {
        return Some(format!("the task is larger than {TASK_BYTES_MAX} bytes"));
    }
    // Use `RawValue`, because a body may be valid JSON that `Value` cannot represent.
    match serde_json::from_slice::<BTreeMap<String, Box<RawValue>>>(text) {
        Ok(task) if task.contains_key(ERROR_FIELD) => {
            serde_json::from_str(task[ERROR_FIELD].get()).ok()
        }
        Ok(task) if task.get("id").is_some_and(|id| id.get().starts_with('"')) => None,
        Ok(_) => Some("the task has no id, so a repeated import would create a duplicate".into()),
        Err(error) => Some(error.to_string()),
    }
}

impl Importer {
    fn next_batch(&mut self) -> Result<Vec<NumberedTask>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_LINES && bytes < BATCH_BYTES {
            let next = match self.read_ahead.pop_front() {
                Some(task) => Some(task),
                None => self.lines.next()?,
            };
            let Some(task) = next else {
                break;
            };
            bytes += task.1.len();
            batch.push(task);
        }
        Ok(batch)
    }

    /// Submits a batch, retrying until every task is accepted or rejected.
    async fn send(&mut self, batch: Vec<NumberedTask>) -> Result<()> {
        let mut waiting = Vec::with_capacity(batch.len());
        for task in batch {
            match precheck(&task.1) {
                Some(reason) => self.reject(&task, &reason)?,
                None => waiting.push(task),
            }
        }
        for attempt in 0.. {
            if waiting.is_empty() {
                return Ok(());
            }
            if attempt == ATTEMPTS_MAX {
                bail!(
                    "the server is still busy after {ATTEMPTS_MAX} attempts; rerun the import \
                     later"
                );
            }
            if attempt > 0 {
                #[allow(clippy::disallowed_methods)]
                // This sleep is the back-off before retrying a busy server.
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            waiting = self.send_once(waiting).await?;
        }
        Ok(())
    }

    /// Submits tasks once and returns those that must be retried.
    async fn send_once(&mut self, lines: Vec<NumberedTask>) -> Result<Vec<NumberedTask>> {
        let texts: Vec<&[u8]> = lines.iter().map(|(_, text)| &**text).collect();
        let body = texts.join(&b'\n');
        let request = self.server.post("/v1/tasks/batch").ndjson(body);
        let response = request.extend_timeout(BATCH_TIMEOUT).await?;
        let mut results = response.text.lines();
        let mut to_retry = Vec::new();
        for task in lines {
            let Some(text) = results.next() else {
                to_retry.push(task);
                continue;
            };
            match parse_batch_result(text)? {
                BatchResult::Accepted(line) => {
                    self.progress_file.record(&task, true);
                    match line.status {
                        201 => self.counts.created += 1,
                        _ => self.counts.existed += 1,
                    }
                }
                BatchResult::Rejected(problem) => match problem.status {
                    429 | 503 | 504 => to_retry.push(task),
                    _ => self.reject(&task, &format!("{}: {}", problem.title, problem.detail))?,
                },
            }
        }
        Ok(to_retry)
    }

    fn reject(&mut self, task: &NumberedTask, reason: &str) -> Result<()> {
        let (number, text) = task;
        self.progress_file.record(task, false);
        self.counts.rejected += 1;
        if self.counts.rejected <= PRINTED_REJECTIONS_MAX {
            print_note(&format!("{} {number}: {reason}", self.lines.unit()));
        }
        if let Some(file) = &mut self.rejects {
            file.write_all(&[text, &b"\n"[..]].concat())
                .context("--rejects")?;
        }
        Ok(())
    }

    fn print_summary(&self, as_json: bool) -> Result<()> {
        let counts = &self.counts;
        if as_json {
            print_data(&serde_json::to_string(counts)?)
        } else {
            print_line(&format!(
                "{} created, {} existed, {} rejected, {} skipped",
                counts.created, counts.existed, counts.rejected, counts.skipped
            ))
        }
        match counts.rejected {
            0 => Ok(()),
            1 => bail!("1 {} was rejected", self.lines.unit()),
            n => bail!("{n} {}s were rejected", self.lines.unit()),
        }
    }
}

/// Parses one line of the response to a batch.
fn parse_batch_result(line: &str) -> Result<BatchResult> {
    const UNEXPECTED: &str = "the server's response contains a line that is not a batch result";
    match serde_json::from_str(line) {
        // An error object with missing fields can deserialise as `Accepted`, so check the status
        // before recording the task as imported.
        Ok(BatchResult::Accepted(line)) if !matches!(line.status, 200 | 201) => bail!(UNEXPECTED),
        Ok(result) => Ok(result),
        Err(error) if error.is_data() => Err(error).context(UNEXPECTED),
        Err(error) => Err(error).context("the server's response contains a line that is not JSON"),
    }
}
