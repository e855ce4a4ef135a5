//! `horolog calendar add` and `remove-dates`, and how these and `import` change part of a calendar
//! and keep the rest.

use anyhow::{Context as _, Result, anyhow, ensure};
use http::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::{ABSENT_VERSION, print_warning, put};
use crate::cli::client::{ApiClient, api_path, is_rejected};
use crate::cli::output::{print_data, print_line, print_note};
use crate::cli::read_back;
use horolog::api::Kind;
use horolog::api::response_types::{CalendarDto, CalendarView};
use horolog::calendar::{DayNames, DayRange, DaySet};

/// How often an edit is tried if another client changes the calendar at the same time.
const ATTEMPTS_MAX: usize = 5;
const DAY_FIELDS: [&str; 3] = ["dates", "working_days", "names"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Edit,
    /// Creates the calendar if necessary, and does without names if the cluster cannot store them.
    Import {
        dry_run: bool,
    },
}

/// A calendar that is being edited.
#[derive(Clone)]
pub struct Draft {
    pub calendar: CalendarDto,
    /// The calendar as the server sent it, with any fields that this binary does not know.
    json: Value,
    /// What to tell the user once the edit has succeeded.
    pub note: Option<String>,
}

impl Draft {
    /// Returns `json` with the fields in which `calendar` differs from `old`.
    fn body(&self, old: &CalendarDto) -> Value {
        let old = json!(old);
        let new = json!(self.calendar);
        let mut body = self.json.as_object().cloned().unwrap_or_default();
        let fields = [&old, &new]
            .into_iter()
            .filter_map(Value::as_object)
            .flatten();
        for (field, _) in fields.filter(|(field, _)| old[field] != new[field]) {
            match new.get(field) {
                Some(value) => body.insert(field.clone(), value.clone()),
                None => body.remove(field),
            };
        }
        Value::Object(body)
    }
}

/// Adds the lists of `additions` to those of the calendar, and sets its other fields.
pub async fn add(server: &ApiClient, name: &str, additions: &Value) -> Result<()> {
    ensure!(
        additions["version"].is_null(),
        "`version` applies only to `calendar update`"
    );
    let dates = days_of(additions, "dates")?;
    let working_days = days_of(additions, "working_days")?;
    let names = names_of(additions)?;
    let change = |draft: &mut Draft| {
        draft.calendar.add_days(&dates, &working_days);
        draft.calendar.add_names(names.clone());
        let others = additions.as_object().into_iter().flatten();
        for (field, value) in others.filter(|(field, _)| !DAY_FIELDS.contains(&field.as_str())) {
            match (&mut draft.json[field], value) {
                (Value::Array(items), Value::Array(new)) => {
                    let new = Vec::from_iter(new.iter().filter(|item| !items.contains(item)));
                    items.extend(new.into_iter().cloned());
                }
                (old, new) => *old = new.clone(),
            }
        }
    };
    edit(server, name, Mode::Edit, change).await
}

pub async fn remove_dates(server: &ApiClient, name: &str, dates: &[String]) -> Result<()> {
    let removed = days_of(&json!({ "dates": dates }), "dates")?;
    edit(server, name, Mode::Edit, |draft| {
        draft.calendar.remove_days(&removed)
    })
    .await
}

/// Gives a replacement without `names` those of `current`, for the days that it still has.
pub fn keep_names(body: &mut Value, current: &CalendarDto) {
    // The server explains what is wrong with an invalid calendar.
    let Ok(mut calendar) = serde_json::from_value::<CalendarDto>(body.clone()) else {
        return;
    };
    calendar.inherit_names(current);
    if body.get("names").is_some() || calendar.names.is_empty() {
        return;
    }
    if calendar.fits() {
        body["names"] = json!(calendar.names);
    } else {
        print_note("the names of the days are left out, because the calendar has no room for them");
    }
}

fn parse_days(field: &str, text: &str) -> Result<DayRange> {
    (text.parse()).map_err(|allowed| anyhow!("{field}: found {text:?}; expected {allowed}"))
}

