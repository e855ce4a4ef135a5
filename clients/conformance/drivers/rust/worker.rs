//! The `worker` command.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use horolog_client::{Client, Failure, Job, Submission, Target, Worker};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use crate::{Command, Fallible, emit};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Deserialize)]
struct Payload {
    steps: Vec<Step>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Step {
    r#do: String,
    value: Value,
    message: String,
    ms: Option<i64>,
    progress: Option<Value>,
    kind: String,
    file: PathBuf,
    id: String,
    queue: String,
}

enum Returned {
    Value(Value),
    Unsendable(String),
}

/// Emits `start` when it is made, and `end` when it is dropped, even by a panic.
struct Announcement(Job);

pub async fn run(command: Command, client: Client) -> Fallible<ExitCode> {
    let mut terminate = signal(SignalKind::terminate())?;
    let worker = build(command, client)?;
    let mut is_ok = worker.health().ok;
    emit("health", json!({ "ok": is_ok }));
    let running = tokio::spawn(worker.clone().run(async move { terminate.recv().await }));
    loop {
        let has_ended = running.is_finished();
        if worker.health().ok != is_ok {
            is_ok = !is_ok;
            emit("health", json!({ "ok": is_ok }));
        }
        if has_ended {
            return Ok(running
                .await?
                .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn build(command: Command, client: Client) -> Fallible<Worker> {
    let mut builder = Worker::builder(&client)
        .slots(command.slots)
        .grace(Duration::from_millis(command.grace_ms))
        .on_failure(|error| emit("failed", json!({ "message": error.to_string() })));
    for name in ["outer", "inner"]
        .into_iter()
        .filter(|_| command.middleware)
    {
        builder = builder.middleware(move |job, next| async move {
            emit("before", json!({ "name": name }));
            let outcome = next.run(job).await;
            emit("after", json!({ "name": name }));
            outcome
        });
    }
    for name in &command.typed {
        builder = builder.handle(&command.definition(name.as_ref()), |job, mail| async move {
            let _announcement = Announcement::new(&job);
            Ok(json!({ "name": job.name(), "to": mail.to, "count": mail.count }))
        });
    }
    if command.typed.is_empty() {
        builder = builder.handle_queue(&command.queue, move |job| run_step(job, client.clone()));
    }
    if let Some(declare) = &command.declare {
        builder = builder.declare(declare.declared()?);
    }
    Ok(builder.build()?)
}

async fn run_step(job: Job, client: Client) -> Result<Returned, Failure> {
    let _announcement = Announcement::new(&job);
    let Payload { mut steps } = job.payload().parse()?;
    let step = steps.swap_remove(steps.len().min(job.attempt() as usize) - 1);
    let duration = step
        .ms
        .map_or(Duration::MAX, |ms| Duration::from_millis(ms.max(0) as u64));
    match step.r#do.as_str() {
        "return" => return Ok(Returned::Value(step.value)),
        "unsendable" => return Ok(Returned::Unsendable(step.kind)),
        "fail" => return Err(step.message.into()),
        "final" => return Err(Failure::permanent(step.message)),
        "retry" => return Err(Failure::retry_after(duration, "retry")),
        "snooze" => {
            if let Some(progress) = step.progress {
                job.set_progress(&progress)?;
            }
            return Err(Failure::snooze(duration));
        }
        "crash" => panic!("boom"),
        "block" => {
            while !step.file.exists() {
                sleep(POLL_INTERVAL).await;
            }
        }
        "hog" => std::thread::sleep(duration),
        "await_stop" => {
            job.stopped().await;
            emit("stopped", json!({ "id": job.id() }));
            sleep(duration).await;
            job.set_progress("cleaned")?;
        }
        "submit" => {
            let task = Submission::new(job.app(), Target::for_queue(step.queue));
            client.submit(task.id(step.id)).await?;
        }
        other => return Err(Failure::permanent(format!("unknown step {other}"))),
    }
    Ok(Returned::Value(Value::Null))
}

impl Serialize for Returned {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Value(value) => value.serialize(serializer),
            Self::Unsendable(kind) => match kind.as_str() {
                "huge" => "€".repeat(1_000_000).serialize(serializer),
                "nan" => f64::NAN.serialize(serializer),
                "cycle" => serializer.collect_map([("self", self)]),
                _ => Path::new(OsStr::from_bytes(b"a\xffb")).serialize(serializer),
            },
        }
    }
}

impl Announcement {
    fn new(job: &Job) -> Self {
        let traceparent = job.trace_context().map(|it| it.traceparent().to_owned());
        let progress = job.previous_progress();
        emit(
            "start",
            json!({ "id": job.id(), "attempt": job.attempt(), "progress": progress, "traceparent": traceparent }),
        );
        Self(job.clone())
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        emit("end", json!({ "id": self.0.id() }));
    }
}
