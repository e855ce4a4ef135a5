//! Converts a record from an external system into a request: to submit a task, or to run a
//! schedule.
//!
//! JSON is handled as raw text throughout, so that payloads pass byte for byte.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::id::{IdentifiedRecord, task_id};
use super::json::{field, raw, read_json, strip_java_header};
use super::source::SourceRecord;
use super::template::{check_placeholders, fill_template, time_format};
use crate::api::{Compat, RawFields, Submission, to_v1_submission};
use crate::bridge::error::{ConfigError, RecordError};
use crate::model::{Span, Time};

/// Settings for how a source bridge converts the records that it reads into tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Records {
    pub format: Format,
    /// A template for the request that submits the task. Strings that start with `$` are replaced
    /// with parts of the record.
    pub map: Option<Map<String, Value>>,
    /// What tasks may target: URL prefixes, `queue:NAME` and `invoke:HANDLER`. If empty, only the
    /// node's settings restrict targets.
    pub allow: Vec<String>,
    /// Only records for these applications are accepted. If empty, all are.
    pub apps: Vec<String>,
}

/// The format of a bridge's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Each record has the same JSON as the body of `POST /v1/tasks`.
    #[default]
    Horolog,
    /// Each record has the same JSON as the body of the legacy scheduler's `POST /submit`.
    Old,
    /// A message of the legacy cron platform, which requests an immediate run of a schedule.
    Cron,
}

/// The action that a record requests.
#[derive(Clone, Debug, PartialEq)]
pub enum RecordAction {
    /// Submit a task, given as the body of `POST /v1/tasks`.
    Submit(Value),
    /// Run this schedule now.
    Run(String),
    /// Skip the record, because this bridge does not handle its application.
    Skip,
}

/// Like [`RecordAction`], without the loss of precision that a `Value` brings.
#[derive(Debug)]
pub enum MappedRequest {
    /// The fields of `POST /v1/tasks`.
    Submit(RawFields),
    Run(MappedRun),
    /// The record is not for this bridge, for the given reason.
    Skip(String),
}

/// A request to run a job now.
#[derive(Debug)]
pub struct MappedRun {
    /// A schedule id, or an imported job's `group.name`.
    pub job: String,
    /// A JSON object.
    pub params: Option<String>,
}

impl Records {
    /// Validates the settings.
    ///
    /// # Errors
    /// `map` is invalid, or is combined with `format`.
    pub fn check(&self) -> Result<(), String> {
        let Some(map) = &self.map else { return Ok(()) };
        if self.format != Format::Horolog {
            return Err("`map` and `format` cannot both be set".to_owned());
        }
        if !map.contains_key("app") || !map.contains_key("target") {
            return Err("`map` must contain `app` and `target`".to_owned());
        }
        for (name, value) in map {
            time_format(name, value)?;
        }
        Ok(())
    }

    /// Finds mistakes that would spoil every record. This is not part of [`Records::check`], which
    /// would keep a node from starting with settings that earlier releases accept.
    pub(crate) fn check_strictly(&self) -> Result<(), ConfigError> {
        if let Some(entry) = self.allow.iter().find(|entry| !is_allow_entry(entry)) {
            return Err(ConfigError::InvalidAllowEntry(entry.clone()));
        }
        for (field, template) in self.map.iter().flatten() {
            // Only the name matters, and serde reports an unknown one before it reads the value.
            if let Err(error) = Submission::deserialize(json!({ field: null }))
                && error.to_string().starts_with("unknown field")
            {
                return Err(ConfigError::UnknownTaskField(error));
            }
            check_placeholders(template).map_err(|source| ConfigError::Placeholder {
                field: field.clone(),
                source,
            })?;
        }
        Ok(())
    }

