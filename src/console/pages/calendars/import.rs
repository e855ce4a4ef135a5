//! Imports an uploaded holiday file into a calendar, after a preview of how it was read.
//!
//! The node keeps nothing between the preview and the import: the form carries the file.

use axum::extract::Query;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use std::str::FromStr;

use crate::api::response_types::{CalendarDto, CalendarView};
use crate::console::client::parse_response;
use crate::console::counts::format_count;
use crate::console::error::{ApiFailure, PageResult};
use crate::console::form_fields::FormFields;
use crate::console::input_zone::InputZone;
use crate::console::layout::components::{badge, calendar_url, error_message, panel, table};
use crate::console::layout::page;
use crate::console::posted_form::{PostedForm, decode_upload};
use crate::console::url::{build_url, url_encode};
use crate::console::visitor::{Visitor, VisitorRole};
use crate::holidays::{self, DayKind, HolidayError, HolidayOptions, Holidays, TitleGroup};
use crate::model::limits::CONSOLE_UPLOAD_BYTES_MAX;

pub const PATH: &str = "/ui/calendars-import";
const TITLE: &str = "Import holidays";
/// Number of titles, and of dates per title or change, that the preview lists.
const TITLES_LISTED: usize = 500;
const DATES_LISTED: usize = 12;

/// Each option's name and label. The names are the flags of `horolog calendar import`, which the
/// parser's errors mention.
const TEXT_OPTIONS: [(&str, &str); 8] = [
    ("since", "Leave out dates before"),
    ("encoding", "Encoding"),
    ("date-order", "Date order: dmy or mdy"),
    ("range-end", "End dates: inclusive or exclusive"),
    ("date-column", "Column of dates"),
    ("title-column", "Column of titles"),
    ("region-column", "Column of regions"),
    ("kind-column", "Column with the kind of day"),
];
/// The same for the options that take one value per line.
const LIST_OPTIONS: [(&str, &str); 8] = [
    ("region", "Regions"),
    ("include", "Only these titles"),
    ("exclude", "Leave out these titles"),
    ("off-title", "Titles of days off"),
    ("working-title", "Titles of working days"),
    ("off-value", "Kinds that are days off"),
    ("working-value", "Kinds that are working days"),
    ("ignore-column", "Columns to ignore"),
];
const FLAG_OPTIONS: [(&str, &str); 2] = [
    ("all-events", "Also import observances"),
    ("allow-implausible", "Accept an implausible result"),
];

/// A parsed file, and the calendar that it would produce.
struct Preview {
    file: Holidays,
    old: CalendarDto,
    new: CalendarDto,
    etag: String,
}

impl Preview {
    /// Identifies the write, so that only the one that was shown is confirmed.
    fn hash(&self) -> String {
        let write = serde_json::json!([self.etag, self.new]).to_string();
        blake3::hash(write.as_bytes()).to_hex().to_string()
    }
}

pub fn link(visitor: &Visitor, name: &str) -> Markup {
    html! {
        @if visitor.is_allowed(VisitorRole::Manage, None) {
            a.button href=(build_url(PATH, [("name", name)])) { (TITLE) }
        }
    }
}

pub async fn show(visitor: Visitor, Query(mut query): Query<FormFields>) -> Response {
    query.retain(|name, _| name == "name");
    let body = check_role(&visitor).map(|()| form(&query, None, false));
    page(&visitor, TITLE, body)
}

pub async fn submit(
    PostedForm {
        visitor,
        mut fields,
    }: PostedForm,
) -> Response {
    if let Some(file) = fields.remove("file").filter(|file| !file.is_empty()) {
        fields.insert("contents".into(), file);
    }
    let name = text(&fields, "name");
    let path = format!("/v1/calendars/{}", url_encode(name));
    let result = match preview(&visitor, &fields, &path).await {
        Ok(preview) if text(&fields, "confirm") == format!("{name} {}", preview.hash()) => {
            let body = serde_json::to_string(&preview.new).ok();
            let saved = (visitor.client).versioned(Method::PUT, &path, body, Some(&preview.etag));
            match saved.await {
                Ok(_) => return Redirect::to(&calendar_url(name)).into_response(),
                Err(failure) => Err(failure),
            }
        }
        other => other,
    };
    let (status, body) = match &result {
        Ok(preview) => (StatusCode::OK, form(&fields, Some(preview), false)),
        Err(failure) => {
            let names_option = failure.detail.contains("--");
            let body =
                html! { (error_message(&failure.detail)) (form(&fields, None, names_option)) };
            (failure.status, body)
        }
    };
    (status, page(&visitor, TITLE, Ok(body))).into_response()
}

