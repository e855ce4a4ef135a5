//! `horolog calendar`: manages holidays and freeze periods shared by schedules.

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use http::Method;
use serde_json::{Map, Value, json};
use std::path::PathBuf;

use super::UsageError;
use super::client::{ApiClient, RemoteCommand, api_path};
use super::input::read_input;
use super::output::{escape_inline, field_text, print_line, print_rows, print_table};
use crate::model::Time;

#[derive(Debug, Subcommand)]
pub enum CalendarCommand {
    /// Lists the calendars.
    List,
    /// Shows a calendar and the schedules that use it.
    #[command(alias = "show")]
    Get {
        /// Calendar name.
        name: String,
    },
    /// Creates a calendar, or replaces its contents.
    ///
    /// Schedules that use the calendar do not run on its days and hours. To attach it, run `horolog
    /// schedule update ID --except NAME`.
    #[command(alias = "put")]
    Create {
        /// Calendar name.
        name: String,
        #[command(flatten)]
        days: CalendarArgs,
        /// Replace the calendar only if this is its current version.
        #[arg(long, value_name = "N")]
        if_version: Option<u32>,
    },
    /// Deletes a calendar that no schedule uses.
    #[command(alias = "remove")]
    Delete {
        /// Calendar name.
        name: String,
    },
    /// Lists the versions of a calendar, with author and time.
    History {
        /// Calendar name.
        name: String,
    },
    /// Restores an earlier version of a calendar, as a new version.
    Revert {
        /// Calendar name.
        name: String,
        /// Version to restore.
        #[arg(value_name = "VERSION")]
        version: u32,
    },
}

/// The contents of a calendar, from a JSON file or from flags.
#[derive(Debug, Args)]
pub struct CalendarArgs {
    /// JSON file with the calendar, or - for standard input. Other flags override its fields.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Time zone of the days and hours. Default: the zone of each schedule.
    #[arg(long)]
    zone: Option<String>,
    /// Excluded dates, comma-separated: 2027-05-06, or 12-25 for every year.
    #[arg(long, value_name = "DATE", value_delimiter = ',')]
    date: Vec<String>,
    /// Excluded weekdays, comma-separated, such as SUN.
    #[arg(long, value_name = "DAY", value_delimiter = ',')]
    weekday: Vec<String>,
    /// Excluded hours of every day, comma-separated, such as 22:00-06:00.
    #[arg(long, value_name = "FROM-TO", value_delimiter = ',')]
    hours: Vec<String>,
    /// Freeze period, such as 2027-06-01T12:00:00Z/2027-06-03T06:00:00Z. Can be repeated.
    #[arg(long, value_name = "FROM/TO", value_parser = parse_freeze)]
    freeze: Vec<(Time, Time)>,
    /// Description of the calendar.
    #[arg(long)]
    note: Option<String>,
}

fn parse_freeze(text: &str) -> Result<(Time, Time), String> {
    let parts = text.split_once('/');
    let (from, to) = parts.ok_or("expected two times separated by /")?;
    Ok((Time::parse(from)?, Time::parse(to)?))
}

impl CalendarArgs {
    fn merge_into(self, mut body: Map<String, Value>) -> Value {
        let freezes = self.freeze.iter();
        let freezes: Vec<Value> = freezes
            .map(|(from, to)| json!({ "from": from, "to": to }))
            .collect();
        let lists = [
            ("dates", json!(self.date)),
            ("weekdays", json!(self.weekday)),
            ("hours", json!(self.hours)),
            ("freezes", json!(freezes)),
        ];
        let lists = lists.into_iter().filter(|(_, list)| *list != json!([]));
        let texts = [("zone", self.zone), ("note", self.note)].into_iter();
        let texts = texts.filter_map(|(name, text)| Some((name, json!(text?))));
        body.extend(
            lists
                .chain(texts)
                .map(|(name, value)| (name.to_owned(), value)),
        );
        Value::Object(body)
    }
}

/// Runs a `calendar` subcommand.
pub async fn run(args: RemoteCommand<CalendarCommand>) -> Result<()> {
    let server = ApiClient::new(&args.remote)?;
    let calendar_path = |name: &str| api_path(["calendars", name]);
    let part = |name: &str, part: &str| api_path(["calendars", name, part]);
    let request = match args.verb {
        CalendarCommand::List => {
            let columns = [
                "name",
                "version",
                "note",
                "weekdays",
                "dates",
                "hours",
                "freezes",
                "schedules",
            ];
            let response = server.get("/v1/calendars").await?;
            response.print(|response| {
                let all = response["calendars"].as_array().into_iter().flatten();
                let row = |calendar| {
                    columns
                        .iter()
                        .map(|name| format_field(calendar, name))
                        .collect()
                };
                print_table(&columns, all.map(row));
            });
            return Ok(());
        }
        CalendarCommand::Get { name } => server.get(calendar_path(&name)),
        CalendarCommand::Create {
            name,
            days,
            if_version,
        } => {
            let file = days.file.as_deref().map(read_input).transpose()?;
            let body = match &file {
                Some(file) => {
                    serde_json::from_slice(file).context("the file is not a JSON object")?
                }
                None => Map::new(),
            };
            let mut body = days.merge_into(body);
            if body == json!({}) {
                let message =
                    "the calendar is empty: pass --date, --weekday, --hours, --freeze or --file";
                return Err(UsageError(message.to_owned()).into());
            }
            if let Some(version) = if_version {
                body["version"] = json!(version);
            }
            server
                .request(Method::PUT, calendar_path(&name))
                .json(&body)
        }
        CalendarCommand::Delete { name } => server.request(Method::DELETE, calendar_path(&name)),
        CalendarCommand::Revert { name, version } => {
            let version = json!({ "version": version });
            server.post(part(&name, "revert")).json(&version)
        }
        CalendarCommand::History { name } => {
            let columns = ["version", "at", "by", "why", "note"];
            let response = server.get(part(&name, "history")).await?;
            response.print(|response| print_rows(&response["versions"], &columns));
            return Ok(());
        }
    };
    request.await?.print(print_calendar);
    Ok(())
}

/// Formats a field as text. List items are separated by spaces.
fn format_field(calendar: &Value, field: &str) -> String {
    let part = |part: &Value| match part.as_str() {
        Some(text) => escape_inline(text),
        None => format!("{}/{}", field_text(part, "from"), field_text(part, "to")),
    };
    match calendar[field].as_array() {
        Some(parts) => parts.iter().map(part).collect::<Vec<_>>().join(" "),
        None => field_text(calendar, field),
    }
}

/// Prints a calendar, one field per line.
fn print_calendar(calendar: &Value) {
    for field in [
        "name",
        "version",
        "note",
        "zone",
        "dates",
        "weekdays",
        "hours",
        "freezes",
        "schedules",
        "at",
        "by",
    ] {
        let value = format_field(calendar, field);
        if !value.is_empty() {
            print_line(&format!("{field:<10} {value}"));
        }
    }
}