    /// Parses a record into an action. `compat` supplies the legacy format's field names.
    ///
    /// # Errors
    /// The record is invalid.
    pub fn read(&self, record: &SourceRecord, compat: &Compat) -> Result<RecordAction, String> {
        let record = IdentifiedRecord::named(record.clone());
        let request = self
            .request(&record, compat, None)
            .map_err(|error| error.to_string())?;
        Ok(match request {
            MappedRequest::Submit(fields) => {
                let body = serde_json::to_value(fields).map_err(|error| error.to_string())?;
                RecordAction::Submit(body)
            }
            MappedRequest::Run(run) => RecordAction::Run(run.job),
            MappedRequest::Skip(_) => RecordAction::Skip,
        })
    }

    /// Builds the body of the request that submits a record as a task.
    ///
    /// # Errors
    /// The record does not describe a valid task, or the task's target is not allowed.
    pub fn submission(&self, record: &SourceRecord, compat: &Compat) -> Result<Value, String> {
        let fields = self.fields(&IdentifiedRecord::named(record.clone()), compat);
        let fields = fields.and_then(|fields| self.check_targets(&fields).map(|()| fields));
        let fields = fields.map_err(|error| error.to_string())?;
        serde_json::to_value(fields).map_err(|error| error.to_string())
    }

    /// Converts a record. Tasks that are due before `due_from` are skipped.
    pub fn request(
        &self,
        record: &IdentifiedRecord,
        compat: &Compat,
        due_from: Option<Time>,
    ) -> Result<MappedRequest, RecordError> {
        let other_app = |app: &str| {
            let is_listed = self.apps.is_empty() || self.apps.iter().any(|own| own == app);
            (!is_listed).then(|| {
                MappedRequest::Skip(format!("the application {app:?} is not listed in `apps`"))
            })
        };
        if self.format == Format::Cron {
            let run = parse_run_request(record.data.value.as_deref().unwrap_or_default())?;
            let (group, _) = crate::model::split_schedule_id(&run.job);
            return Ok(other_app(group).unwrap_or(MappedRequest::Run(run)));
        }
        let fields = self.fields(record, compat)?;
        // A record without an application is invalid, not another bridge's.
        if let Some(skip) = field::<String>(&fields, "app").and_then(|app| other_app(&app)) {
            return Ok(skip);
        }
        let due = if fields.contains_key("due_at") {
            field::<Time>(&fields, "due_at")
        } else {
            record.data.at
        };
        if let Some((due, _)) = due.zip(due_from).filter(|(due, from)| due < from) {
            return Ok(MappedRequest::Skip(format!(
                "it is due at {due}, before `due_from`"
            )));
        }
        self.check_targets(&fields)?;
        Ok(MappedRequest::Submit(fields))
    }

    fn fields(&self, record: &IdentifiedRecord, compat: &Compat) -> Result<RawFields, RecordError> {
        let value = read_json(record.data.value.as_deref().ok_or(RecordError::Tombstone)?)?;
        let mut fields = match (&self.map, self.format) {
            (Some(map), _) => fill_template(map, &record.data, &value)?,
            (None, Format::Old) => to_v1_submission(compat, &value)
                .map_err(|problem| RecordError::InvalidLegacyTask(problem.detail.into()))?,
            (None, _) => serde_json::from_str(value.get()).map_err(|_| RecordError::NotAnObject)?,
        };
        fields.retain(|_, value| value.get() != "null");
        let id = task_id(fields.get("id").map(AsRef::as_ref), record)?;
        fields.insert("id".to_owned(), raw(&id));
        // Count a delay from the record's timestamp, so that the result does not depend on when
        // the record is read.
        if let Some(at) = record.data.at
            && let Some(delay) = fields.remove("delay")
        {
            let delay: Span =
                serde_json::from_str(delay.get()).map_err(RecordError::InvalidDelay)?;
            fields.insert("due_at".to_owned(), raw(&at.plus(delay).0));
        }
        Ok(fields)
    }