fn check_role(visitor: &Visitor) -> PageResult<()> {
    let detail = "Your token does not allow changes to calendars";
    let is_allowed = visitor.is_allowed(VisitorRole::Manage, None);
    (is_allowed.then_some(())).ok_or_else(|| ApiFailure::new(StatusCode::FORBIDDEN, detail))
}

fn text<'a>(fields: &'a FormFields, name: &str) -> &'a str {
    fields.get(name).map_or("", |value| value.trim())
}

fn invalid(detail: impl ToString) -> ApiFailure {
    ApiFailure::new(StatusCode::UNPROCESSABLE_ENTITY, detail.to_string())
}

async fn preview(visitor: &Visitor, fields: &FormFields, path: &str) -> PageResult<Preview> {
    check_role(visitor)?;
    let bytes = decode_upload(text(fields, "contents"));
    if text(fields, "name").is_empty() || bytes.is_empty() {
        return Err(invalid("Enter the calendar's name, and choose a file"));
    }
    if bytes.len() > CONSOLE_UPLOAD_BYTES_MAX {
        return Err(invalid(format!(
            "The file has more than {CONSOLE_UPLOAD_BYTES_MAX} bytes; use `horolog calendar import`"
        )));
    }
    let read = visitor.client.versioned(Method::GET, path, None, None);
    let (old, etag) = match read.await {
        Ok((body, etag)) => (
            parse_response::<CalendarView>(&body)?.version.calendar,
            etag,
        ),
        Err(failure) if failure.status == StatusCode::NOT_FOUND => {
            (CalendarDto::default(), "\"0\"".to_owned())
        }
        Err(failure) => return Err(failure),
    };
    let mut options = options(fields)?;
    options.zone = options.zone.or(old.zone.clone());
    let today = InputZone::named("UTC").date(visitor.client.now());
    let replace = !text(fields, "replace").is_empty();
    let import = move || {
        let mut file = holidays::parse(&bytes, &options, today)?;
        let mut new = old.clone();
        new.zone = options.zone;
        let left_out = new.import(std::slice::from_ref(&file), replace);
        file.warnings.extend(left_out.map(|note| note.to_string()));
        Ok::<_, HolidayError>(Preview {
            file,
            old,
            new,
            etag,
        })
    };
    let preview = tokio::task::spawn_blocking(import).await;
    let preview = preview.map_err(invalid)?.map_err(invalid)?;
    preview.new.validate().map_err(invalid)?;
    Ok(preview)
}

fn options(fields: &FormFields) -> PageResult<HolidayOptions> {
    fn parse<T: FromStr<Err: ToString>>(text: Option<String>) -> PageResult<Option<T>> {
        text.map(|text| text.parse().map_err(invalid)).transpose()
    }
    let one = |name| Some(text(fields, name).to_owned()).filter(|text| !text.is_empty());
    let many = |name| {
        let lines = text(fields, name).lines().map(str::trim);
        lines
            .filter(|line| !line.is_empty())
            .map(str::to_owned)
            .collect()
    };
    Ok(HolidayOptions {
        encoding: one("encoding"),
        zone: one("zone"),
        date_order: parse(one("date-order"))?,
        date_column: one("date-column"),
        range_end: parse(one("range-end"))?,
        title_column: one("title-column"),
        region_column: one("region-column"),
        kind_column: one("kind-column"),
        off_values: many("off-value"),
        working_values: many("working-value"),
        ignore_columns: many("ignore-column"),
        regions: many("region"),
        include: many("include"),
        exclude: many("exclude"),
        off_titles: many("off-title"),
        working_titles: many("working-title"),
        since: parse(one("since"))
            .map_err(|_| invalid("--since: expected a date such as 2030-01-01"))?,
        all_events: one("all-events").is_some(),
        allow_implausible: one("allow-implausible").is_some(),
    })
}

