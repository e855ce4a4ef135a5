//! Turns what `--json` prints into a request body, by removing the fields that only report status.
//!
//! Those fields are taken from the OpenAPI schemas. All others pass through verbatim, so the server
//! rejects a misspelt field and accepts one that this binary does not know.

use anyhow::{Result, anyhow, bail};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::LazyLock;
use utoipa::PartialSchema;

use super::json_file::{child, fields};
use horolog::api::response_types::{
    CalendarVersionView, CalendarView, ListedSchedule, ScheduleView, TaskView,
};
use horolog::api::{RawObject, Submission, same_origin};
use horolog::model::{MASK, is_secret};

/// Returns the definition of a schedule. Of its status, only `"paused": true` remains.
pub fn schedule(text: &str) -> Result<RawObject<'_>> {
    static STATUS: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        let mut names = &own_fields::<ScheduleView>() | &own_fields::<ListedSchedule>();
        names.extend(["version", "warnings"].map(str::to_owned));
        names
    });
    let mut definition = without_status(text, "changed_at", &STATUS)?;
    if child(text, "paused").is_some_and(|pause| child(pause, "since").is_some()) {
        definition.put("paused", "true".to_owned());
    }
    Ok(definition)
}

pub fn calendar(text: &str) -> Result<RawObject<'_>> {
    let status = &own_fields::<CalendarView>() | &own_fields::<CalendarVersionView>();
    without_status(text, "why", &status)
}

/// Returns the submission for a task that was printed, or `None` if `text` is anything else.
pub fn task(text: &str) -> Result<Option<String>> {
    if child(text, "created_at").is_none() {
        return Ok(None);
    }
    let status = &own_fields::<TaskView>() - &own_fields::<Submission>();
    let mut task = without_status(text, "created_at", &status)?;
    if let Some(members) = child(text, "group").and_then(|group| child(group, "tasks")) {
        task.put("waits_for", members.to_owned());
    }
    Ok(Some(task.to_string()))
}

/// Removes `status` and nulls from a response, which is recognised by the field `marker`.
fn without_status<'a>(
    text: &'a str,
    marker: &str,
    status: &BTreeSet<String>,
) -> Result<RawObject<'a>> {
    let mut object = RawObject::read(text).map_err(|problem| anyhow!(problem.detail))?;
    if object.get(marker).is_none() {
        return Ok(object);
    }
    status.iter().for_each(|name| object.remove(name));
    Ok(object.without_nulls())
}

/// Returns the names of a type's fields, without those of the types that it flattens.
fn own_fields<T: PartialSchema>() -> BTreeSet<String> {
    let schema = json!(T::schema());
    let parts = schema["allOf"].as_array().into_iter().flatten();
    let objects = parts.chain([&schema]).map(|part| &part["properties"]);
    let names = objects
        .filter_map(Value::as_object)
        .flat_map(|all| all.keys());
    names.cloned().collect()
}

/// A header with a credential, in a task, a schedule or one of their follow-up tasks.
pub struct SecretHeader {
    /// Such as `on_failure.target`.
    target: String,
    url: String,
    name: String,
    pub is_masked: bool,
}

pub fn secret_headers(definition: &str) -> Vec<SecretHeader> {
    let mut found = Vec::new();
    let mut pending = vec![(String::new(), definition)];
    while let Some((prefix, task)) = pending.pop() {
        let target = child(task, "target").unwrap_or_default();
        let http = child(target, "http")
            .filter(|http| *http != "null")
            .unwrap_or(target);
        let text = |json: &str| serde_json::from_str::<String>(json).unwrap_or_default();
        let headers = fields(child(http, "headers").unwrap_or_default()).into_iter();
        found.extend(
            headers
                .filter(|(name, _)| is_secret(name))
                .map(|(name, value)| SecretHeader {
                    target: format!("{prefix}target"),
                    url: text(child(http, "url").unwrap_or_default()),
                    name,
                    is_masked: text(value.get()) == MASK,
                }),
        );
        for name in ["on_success", "on_failure"] {
            pending.extend(child(task, name).map(|next| (format!("{prefix}{name}."), next)));
        }
    }
    found
}

/// Fails if `definition` has a masked header whose value the server cannot take from `stored`. The
/// server would send the mask as the credential, or drop the header.
pub fn check_masked_headers(definition: &str, stored: Option<&str>) -> Result<()> {
    let stored = stored.map(secret_headers).unwrap_or_default();
    for header in secret_headers(definition).iter().filter(|h| h.is_masked) {
        let is_same = |old: &&SecretHeader| old.target == header.target && old.name == header.name;
        let reason = match stored.iter().find(is_same) {
            Some(old) if same_origin(&old.url, &header.url) => continue,
            Some(_) => "its stored value is not sent to another scheme, host or port",
            None => "it has no stored value",
        };
        let SecretHeader { target, name, .. } = header;
        bail!("`{target}`: header {name} is masked as {MASK}, and {reason}; supply the real value");
    }
    Ok(())
}
