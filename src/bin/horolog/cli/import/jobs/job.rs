//! A job of another scheduler, and the rules of its conversion that all schedulers share.

use anyhow::{Context as _, Result, anyhow};
use serde::Serialize;
use serde_json::{Value, json};

use horolog::bridge::{NAME_LABEL, imported_schedule_id, name_label};
use horolog::calendar::Plan;
use horolog::model::limits::{
    DESCRIPTION_BYTES_MAX, MISFIRE_DEFAULT, QUEUE_MAX, TIMEOUT_MAX, WORK_TIMEOUT_MAX,
};
use horolog::model::{Span, Time, schedule_id, split_schedule_id};

/// How far back a job that repeats all missed runs catches up.
const CATCH_UP_WINDOW: Span = Span::days(7);
/// Number of occurrences from which a job's shortest interval is estimated.
const INTERVAL_SAMPLE: usize = 100;

/// Options for converting jobs.
#[derive(Clone, Debug, Default)]
pub struct JobOptions {
    /// The application that gets the schedules, instead of each job's group.
    pub app: Option<String>,
    /// Time zone for schedules whose rows have none.
    pub zone: Option<String>,
    pub runner: JobRunner,
    /// Timeout for jobs that have none.
    pub timeout: Option<Span>,
    pub paused: bool,
    /// If set, earlier occurrences run too: from the given time, or else from each job's next fire time.
    pub take_over: Option<Option<Time>>,
    pub now: Time,
}

impl JobOptions {
    /// Returns the id of a job's schedule: `group.name`, or `app.group.name`.
    pub fn schedule_id(&self, group: &str, name: &str) -> Result<String> {
        let Some(app) = &self.app else {
            return Ok(imported_schedule_id(group, name));
        };
        // Only the name needs escaping. The application must stay as tokens and workers spell it.
        let escaped = imported_schedule_id(group, &format!("{group}.{name}"));
        let (_, name) = split_schedule_id(&escaped);
        Ok(schedule_id(&format!("{app}@{name}"))?.to_string())
    }

    /// Returns the time zone in which the old scheduler evaluated its expressions.
    pub fn default_zone(&self) -> Result<&str> {
        self.zone
            .as_deref()
            .context("the table has no time zone: pass the zone of the old servers with --zone")
    }

    /// Returns the timeout for a job whose own is `own`, and the difference if it is another.
    pub fn timeout_for(&self, own: Option<Span>) -> (Span, Option<String>) {
        let max = match self.runner {
            JobRunner::Queue(_) => WORK_TIMEOUT_MAX,
            _ => TIMEOUT_MAX,
        };
        let timeout = own.or(self.timeout).unwrap_or(max).min(max);
        let limit = if timeout == max { ", the maximum" } else { "" };
        let difference = match own {
            Some(own) if own == timeout => None,
            Some(own) => Some(format!("its timeout of {own} becomes {timeout}{limit}")),
            None => Some(format!("it has no timeout, and gets {timeout}{limit}")),
        };
        (timeout, difference)
    }
}

/// What runs the imported jobs.
#[derive(Clone, Debug, Default)]
pub enum JobRunner {
    /// Handlers in programs that embed a node.
    #[default]
    Handlers,
    /// The HTTP endpoint at this URL.
    Url(String),
    /// The workers of this queue.
    Queue(String),
}

impl JobRunner {
    pub fn target(&self, invoke: &str, timeout: Span) -> Value {
        match self {
            JobRunner::Handlers => json!({ "invoke": invoke, "timeout": timeout }),
            JobRunner::Url(url) => json!({ "invoke": invoke, "timeout": timeout, "url": url }),
            JobRunner::Queue(queue) => {
                json!({ "invoke": invoke, "timeout": timeout, "queue": queue })
            }
        }
    }
}

/// The jobs of a scheduler, and notes that concern all of them.
#[derive(Default)]
pub struct ConvertedJobs {
    pub jobs: Vec<SourceJob>,
    pub notes: Vec<String>,
}

/// A job, and its schedule or the reason why it has none.
pub struct SourceJob {
    /// What the job is called in the old scheduler.
    pub name: String,
    pub group: String,
    pub schedule: Result<ImportedSchedule>,
}

/// Something that a schedule does differently from its job.
#[derive(Clone, Debug, Serialize)]
pub struct JobDifference {
    /// `times`, `timeout`, `data`, `state`, `overlap`, `misfire`, `target` or `other`.
    pub kind: &'static str,
    pub text: String,
}

/// A converted job.
#[derive(Clone, Debug, Default)]
pub struct ImportedSchedule {
    /// The body of `POST /v1/schedules`, without the initial state.
    pub definition: Value,
    pub paused: bool,
    pub differences: Vec<JobDifference>,
    /// The next fire time that the old scheduler has stored.
    pub next_fire: Option<Time>,
    pub stored_in: Option<StoredTrigger>,
}

