//! `horolog calendar`: manages holidays and freeze periods shared by schedules.

mod edit;
mod import;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use http::{Method, StatusCode};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::path::PathBuf;

use super::client::{ApiClient, ApiRequest, ApiResponse, RemoteCommand, api_path, is_rejected};
use super::json_file::{JsonFile, with_line};
use super::output::{cell, print_fields, print_line, print_note, print_rows};
use super::{UsageError, read_back};
use horolog::api::response_types::{
    CalendarDto, CalendarList, CalendarVersions, CalendarView, FreezeDto,
};
use horolog::model::Time;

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
    ///
    /// Days that stay in the calendar keep their names, unless --file has `names`.
    Update(ReplaceArgs),
    /// Adds dates, weekdays, hours or freezes to a calendar, and keeps what it has.
    Add {
        /// Calendar name.
        name: String,
        #[command(flatten)]
        days: CalendarArgs,
    },
    /// Adds the holidays and make-up working days of .ics, CSV or JSON files to a calendar.
    ///
    /// Creates the calendar if it does not exist. Prints the titles that it imports and those that
    /// it leaves out, and refuses a file that it could read in two ways.
    Import(import::CalendarImportArgs),
    /// Removes days from a calendar's excluded dates and working days.
    RemoveDates {
        /// Calendar name.
        name: String,
        /// Dates or ranges, such as 2020-01-01..2025-12-31.
        #[arg(value_name = "DATE", value_delimiter = ',', required = true)]
        dates: Vec<String>,
    },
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
    /// Excluded dates, comma-separated: 2027-05-06, 2027-10-01..2027-10-07, or 12-25 for every year.
    #[arg(long, value_name = "DATE", value_delimiter = ',')]
    date: Vec<String>,
    /// Excluded weekdays, comma-separated, such as SUN.
    #[arg(long, value_name = "DAY", value_delimiter = ',')]
    weekday: Vec<String>,
    /// Make-up working days, comma-separated, on which excluded weekdays do not apply.
    #[arg(long, value_name = "DATE", value_delimiter = ',')]
    working_day: Vec<String>,
    /// Date up to which the calendar is complete. Defers the warning that it runs out.
    #[arg(long, value_name = "DATE")]
    valid_until: Option<String>,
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

fn parse_freeze(text: &str) -> Result<(Time, Time)> {
    let parts = text.split_once('/');
    let (from, to) = parts.context("expected two times separated by /")?;
    Ok((Time::from_text(from)?, Time::from_text(to)?))
}

impl CalendarArgs {
    /// Passes the calendar to `send`, and adds the line of `--file` to a rejection.
    async fn send<T>(&self, send: impl AsyncFnOnce(Value) -> Result<T>) -> Result<T> {
        let file = self
            .file
            .as_deref()
            .map(JsonFile::read_object)
            .transpose()?;
        let base = match &file {
            Some(file) => serde_json::from_str(&read_back::calendar(&file.text)?.to_string())?,
            None => Map::new(),
        };
        let body = self.merge_into(base);
        if body == json!({}) {
            let message =
                "the calendar is empty: pass --date, --weekday, --hours, --freeze or --file";
            return Err(UsageError(message.to_owned()).into());
        }
        let flags = self.merge_into(Map::new());
        let overridden = |field: &str| flags.get(field).is_some();
        (send(body).await).map_err(|error| with_line(error, file.as_ref(), overridden))
    }

    fn merge_into(&self, mut body: Map<String, Value>) -> Value {
        let freezes = self.freeze.iter();
        let freezes: Vec<Value> = freezes
            .map(|(from, to)| json!({ "from": from, "to": to }))
            .collect();
        let lists = [
            ("dates", json!(self.date)),
            ("weekdays", json!(self.weekday)),
            ("working_days", json!(self.working_day)),
            ("hours", json!(self.hours)),
            ("freezes", json!(freezes)),
        ];
        let lists = lists.into_iter().filter(|(_, list)| *list != json!([]));
        let texts = [
            ("zone", &self.zone),
            ("note", &self.note),
            ("valid_until", &self.valid_until),
        ]
        .into_iter();
        let texts = texts.filter_map(|(name, text)| Some((name, json!(text.as_ref()?))));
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
            let create = async |body| create(&server, &name, body).await;
            return days.send(create).await?.print(print_calendar);
        }
        CalendarCommand::Update(args) => {
            let update = async |mut body: Value| {
                let current: CalendarView = server.get(calendar_path(&args.name)).await?.parse()?;
                edit::keep_names(&mut body, &current.version.calendar);
                // Without an expected version, a calendar deleted in the meantime would be recreated.
                let current = body["version"].is_null().then_some(current.version.version);
                put(&server, &args.name, body, args.if_version.or(current)).await
            };
            return args.days.send(update).await?.print(print_calendar);
        }
        CalendarCommand::Put(args) => {
            let put = async |body| put(&server, &args.name, body, args.if_version).await;
            return args.days.send(put).await?.print(print_calendar);
        }
        CalendarCommand::Add { name, days } => {
            return days
                .send(async |body| edit::add(&server, &name, &body).await)
                .await;
        }
        CalendarCommand::Import(args) => return import::import(&server, args).await,
        CalendarCommand::RemoveDates { name, dates } => {
            return edit::remove_dates(&server, &name, &dates).await;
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
    match put(server, name, body.clone(), Some(ABSENT_VERSION)).await {
        Err(error) if is_rejected(&error, StatusCode::PRECONDITION_FAILED) => {}
        result => return result,
    }
    let wanted: CalendarDto = serde_json::from_value(body)?;
    let response = server.get(api_path(["calendars", name])).await?;
    let existing = response.parse::<CalendarView>()?.version.calendar;
    ensure!(
        json!(existing.normalised()) == json!(wanted.normalised()),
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
            ("runs_out_on", |row| cell(&row.runs_out_on)),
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
    list.calendars.iter().for_each(print_warning);
}

fn print_warning(view: &CalendarView) {
    if let Some(warning) = &view.warning {
        print_note(&format!("warning: {warning}"));
    }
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
    let version = &view.version;
    let calendar = &view.version.calendar;
    let fields = [
        ("name", cell(&view.name)),
        ("version", cell(&version.version)),
        ("note", cell(&calendar.note)),
        ("zone", cell(&calendar.zone)),
        ("dates", format_list(&calendar.dates)),
        ("weekdays", format_list(&calendar.weekdays)),
        ("working_days", format_list(&calendar.working_days)),
        ("hours", format_list(&calendar.hours)),
        ("freezes", format_freezes(&calendar.freezes)),
        ("runs_out_on", cell(&view.runs_out_on)),
        ("schedules", format_list(&view.schedules)),
        ("at", cell(&version.at)),
        ("by", cell(&version.by)),
    ];
    print_fields(12, &fields);
    for (index, (days, name)) in calendar.names.iter().enumerate() {
        let label = if index == 0 { "names" } else { "" };
        print_line(&format!("{label:<12} {days} {name}"));
    }
    print_warning(view);
}