    /// Checks the targets of a task and of all its follow-up tasks against `allow`.
    fn check_targets(&self, task: &RawFields) -> Result<(), RecordError> {
        if self.allow.is_empty() {
            return Ok(());
        }
        let mut unchecked = vec![task.clone()];
        let mut checked = 0;
        while let Some(task) = unchecked.pop() {
            self.check_target(&field(&task, "target").unwrap_or_default())?;
            checked += 1;
            if checked > crate::model::limits::TEMPLATES_MAX + 1 {
                return Err(RecordError::ChainTooLong);
            }
            unchecked.extend(
                ["on_success", "on_failure"]
                    .into_iter()
                    .filter_map(|name| field::<RawFields>(&task, name)),
            );
        }
        Ok(())
    }

    fn check_target(&self, target: &RawFields) -> Result<(), RecordError> {
        let http: Option<RawFields> = field(target, "http");
        let text = |name| field::<String>(target, name);
        let entry = match (&http, text("queue"), text("invoke")) {
            (None, Some(queue), _) => format!("queue:{queue}"),
            (None, None, Some(call)) => {
                let handler = call.split('(').next().unwrap_or_default();
                format!("invoke:{}", handler.trim())
            }
            _ => {
                let url: String = http
                    .and_then(|http| field(&http, "url"))
                    .unwrap_or_default();
                let is_allowed = (self.allow.iter()).any(|prefix| is_under_prefix(&url, prefix));
                return is_allowed
                    .then_some(())
                    .ok_or(RecordError::UrlNotAllowed { url });
            }
        };
        (self.allow.contains(&entry))
            .then_some(())
            .ok_or(RecordError::TargetNotAllowed { entry })
    }
}

/// Returns whether an entry of `allow` can match any target.
fn is_allow_entry(entry: &str) -> bool {
    match entry.split_once(':') {
        Some(("queue" | "invoke", name)) => !name.is_empty() && !name.contains(['*', ' ']),
        Some((scheme, _)) => ["http", "https"].contains(&&*scheme.to_ascii_lowercase()),
        None => false,
    }
}

/// Returns whether `url` is `prefix` or a location below it. A plain string prefix is not enough:
/// `http://a.b` is another host, so it is not under `http://a`.
fn is_under_prefix(url: &str, prefix: &str) -> bool {
    let rest = url.strip_prefix(prefix);
    rest.is_some_and(|rest| {
        let below = prefix.ends_with('/') || rest.is_empty() || rest.starts_with(['/', '?', '#']);
        // Reject anything that a server may treat as path traversal.
        let rest = rest.to_ascii_lowercase().replace("%2e", ".");
        below && !rest.contains("..") && !rest.contains('\\')
    })
}

/// Parses a message from the legacy cron platform: `{"taskId": "group.name", "taskData": …}`, or just
/// the id, with or without quotes. If the message names a node to run on, that is ignored, because
/// the schedule itself defines where it runs.
fn parse_run_request(message: &[u8]) -> Result<MappedRun, RecordError> {
    let json = read_json(message).ok();
    let fields: Option<RawFields> = json
        .as_ref()
        .and_then(|json| serde_json::from_str(json.get()).ok());
    let job = match (&fields, &json) {
        (Some(fields), _) => field(fields, "taskId"),
        (None, Some(json)) => serde_json::from_str(json.get()).ok(),
        (None, None) => std::str::from_utf8(strip_java_header(message))
            .ok()
            .map(|text| text.trim().to_owned()),
    };
    let Some(job) = job.filter(|job: &String| job.contains('.')) else {
        let excerpt = String::from_utf8_lossy(message).chars().take(60).collect();
        return Err(RecordError::NoSchedule { excerpt });
    };
    let data = fields.as_ref().and_then(|fields| fields.get("taskData"));
    let params = match data.map(|data| RawValue::get(data)) {
        None | Some("null" | "{}" | "\"\"") => None,
        Some(object) if object.starts_with('{') => Some(object.to_owned()),
        Some(other) => Some(format!(r#"{{"taskData":{other}}}"#)),
    };
    Ok(MappedRun { job, params })
}

#[cfg(test)]
mod tests;