/// Where the old scheduler keeps a job's next fire time.
#[derive(Clone, Debug)]
pub struct StoredTrigger {
    pub table: String,
    pub column: String,
    /// The primary key, as columns and their values.
    pub key: Vec<(String, String)>,
    /// Whether times are in .NET ticks.
    pub uses_ticks: bool,
    /// The assignments for a job that will not fire again.
    pub when_finished: String,
    /// The table and column that count the job's runs, and that count.
    pub counter: Option<(String, &'static str, i64)>,
}

/// Parses the timing fields of a definition.
pub fn plan_of(timing: &Value) -> Result<Plan> {
    let mut timing = timing.as_object().cloned().unwrap_or_default();
    timing.retain(|name, _| {
        [
            "crons",
            "every",
            "fixed_delay",
            "at",
            "zone",
            "dst",
            "start",
            "end",
        ]
        .contains(&name.as_str())
    });
    Plan::from_text("", &Value::from(timing).to_string()).map_err(|error| anyhow!(error))
}

impl ImportedSchedule {
    /// Starts a schedule that makes one attempt per run.
    pub fn new(id: String, name: &str, remark: Option<&str>) -> ImportedSchedule {
        let mut description = match remark.filter(|remark| *remark != name) {
            Some(remark) => format!("{name}: {remark}"),
            None => name.to_owned(),
        };
        while description.len() > DESCRIPTION_BYTES_MAX {
            description.pop();
        }
        let definition = json!({
            "id": id,
            "description": description,
            "labels": { NAME_LABEL: name_label(name) },
            "retry": { "attempts": 1 },
        });
        ImportedSchedule {
            definition,
            ..ImportedSchedule::default()
        }
    }

    pub fn id(&self) -> &str {
        self.definition["id"].as_str().unwrap_or_default()
    }

    pub fn differs(&mut self, kind: &'static str, text: impl Into<String>) {
        self.differences.push(JobDifference {
            kind,
            text: text.into(),
        });
    }

    /// Imports the schedule paused, because it might do harm if it ran as it is.
    pub fn hold(&mut self, kind: &'static str, reason: &str) {
        self.paused = true;
        self.differs(kind, format!("{reason}; it is imported paused"));
    }

    pub fn set_target(&mut self, invoke: &str, own_timeout: Option<Span>, options: &JobOptions) {
        let (timeout, difference) = options.timeout_for(own_timeout);
        self.definition["target"] = options.runner.target(invoke, timeout);
        if let Some(difference) = difference {
            self.differs("timeout", difference);
        }
    }

    pub fn catch_up_all(&mut self) {
        self.definition["catch_up"] =
            json!({ "all": { "window": CATCH_UP_WINDOW, "max": QUEUE_MAX } });
        self.differs("misfire", format!("after an outage, only the last {QUEUE_MAX} missed runs of the last {CATCH_UP_WINDOW} are repeated"));
    }

    /// Makes runs wait for each other as in Quartz: an occurrence that has waited for less than the
    /// misfire threshold still runs, and older ones follow the catch-up policy.
    pub fn forbid_overlap(&mut self) -> Result<()> {
        let times: Vec<Time> = plan_of(&self.definition)?
            .since(self.next_fire.unwrap_or_default())
            .take(INTERVAL_SAMPLE)
            .collect();
        let shortest = times.windows(2).map(|pair| pair[1].since(pair[0]).0).min();
        let waiting = if self.definition["catch_up"].is_object() {
            QUEUE_MAX as u64
        } else {
            shortest.map_or(1, |shortest| MISFIRE_DEFAULT.0 / shortest.max(1))
        };
        self.definition["overlap"] = if waiting > 1 {
            "queue_all"
        } else {
            "queue_one"
        }
        .into();
        if waiting > 1 {
            self.definition["queue_max"] = waiting.min(QUEUE_MAX as u64).into();
        }
        if self.definition["catch_up"] == "skip" {
            self.differs("overlap", format!("a run that has waited over {MISFIRE_DEFAULT} for the previous one starts late instead of being dropped"));
        }
        Ok(())
    }

    /// Returns the body of the request that creates the schedule.
    pub fn request(&self, options: &JobOptions) -> Result<Value> {
        let mut body = self.definition.clone();
        if self.paused || options.paused {
            body["paused"] = true.into();
            return Ok(body);
        }
        let from = match options.take_over {
            Some(Some(time)) => Some(time),
            Some(None) if self.next_fire.is_none() && body["at"].is_null() => {
                return Err(anyhow!(
                    "no next fire time is stored for it: give --take-over the time at which the old scheduler stopped"
                ));
            }
            Some(None) => self.next_fire,
            // A single occurrence that has not fired must not be lost, even if it is overdue.
            None => self.next_fire.filter(|_| !body["at"].is_null()),
        };
        if let Some(from) = options
            .take_over
            .flatten()
            .filter(|from| *from > options.now)
        {
            // An interval counts from `start`, so that must be an occurrence.
            let first = plan_of(&body)?.since(from).next();
            body["start"] =
                json!(first.context("it has no occurrence from the time of --take-over on")?);
        }
        if let Some(from) = from {
            body["catch_up_from"] = json!(from);
        }
        Ok(body)
    }
}
