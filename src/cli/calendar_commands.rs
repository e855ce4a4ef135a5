//! `horolog calendar`: manages holidays and freeze periods shared by schedules.

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use http::{Method, StatusCode};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::path::PathBuf;

use super::UsageError;
use super::api_client::{
    ApiClient, ApiRequest, ApiResponse, RemoteCommand, RequestRejected, api_path,
};
use super::flag_and_file_input::read_input;
use super::terminal_output::{cell, print_fields, print_rows};
use crate::api::response_types::{
    CalendarDto, CalendarList, CalendarVersions, CalendarView, FreezeDto,
};
use crate::model::Time;

/// The version that the server reports for a calendar that does not exist.
const ABSENT_VERSION: u32 = 0;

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
    /// Creates a calendar. Fails if it already exists with different contents.
    ///
    /// Schedules that use the calendar do not run on its days and hours. To attach it, run `horolog
    /// schedule update ID --except NAME`.
    Create {
        /// Calendar name.
        name: String,
        #[command(flatten)]
        days: CalendarArgs,
    },
    /// Replaces the whole contents of an existing calendar, which creates a new version.
    Update(ReplaceArgs),
    /// Creates a calendar, or replaces its contents.
    #[command(hide = true)]
    Put(ReplaceArgs),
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

#[derive(Debug, Args)]
pub struct ReplaceArgs {
    /// Calendar name.
    name: String,
    #[command(flatten)]
    days: CalendarArgs,
    /// Replace the calendar only if this is its current version.
    #[arg(long, value_name = "N")]
    if_version: Option<u32>,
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
    fn into_body(self) -> Result<Value> {
        let base = match self.file.as_deref().map(read_input).transpose()? {
            Some(file) => serde_json::from_slice(&file).context("the file is not a JSON object")?,
            None => Map::new(),
        };
        let body = self.merge_into(base);
        if body == json!({}) {
            let message =
                "the calendar is empty: pass --date, --weekday, --hours, --freeze or --file";
            return Err(UsageError(message.to_owned()).into());
        }
        Ok(body)
    }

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
        CalendarCommand::List => return server.get("/v1/calendars").await?.print(print_calendars),
        CalendarCommand::Get { name } => server.get(calendar_path(&name)),
        CalendarCommand::Create { name, days } => {
            let response = create(&server, &name, days.into_body()?).await?;
            return response.print(print_calendar);
        }
        CalendarCommand::Update(args) => {
            let body = args.days.into_body()?;
            let current: CalendarView = server.get(calendar_path(&args.name)).await?.parse()?;
            // Without an expected version, a calendar deleted in the meantime would be recreated.
            let current = body["version"].is_null().then_some(current.version.version);
            put(&server, &args.name, body, args.if_version.or(current))
        }
        CalendarCommand::Put(args) => {
            put(&server, &args.name, args.days.into_body()?, args.if_version)
        }
        CalendarCommand::Delete { name } => server.request(Method::DELETE, calendar_path(&name)),
        CalendarCommand::Revert { name, version } => {
            let version = json!({ "version": version });
            server.post(part(&name, "revert")).json(&version)
        }
        CalendarCommand::History { name } => {
            let response = server.get(part(&name, "history")).await?;
            return response.print(print_versions);
        }
    };
    request.await?.print(print_calendar)
}

fn put<'a>(
    server: &'a ApiClient,
    name: &str,
    mut body: Value,
    if_version: Option<u32>,
) -> ApiRequest<'a> {
    if let Some(version) = if_version {
        body["version"] = json!(version);
    }
    server
        .request(Method::PUT, api_path(["calendars", name]))
        .json(&body)
}

/// Creates a calendar atomically. Idempotent: an existing calendar with the same contents is
/// returned as it is.
async fn create(server: &ApiClient, name: &str, body: Value) -> Result<ApiResponse> {
    let already_exists = |error: &anyhow::Error| {
        let rejected = error.downcast_ref::<RequestRejected>();
        rejected.is_some_and(|rejected| rejected.status == StatusCode::PRECONDITION_FAILED)
    };
    match put(server, name, body.clone(), Some(ABSENT_VERSION)).await {
        Err(error) if already_exists(&error) => {}
        result => return result,
    }
    let wanted: CalendarDto = serde_json::from_value(body)?;
    let response = server.get(api_path(["calendars", name])).await?;
    let existing = response.parse::<CalendarView>()?.version.calendar;
    ensure!(
        json!(existing) == json!(wanted),
        "calendar {name} already exists with different contents; use `horolog calendar update` to \
         replace it"
    );
    Ok(response)
}

/// Formats a list with its items separated by spaces.
fn format_list(items: &[impl Serialize]) -> String {
    items.iter().map(cell).collect::<Vec<_>>().join(" ")
}

fn format_freezes(freezes: &[FreezeDto]) -> String {
    let format = |freeze: &FreezeDto| format!("{}/{}", freeze.from, freeze.to);
    freezes.iter().map(format).collect::<Vec<_>>().join(" ")
}

fn print_calendars(list: &CalendarList) {
    print_rows(
        &list.calendars,
        &[
            ("name", |row| cell(&row.name)),
            ("version", |row| cell(&row.version.version)),
            ("note", |row| cell(&row.version.calendar.note)),
            ("weekdays", |row| {
                format_list(&row.version.calendar.weekdays)
            }),
            ("dates", |row| format_list(&row.version.calendar.dates)),
            ("hours", |row| format_list(&row.version.calendar.hours)),
            ("freezes", |row| {
                format_freezes(&row.version.calendar.freezes)
            }),
            ("schedules", |row| format_list(&row.schedules)),
        ],
    );
}

fn print_versions(list: &CalendarVersions) {
    print_rows(
        &list.versions,
        &[
            ("version", |version| cell(&version.version)),
            ("at", |version| cell(&version.at)),
            ("by", |version| cell(&version.by)),
            ("why", |version| cell(&version.why)),
            ("note", |version| cell(&version.calendar.note)),
        ],
    );
}

/// Prints a calendar, one field per line.
fn print_calendar(view: &CalendarView) {
    let (version, calendar) = (&view.version, &view.version.calendar);
    let fields = [
        ("name", cell(&view.name)),
        ("version", cell(&version.version)),
        ("note", cell(&calendar.note)),
        ("zone", cell(&calendar.zone)),
        ("dates", format_list(&calendar.dates)),
        ("weekdays", format_list(&calendar.weekdays)),
        ("hours", format_list(&calendar.hours)),
        ("freezes", format_freezes(&calendar.freezes)),
        ("schedules", format_list(&view.schedules)),
        ("at", cell(&version.at)),
        ("by", cell(&version.by)),
    ];
    print_fields(10, &fields);
}
