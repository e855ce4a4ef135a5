//! The Rust driver of the conformance suite. `../../README.md` has the protocol.

mod calls;
mod worker;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use horolog_client::{
    Client, Definition, Dialect, Outbox, Retry, Schedule, Schedules, Submission, Target,
    TraceContext,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Command {
    command: String,
    app: String,
    queue: String,
    name: Option<String>,
    id: String,
    ids: Vec<String>,
    to: String,
    count: i64,
    upsert: bool,
    debounce_ms: Option<u64>,
    max_delay_ms: Option<u64>,
    delay_ms: u64,
    timeout_ms: Option<u64>,
    traceparent: String,
    tasks: Vec<calls::Submit>,
    action: String,
    url: String,
    concurrency: u32,
    failures: u32,
    owner: String,
    revision: Option<u64>,
    dry_run: bool,
    paused: bool,
    catch_up_from: Option<String>,
    end: Option<String>,
    schedules: BTreeMap<String, String>,
    slots: usize,
    grace_ms: u64,
    typed: Vec<Option<String>>,
    middleware: bool,
    declare: Option<Box<Command>>,
}

#[derive(Serialize, Deserialize)]
struct Mail {
    to: String,
    count: i64,
}

fn emit(event: &str, mut fields: Value) {
    fields["event"] = event.into();
    println!("{fields}");
}

fn main() -> Fallible<ExitCode> {
    // There is no tracing subscriber, so the scenarios see what the library logs by default.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let client = Client::from_env()?;
    emit("ready", json!({}));
    for line in std::io::stdin().lines() {
        let command: Command = serde_json::from_str(&line?)?;
        if command.command == "worker" {
            return runtime.block_on(worker::run(command, client));
        }
        let timeout = command.timeout_ms.map(Duration::from_millis);
        let client = timeout.map_or(client.clone(), |timeout| client.with_timeout(timeout));
        match runtime.block_on(command.execute(&client)) {
            Ok((event, fields)) => emit(event, fields),
            Err(error) => emit("error", json!({ "message": error.to_string() })),
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl Command {
    async fn execute(self, client: &Client) -> Fallible<(&'static str, Value)> {
        Ok(match self.command.as_str() {
            "submit_many" => {
                let task = |id| Submission::new(&self.app, Target::for_queue(&self.queue)).id(id);
                client.submit_many(self.ids.iter().map(task)).await?;
                ("ok", json!({}))
            }
            "enqueue" => {
                self.enqueue().await?;
                ("ok", json!({}))
            }
            "outbox" => {
                let task = self
                    .definition(self.name.as_ref())
                    .submission(&self.mail())?;
                let task = task.delay(Duration::from_millis(self.delay_ms));
                let insert = Outbox::new(Dialect::Sqlite).insert(task)?;
                let parameters = [insert.parameter];
                (
                    "sql",
                    json!({ "statement": insert.statement, "parameters": parameters, "id": insert.id }),
                )
            }
            "submit_each" => (
                "submitted",
                json!({ "results": calls::submit_each(self, client).await? }),
            ),
            "get" => (
                "found",
                json!({ "result": calls::summary(client.get(&self.app, &self.id).await) }),
            ),
            "endpoint" => {
                let result = calls::endpoint(&self, client).await;
                (
                    "managed",
                    json!({ "result": result.unwrap_or_else(calls::failure) }),
                )
            }
            "rule" => {
                let result = calls::rule(&self, client).await;
                (
                    "managed",
                    json!({ "result": result.unwrap_or_else(calls::failure) }),
                )
            }
            "wait" => {
                let task = client.wait(&self.app, &self.id, Duration::MAX).await?;
                (
                    "task",
                    json!({ "stage": task.stage, "result": task.result }),
                )
            }
            "apply" => {
                let schedules = self.declared()?;
                let changes = if self.dry_run {
                    schedules.dry_run(client).await?
                } else {
                    schedules.apply(client).await?
                };
                let changes: BTreeMap<_, _> =
                    changes.into_iter().map(|it| (it.id, it.action)).collect();
                ("applied", json!({ "changes": changes }))
            }
            other => return Err(format!("unknown command {other}").into()),
        })
    }

    async fn enqueue(&self) -> Fallible<()> {
        let trace = TraceContext::new(&self.traceparent);
        let client = Client::builder()
            .trace_context(move || trace.clone())
            .build()?;
        let definition = self.definition(self.name.as_ref());
        let mut enqueue = match self.debounce_ms.map(Duration::from_millis) {
            Some(delay) => definition.debounce(&client, &self.id, delay, &self.mail()),
            None if self.upsert => definition.upsert(&client, &self.id, &self.mail()),
            None => definition.enqueue(&client, &self.mail()).id(&self.id),
        };
        if let Some(ms) = self.max_delay_ms {
            enqueue = enqueue.max_delay(Duration::from_millis(ms));
        }
        enqueue.await?;
        Ok(())
    }

    fn mail(&self) -> Mail {
        Mail {
            to: self.to.clone(),
            count: self.count,
        }
    }

    fn definition(&self, name: Option<&String>) -> Definition<Mail> {
        let definition = Definition::new(&self.app, &self.queue)
            .defaults(|task| task.retry(Retry::new().attempts(3)));
        name.into_iter().fold(definition, Definition::name)
    }

    fn declared(&self) -> Fallible<Schedules> {
        let time = |text: &String| text.parse::<jiff::Timestamp>().map(SystemTime::from);
        let mut schedules = self
            .revision
            .into_iter()
            .fold(Schedules::new(&self.owner), Schedules::revision);
        for (id, cron) in &self.schedules {
            let mut schedule = Schedule::new(id, Target::for_queue(&self.queue))
                .cron(cron)
                .paused(self.paused);
            schedule.catch_up_from = self.catch_up_from.as_ref().map(time).transpose()?;
            schedule.end = self.end.as_ref().map(time).transpose()?;
            schedules = schedules.handle(schedule, |job| async move {
                emit("scheduled", json!({ "schedule": job.schedule() }));
                Ok(())
            });
        }
        Ok(schedules)
    }
}