fn days_of(calendar: &Value, list: &str) -> Result<DaySet> {
    let texts: Option<Vec<String>> =
        serde_json::from_value(calendar[list].clone()).with_context(|| format!("`{list}`"))?;
    texts
        .iter()
        .flatten()
        .map(|text| parse_days(list, text))
        .collect()
}

fn names_of(calendar: &Value) -> Result<BTreeMap<DayRange, String>> {
    let names: Option<DayNames> =
        serde_json::from_value(calendar["names"].clone()).context("`names`")?;
    let names = names.into_iter().flatten();
    names
        .map(|(days, name)| Ok((parse_days("names", &days)?, name)))
        .collect()
}

/// Returns the version and contents of a calendar.
pub async fn read(server: &ApiClient, name: &str, may_be_absent: bool) -> Result<(u32, Draft)> {
    let draft = |calendar, json| Draft {
        calendar,
        json,
        note: None,
    };
    let response = match server.get(api_path(["calendars", name])).await {
        Err(error) if may_be_absent && is_rejected(&error, StatusCode::NOT_FOUND) => {
            return Ok((ABSENT_VERSION, draft(CalendarDto::default(), json!({}))));
        }
        response => response?,
    };
    let json = serde_json::from_str(&read_back::calendar(&response.text)?.to_string())?;
    let current = response.parse::<CalendarView>()?.version;
    Ok((current.version, draft(current.calendar, json)))
}

/// Applies `change` by compare-and-swap, and prints the difference.
pub async fn edit(
    server: &ApiClient,
    name: &str,
    mode: Mode,
    change: impl Fn(&mut Draft),
) -> Result<()> {
    let is_import = mode != Mode::Edit;
    let mut attempt = 0;
    loop {
        attempt += 1;
        let (version, mut draft) = read(server, name, is_import).await?;
        let old = draft.calendar.clone();
        change(&mut draft);
        if mode == (Mode::Import { dry_run: true }) {
            draft.calendar.validate()?;
            if server.as_json {
                print_data(&draft.body(&old).to_string())
            } else {
                print_changes(&old, &draft.calendar, mode)
            }
            draft.note.iter().for_each(|note| print_note(note));
            print_note("nothing was changed; leave out --dry-run to apply");
            return Ok(());
        }
        let mut result = put(server, name, draft.body(&old), Some(version)).await;
        let adds_names = is_import && old.names.is_empty() && !draft.calendar.names.is_empty();
        if adds_names && result.as_ref().is_err_and(is_too_old_for_names) {
            draft.calendar.names.clear();
            let note =
                "the names of the days were left out; import again once every node is upgraded";
            draft.note = Some(note.to_owned());
            result = put(server, name, draft.body(&old), Some(version)).await;
        }
        let response = match result {
            Err(error)
                if is_rejected(&error, StatusCode::PRECONDITION_FAILED)
                    && attempt < ATTEMPTS_MAX =>
            {
                continue;
            }
            response => response?,
        };
        response.print(|view: &CalendarView| {
            print_changes(&old, &view.version.calendar, mode);
            print_line(&match view.version.version {
                same if same == version => format!("calendar {name} is unchanged"),
                next => format!("calendar {name} is now at version {next}"),
            });
            print_warning(view);
        })?;
        draft.note.iter().for_each(|note| print_note(note));
        return Ok(());
    }
}

/// Returns whether the node does not know the field `names`, or its cluster does not allow it yet.
fn is_too_old_for_names(error: &anyhow::Error) -> bool {
    let (_, _, title) = Kind::Level.parts();
    let message = format!("{error:#}");
    message.contains("unknown field `names`") || message.contains(title)
}

fn print_changes(old: &CalendarDto, new: &CalendarDto, mode: Mode) {
    // An import has listed its titles already.
    let changes = new.changes_from(old).into_iter();
    for change in changes.filter(|change| mode == Mode::Edit || change.field != "names") {
        print_line(&change.to_string());
    }
}
