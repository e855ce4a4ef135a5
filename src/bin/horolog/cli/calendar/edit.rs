//! `horolog calendar add`, `import` and `remove-dates`: change part of a calendar and keep the rest.

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use http::StatusCode;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use std::path::PathBuf;

use super::holidays::{self, HolidayFormatArgs};
use super::{ABSENT_VERSION, print_warning, put};
use crate::cli::client::{ApiClient, api_path, is_rejected};
use crate::cli::input::read_bytes;
use crate::cli::output::{cell, print_data, print_line, print_note};
use crate::cli::read_back;
use horolog::api::response_types::{CalendarDto, CalendarView};
use horolog::calendar::{Calendar, DayRange, DaySet};
use horolog::model::Clock as _;
use horolog::node::SystemClock;

/// How often an edit is tried if another client changes the calendar at the same time.
const ATTEMPTS_MAX: usize = 5;
const DATE_LISTS: [&str; 2] = ["dates", "working_days"];

#[derive(Debug, Args)]
pub struct CalendarImportArgs {
    /// Calendar name.
    name: String,
    /// iCalendar, CSV or JSON files, or - for standard input. Later files override earlier ones.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    format: HolidayFormatArgs,
    /// Time zone of the calendar. Default: unchanged.
    #[arg(long)]
    zone: Option<String>,
    /// Leave out entries of the files that end before this date.
    #[arg(long, value_name = "DATE")]
    since: Option<jiff::civil::Date>,
    /// Replace the calendar's dates and working days, instead of adding to them.
    #[arg(long)]
    replace: bool,
    /// Change nothing; show what would change.
    #[arg(long)]
    dry_run: bool,
}

pub async fn import(server: &ApiClient, args: CalendarImportArgs) -> Result<()> {
    let current = read(server, &args.name, true).await?.1;
    let zone = args.zone.as_deref().or(current["zone"].as_str());
    let zone = zone.and_then(|zone| TimeZone::get(zone).ok());
    let now = Timestamp::from_millisecond(SystemClock::default().wall().0 as i64)?;
    let today = TimeZone::UTC.to_datetime(now).date();
    let mut files = Vec::new();
    for path in &args.files {
        let file = holidays::parse(&read_bytes(path)?, &args.format, zone.clone(), today);
        let mut file = file.with_context(|| path.display().to_string())?;
        for note in &file.notes {
            print_note(&format!("{}: {note}", path.display()));
        }
        let is_wanted = |days: &DayRange| days.is_yearly || Some(days.last) >= args.since;
        file.days_off.retain(is_wanted);
        file.working_days.retain(is_wanted);
        files.push(file);
    }
    let all = files
        .iter()
        .flat_map(|file| file.days_off.iter().chain(&file.working_days));
    // Holidays are published by the year. A list that ends in January only spills into that year.
    let last = DaySet::from_iter(all.copied()).last_dated();
    let complete_until = last
        .filter(|day| day.month() > 1)
        .map(|day| day.last_of_year().to_string());
    let change = |calendar: &mut Value| {
        if args.replace {
            DATE_LISTS
                .iter()
                .for_each(|list| calendar[list] = json!([]));
            calendar["valid_until"] = Value::Null;
        }
        for file in &files {
            add_days(calendar, [&file.days_off, &file.working_days])?;
        }
        calendar["valid_until"] = json!(
            complete_until
                .as_deref()
                .max(calendar["valid_until"].as_str())
        );
        if let Some(zone) = &args.zone {
            calendar["zone"] = json!(zone);
        }
        Ok(())
    };
    edit(server, &args.name, true, args.dry_run, change).await
}

/// Adds the lists of `additions` to those of the calendar, and sets its other fields.
pub async fn add(server: &ApiClient, name: &str, additions: &Value) -> Result<()> {
    ensure!(
        additions["version"].is_null(),
        "`version` applies only to `calendar update`"
    );
    let [dates, working_days] = DATE_LISTS.map(|list| days_of(additions, list));
    let dates = dates?;
    let working_days = working_days?;
    let change = |calendar: &mut Value| {
        add_days(calendar, [&dates, &working_days])?;
        let others = additions.as_object().into_iter().flatten();
        for (field, value) in others.filter(|(field, _)| !DATE_LISTS.contains(&field.as_str())) {
            match (&mut calendar[field], value) {
                (Value::Array(items), Value::Array(new)) => {
                    let new = Vec::from_iter(new.iter().filter(|item| !items.contains(item)));
                    items.extend(new.into_iter().cloned());
                }
                (old, new) => *old = new.clone(),
            }
        }
        Ok(())
    };
    edit(server, name, false, false, change).await
}

