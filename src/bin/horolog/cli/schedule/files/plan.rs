//! Works out what `apply` has to do for one schedule of a file, without changing anything.

use anyhow::{Context as _, Result, bail, ensure};
use http::{Method, StatusCode};
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

use super::export::id_of;
use crate::cli::client::{ApiClient, ApiResponse, api_path, is_rejected};
use crate::cli::json_file::{child, fields};
use crate::cli::read_back::{self, check_masked_headers, secret_headers};
use horolog::api::NO_FUTURE_OCCURRENCES;
use horolog::api::response_types::{FieldChange, ScheduleDryRun, ScheduleView};
use horolog::model::{Clock as _, schedule_id};
use horolog::node::SystemClock;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PlannedAction {
    Create,
    Update,
    Delete,
    Keep,
    /// The schedule does not exist, and all its occurrences are in the past.
    Skip,
}

#[derive(Serialize)]
pub struct PlannedChange {
    pub id: String,
    pub action: PlannedAction,
    /// The fields that differ, as `[old, new]`. The server masks secrets in them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub changed: BTreeMap<String, FieldChange>,
    /// Whether the schedule is to be paused or resumed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// The definition to send, if it differs.
    #[serde(skip)]
    pub body: Option<String>,
    /// The version that the change was planned against.
    #[serde(skip)]
    pub version: u32,
    /// The server's warnings and notes about the new definition.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

impl PlannedChange {
    pub fn new(id: &str, action: PlannedAction, version: u32) -> PlannedChange {
        PlannedChange {
            id: id.to_owned(),
            action,
            changed: BTreeMap::new(),
            paused: None,
            body: None,
            version,
            warnings: Vec::new(),
        }
    }
}

pub async fn plan(server: &ApiClient, text: &str) -> Result<PlannedChange> {
    ensure!(
        text.starts_with('{'),
        "expected a schedule, as a JSON object"
    );
    let id = id_of(text).context("`id` is required, in the form group.name")?;
    let id = schedule_id(&id).context("`id`")?;
    let current = match server.get(api_path(["schedules", &id])).await {
        Err(error) if is_rejected(&error, StatusCode::NOT_FOUND) => None,
        response => Some(response?),
    };
    let view = current
        .as_ref()
        .map(|response| response.parse::<ScheduleView>());
    match current.zip(view.transpose()?) {
        Some((current, view)) if view.deleted.is_none() => {
            plan_update(server, text, &current.text, &view).await
        }
        _ => plan_create(server, &id, text).await,
    }
}

async fn plan_create(server: &ApiClient, id: &str, text: &str) -> Result<PlannedChange> {
    let body = read_back::schedule(text)?.to_string();
    let request = server.post("/v1/schedules").query("dry_run", Some(true));
    let warnings = match request.raw_json(body.clone()).await {
        // A file stays valid after one of its schedules has finished and been deleted.
        Err(error) if error.to_string().ends_with(NO_FUTURE_OCCURRENCES) => {
            return Ok(PlannedChange::new(id, PlannedAction::Skip, 0));
        }
        // The server checks the count limits last. Whether the file fits depends on all its changes.
        Err(error) if is_at_count_limit(&error) => Vec::new(),
        response => warnings_in(&response?),
    };
    check_masked_headers(&body, None)?;
    Ok(PlannedChange {
        body: Some(body),
        warnings,
        ..PlannedChange::new(id, PlannedAction::Create, 0)
    })
}

/// Returns the `warnings` of a response, and its `notes`, which `apply` shows nowhere else.
pub fn warnings_in(response: &ApiResponse) -> Vec<String> {
    let notes = child(&response.text, "notes").unwrap_or_default();
    [
        response.warnings(),
        serde_json::from_str(notes).unwrap_or_default(),
    ]
    .concat()
}

fn is_at_count_limit(error: &anyhow::Error) -> bool {
    is_rejected(error, StatusCode::CONFLICT) && error.to_string().contains("Schedule limit reached")
}

async fn plan_update(
    server: &ApiClient,
    text: &str,
    stored: &str,
    view: &ScheduleView,
) -> Result<PlannedChange> {
    let id = &view.definition.id;
    let version = view.definition.version;
    let mut change = PlannedChange::new(id, PlannedAction::Keep, version);
    let mut wanted = read_back::schedule(text)?;
    let paused = serde_json::from_str::<Option<bool>>(wanted.get("paused").unwrap_or("null"));
    let paused = paused.ok().context("`paused` must be true or false")?;
    change.paused = paused.filter(|paused| *paused != view.paused.is_some());
    // `catch_up_from` has done its work once the schedule exists.
    wanted.remove("catch_up_from");
    wanted.remove("paused");
    let body = wanted.to_string();

    let mut current = read_back::schedule(stored)?;
    current.remove("paused");
    if !has_same_fields(&body, &current.to_string()) {
        check_masked_headers(&body, Some(stored))?;
        let now = Some(SystemClock::default().wall());
        let request = server.request(Method::PUT, api_path(["schedules", id]));
        let request = request
            .query("dry_run", Some(true))
            .query("from", now)
            .query("to", now);
        let response = request.raw_json(body.clone()).await?;
        let dry_run: ScheduleDryRun = response.parse()?;
        let Some(differs) = dry_run.differs else {
            bail!("the server is too old to compare definitions; upgrade it");
        };
        // Spelling out a default alters the stored form but no field. A new secret does the same.
        let has_secret = secret_headers(&body).iter().any(|header| !header.is_masked);
        if differs && (has_secret || !dry_run.changed.values().all(is_reformatted)) {
            if let Some(expected) = wanted.get("version").filter(|text| *text != "null") {
                let is_current = expected == version.to_string();
                ensure!(
                    is_current,
                    "`version` is {expected}, but the schedule is at version {version}"
                );
            }
            change.warnings = warnings_in(&response);
            change.changed = dry_run.changed;
            change.body = Some(body);
        }
    }
    if change.body.is_some() || change.paused.is_some() {
        change.action = PlannedAction::Update;
    }
    Ok(change)
}

/// Returns whether two values differ only in layout, as after a formatter has run over the file.
pub fn is_reformatted([old, new]: &FieldChange) -> bool {
    old.as_deref().map(compact) == new.as_deref().map(compact)
}

/// Removes the whitespace between the tokens of a JSON value.
pub fn compact(value: &RawValue) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut text = value.get().to_owned();
    text.retain(|c| {
        is_in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_in_string || !c.is_ascii_whitespace()
    });
    text
}

fn has_same_fields(one: &str, other: &str) -> bool {
    let texts = |object| {
        fields(object)
            .into_iter()
            .map(|(name, value)| (name, value.get()))
    };
    one.len() == other.len() && texts(one).eq(texts(other))
}