fn form(fields: &FormFields, preview: Option<&Preview>, needs_option: bool) -> Markup {
    let value = |name| text(fields, name);
    let mut names = TEXT_OPTIONS
        .iter()
        .chain(&LIST_OPTIONS)
        .chain(&FLAG_OPTIONS);
    let is_open = needs_option || names.any(|(name, _)| !value(name).is_empty());
    let field = |name, label, hint: &str, control: Markup| {
        html! { div.field { label for=(name) { (label) } (control) div.notes { p.hint { (hint) } } } }
    };
    let input = |name| html! { input id=(name) name=(name) value=(value(name)); };
    let lines = |name| html! { textarea id=(name) name=(name) rows="2" { "\n" (value(name)) } };
    let checkbox = |name| html! { input type="checkbox" id=(name) name=(name) value="true" checked[!value(name).is_empty()]; };
    let file_hint = match value("contents") {
        "" => "iCalendar, CSV or JSON.",
        _ => "Leave empty to keep the uploaded file.",
    };
    html! {
        form.editor method="post" action=(PATH) enctype="multipart/form-data" autocomplete="off" spellcheck="false" {
            input type="hidden" name="back" value=(build_url(PATH, [("name", value("name"))]));
            input type="hidden" name="contents" value=(value("contents"));
            section.panel { div.fields {
                (field("name", "Calendar", "Created if it does not exist.", input("name")))
                (field("file", "File", file_hint, html! { input #file type="file" name="file"; }))
                (field("zone", "Time zone", "By default, the calendar's own.", input("zone")))
                (field("replace", "Replace its dates", "Otherwise they are kept.", checkbox("replace")))
            } }
            details.panel open[is_open] {
                summary { "Regions, titles and columns" }
                div.fields {
                    @for (name, label) in LIST_OPTIONS { (field(name, label, &format!("--{name}, one per line"), lines(name))) }
                    @for (name, label) in TEXT_OPTIONS { (field(name, label, &format!("--{name}"), input(name))) }
                    @for (name, label) in FLAG_OPTIONS { (field(name, label, &format!("--{name}"), checkbox(name))) }
                }
            }
            @if let Some(preview) = preview { (render_preview(preview)) }
            div.actions {
                button.main[preview.is_none()] { "Preview" }
                @if let Some(preview) = preview { button.main name="confirm" value={ (value("name")) " " (preview.hash()) } { "Import" } }
                a.button href="/ui/calendars" { "Cancel" }
            }
        }
    }
}

/// Lists the first items, and counts the others.
fn abbreviate(items: &[impl ToString]) -> Markup {
    let more = items.len().saturating_sub(DATES_LISTED);
    html! {
        @for item in items.iter().take(DATES_LISTED) { span.nowrap { (item.to_string()) } " " }
        @if more > 0 { span.soft { "and " (format_count(more as u64)) " more" } }
    }
}

fn render_preview(Preview { file, old, new, .. }: &Preview) -> Markup {
    let mut changes = new.changes_from(old);
    changes.retain(|change| change.field != "names");
    let changes = changes.chunk_by(|a, b| (a.field, a.is_added) == (b.field, b.is_added));
    let changes = Vec::from_iter(changes);
    let groups = file.by_title();
    let rows = groups.iter().take(TITLES_LISTED).map(title_row);
    html! {
        @for note in file.warnings.iter().chain(&file.notes) { p.notice { (note) } }
        (panel("Changes to the calendar", None, &html! {
            @if changes.is_empty() { p.none { "No date changes." } }
            dl.pairs { @for same in changes {
                dt { @if same[0].is_added { "Adds " } @else { "Removes " } (same[0].field.replace('_', " ")) }
                dd { (abbreviate(&Vec::from_iter(same.iter().map(|change| &change.item)))) }
            } }
        }))
        (panel("How the file was read", None, &html! {
            (table(&["Title", "Read as", "Dates"], rows.collect(), ""))
            @if groups.len() > TITLES_LISTED { p.hint { "Showing " (TITLES_LISTED) " of " (format_count(groups.len() as u64)) " titles." } }
        }))
    }
}

fn title_row(group: &TitleGroup) -> Vec<Markup> {
    let outcome = match group.outcome {
        Ok(kind @ DayKind::Off) => badge("warn", "dot", &kind.to_string()),
        Ok(kind @ DayKind::Working) => badge("busy", "dot", &kind.to_string()),
        Err(reason) => html! { span.soft { "left out: " (reason.to_string()) } },
    };
    vec![
        html! { (group.title) },
        outcome,
        abbreviate(group.days.ranges()),
    ]
}