pub async fn remove_dates(server: &ApiClient, name: &str, dates: &[String]) -> Result<()> {
    let removed = days_of(&json!({ "dates": dates }), "dates")?;
    let change = |calendar: &mut Value| {
        let mut lists = DATE_LISTS.iter();
        lists.try_for_each(|list| change_days(calendar, list, &removed, &[]))
    };
    edit(server, name, false, false, change).await
}

/// Adds days off and working days. Each is removed from the other list, so that it takes effect.
fn add_days(calendar: &mut Value, [days_off, working]: [&[DayRange]; 2]) -> Result<()> {
    change_days(calendar, "dates", working, days_off)?;
    change_days(calendar, "working_days", days_off, working)
}

/// Edits a list of dates. Leaves it as it was written if it still has the same days.
fn change_days(
    calendar: &mut Value,
    list: &str,
    removed: &[DayRange],
    added: &[DayRange],
) -> Result<()> {
    let old = days_of(calendar, list)?;
    let new = DaySet::from_iter(
        without(&old, removed)
            .into_iter()
            .chain(added.iter().copied()),
    );
    if new != DaySet::from_iter(old) {
        calendar[list] = new.ranges().iter().map(DayRange::to_string).collect();
    }
    Ok(())
}

fn without(days: &[DayRange], removed: &[DayRange]) -> Vec<DayRange> {
    removed.iter().fold(days.to_vec(), |rest, cut| {
        rest.into_iter()
            .flat_map(|days| days.without(*cut))
            .collect()
    })
}

fn days_of(calendar: &Value, list: &str) -> Result<Vec<DayRange>> {
    let texts: Option<Vec<String>> =
        serde_json::from_value(calendar[list].clone()).with_context(|| format!("`{list}`"))?;
    let parse = |text: &String| {
        let invalid = |allowed| anyhow!("{list}: found {text:?}; expected {allowed}");
        text.parse().map_err(invalid)
    };
    texts.iter().flatten().map(parse).collect()
}

/// Returns the version and contents of a calendar.
async fn read(server: &ApiClient, name: &str, may_be_absent: bool) -> Result<(u32, Value)> {
    let response = match server.get(api_path(["calendars", name])).await {
        Err(error) if may_be_absent && is_rejected(&error, StatusCode::NOT_FOUND) => {
            return Ok((ABSENT_VERSION, json!({})));
        }
        response => response?,
    };
    let contents = read_back::calendar(&response.text)?.to_string();
    let version = response.parse::<CalendarView>()?.version.version;
    Ok((version, serde_json::from_str(&contents)?))
}

/// Applies `change` by compare-and-swap, and prints the difference.
async fn edit(
    server: &ApiClient,
    name: &str,
    may_create: bool,
    dry_run: bool,
    change: impl Fn(&mut Value) -> Result<()>,
) -> Result<()> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        let (version, old) = read(server, name, may_create).await?;
        let mut new = old.clone();
        change(&mut new)?;
        if dry_run {
            let (spec, extras) = serde_json::from_value::<CalendarDto>(new.clone())?.into_parts();
            Calendar::with_extras(&spec, &extras)?;
            if server.as_json {
                print_data(&new.to_string())
            } else {
                print_difference(&old, &new)
            }
            print_note("nothing was changed; leave out --dry-run to apply");
            return Ok(());
        }
        let response = match put(server, name, new.clone(), Some(version)).await {
            Err(error)
                if is_rejected(&error, StatusCode::PRECONDITION_FAILED)
                    && attempt < ATTEMPTS_MAX =>
            {
                continue;
            }
            response => response?,
        };
        return response.print(|view: &CalendarView| {
            print_difference(&old, &new);
            print_line(&match view.version.version {
                same if same == version => format!("calendar {name} is unchanged"),
                next => format!("calendar {name} is now at version {next}"),
            });
            print_warning(view);
        });
    }
}

fn print_difference(old: &Value, new: &Value) {
    let items = |value: &Value| match value {
        Value::Array(items) => items.clone(),
        Value::Null => Vec::new(),
        other => vec![other.clone()],
    };
    for field in new.as_object().into_iter().flat_map(|fields| fields.keys()) {
        for (sign, from, other) in [('-', old, new), ('+', new, old)] {
            let only: Vec<String> = match (days_of(from, field), days_of(other, field)) {
                (Ok(days), Ok(others)) => without(&days, &others)
                    .iter()
                    .map(DayRange::to_string)
                    .collect(),
                _ => {
                    let all = items(&from[field]);
                    let others = items(&other[field]);
                    all.iter()
                        .filter(|item| !others.contains(item))
                        .map(cell)
                        .collect()
                }
            };
            for item in only {
                print_line(&format!("{sign} {field} {item}"));
            }
        }
    }
}
