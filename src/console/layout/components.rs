//! Shared HTML components: tables, times, status badges and buttons.

use maud::{Markup, Render, html};

use super::asset_url;
use super::json_text::indent;
use crate::console::counts::format_count;
use crate::console::url::url_encode;
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::{Span, Time};

pub fn error_message(detail: &str) -> Markup {
    html! { p.problem role="alert" { (detail) } }
}

/// Renders a value, or nothing if it is absent.
pub fn optional(value: Option<impl Render>) -> Markup {
    html! { @if let Some(value) = value { (value) } }
}

/// Renders a response body as indented JSON in a collapsed section.
pub fn raw_json(body: &[u8]) -> Markup {
    let text = indent(&String::from_utf8_lossy(body));
    html! { details { summary { "Raw JSON" } pre { (text) } } }
}

/// Renders a time, both absolute and relative to now.
pub fn time_with_relative(at: impl Into<Option<Time>>) -> Markup {
    optional_time(at.into(), Some("too"), false)
}

/// Renders a time relative to now, with the absolute time as a tooltip.
pub fn relative_time(at: impl Into<Option<Time>>) -> Markup {
    optional_time(at.into(), Some("only"), false)
}

/// Renders an absolute time with millisecond precision.
pub fn exact_time(at: impl Into<Option<Time>>) -> Markup {
    optional_time(at.into(), None, true)
}

/// Renders an absolute time.
pub fn absolute_time(at: impl Into<Option<Time>>) -> Markup {
    optional_time(at.into(), None, false)
}

/// Renders an absolute time as the visitor wrote it in a query parameter.
pub fn absolute_time_text(at: &str) -> Markup {
    time_element(at, None, false)
}

/// Renders a sentence from the API's explanation of a task, turning each timestamp into a `<time>`
/// element.
pub fn explain_sentence(text: &str) -> Markup {
    /// Length of `2030-01-31T09:00:00.000Z`, and the offset of its `T`.
    const TIMESTAMP_LAYOUT: (usize, usize) = (24, 10);
    let timestamp = text.match_indices('T').find_map(|(at, _)| {
        let from = at.checked_sub(TIMESTAMP_LAYOUT.1)?;
        let timestamp = text.get(from..from + TIMESTAMP_LAYOUT.0)?;
        let is_timestamp = timestamp.ends_with('Z') && Time::parse(timestamp).is_ok();
        is_timestamp.then_some((from, timestamp))
    });
    match timestamp {
        Some((from, timestamp)) => html! {
            (text[..from]) (time_element(timestamp, None, true)) (explain_sentence(&text[from + TIMESTAMP_LAYOUT.0..]))
        },
        None => html! { (text) },
    }
}

fn optional_time(at: Option<Time>, near: Option<&str>, millis: bool) -> Markup {
    match at {
        Some(at) => time_element(&at.to_string(), near, millis),
        None => html! { span.none { "–" } },
    }
}

fn time_element(at: &str, near: Option<&str>, millis: bool) -> Markup {
    let truncated = at.get(..if millis { 23 } else { 19 }).unwrap_or(at);
    html! {
        time datetime=(at) data-near=[near] data-millis[millis] { (truncated.replace('T', " ")) }
    }
}

/// Formats a duration with at most two units.
pub fn format_duration(span: Span) -> String {
    const UNITS: [(&str, u64); 4] = [
        ("d", 86_400_000),
        ("h", 3_600_000),
        ("min", 60_000),
        ("s", 1_000),
    ];
    let ms = span.0;
    if ms < 1_000 {
        return format!("{ms} ms");
    }
    if ms < 10_000 && !ms.is_multiple_of(1_000) {
        return format!("{:.1} s", ms as f64 / 1e3);
    }
    let largest = UNITS.iter().position(|(_, unit)| ms >= *unit).unwrap_or(3);
    let (name, unit) = UNITS[largest];
    let rest = UNITS
        .get(largest + 1)
        .map(|(name, part)| (name, ms % unit / part));
    match rest.filter(|(_, rest)| *rest > 0) {
        Some((part, rest)) => format!("{} {name} {rest} {part}", ms / unit),
        None => format!("{} {name}", ms / unit),
    }
}

/// Renders an icon from `marks.svg`. It always accompanies text, so it is hidden from screen
/// readers.
pub fn icon(class: &str, symbol: &str) -> Markup {
    html! {
        svg.mark.{ (class) } aria-hidden="true" width="12" height="12" { use href={ (asset_url("marks.svg")) "#" (symbol) } {} }
    }
}

/// Renders a stage, outcome or state as a badge with text, colour and icon.
pub fn status_badge(name: &str) -> Markup {
    let (class, symbol) = match name {
        "" => return html! {},
        "done" | "fired" | "delivered" | "active" | "closed" | "leader" | "alive" | "ok" => {
            ("good", "check")
        }
        "dead" | "expired" | "missed" | "failed" | "open" | "gone" | "firing" => ("bad", "cross"),
        "retrying" | "retry" | "late" | "half_open" | "queued" | "paused" => ("warn", "alert"),
        "running" | "triggered" | "accepted" => ("busy", "run"),
        _ => ("calm", "dot"),
    };
    html! { span.state.{ (class) } { (icon(class, symbol)) (name.replace('_', " ")) } }
}

/// Returns the URL of a task's page.
pub fn task_url(app: &str, id: &str) -> String {
    format!("/ui/tasks/{}/{}", url_encode(app), url_encode(id))
}

/// Renders a link to a task's page.
pub fn task_link(app: &str, id: &str) -> Markup {
    html! { a.name href=(task_url(app, id)) { span.soft { (app) "/" } wbr; (id) } }
}

/// A button that sends an API request and then returns to the current page.
pub struct ActionButton<'a> {
    pub name: &'a str,
    pub call: String,
    /// Fields of the request body.
    pub body: &'a [(&'a str, &'a str)],
    /// The question to confirm before the request is sent. If `None`, the request is sent
    /// immediately.
    pub confirm: Option<String>,
    pub needs: VisitorRole,
    /// The application that the action affects, if it concerns only one.
    pub app: Option<&'a str>,
}

impl ActionButton<'_> {
    /// Renders the button, or nothing if the visitor lacks permission.
    pub fn render(&self, visitor: &Visitor) -> Markup {
        if !visitor.is_allowed(self.needs, self.app) {
            return html! {};
        }
        let action = match self.confirm {
            Some(_) => "/ui/sure",
            None => "/ui/do",
        };
        html! {
            form.action method="post" action=(action) {
                input type="hidden" name="call" value=(self.call);
                input type="hidden" name="back" value=(visitor.url);
                @if let Some(confirm) = &self.confirm { input type="hidden" name="what" value=(confirm); }
                @for (name, value) in self.body {
                    input type="hidden" name={ "json." (name) } value=(value);
                }
                button { (self.name) @if self.confirm.is_some() { "…" } }
            }
        }
    }
}

/// Renders a table whose rows become cards on narrow screens. A header that starts with `#` marks a
/// numeric column.
pub fn table(headers: &[&str], rows: Vec<Vec<Markup>>, empty_text: &str) -> Markup {
    if rows.is_empty() {
        return html! { p.none.empty { (empty_text) } };
    }
    let number = |head: &str| head.starts_with('#');
    html! {
        div.table {
            table role="table" {
                thead role="rowgroup" { tr role="row" {
                    @for head in headers {
                        th scope="col" role="columnheader" class=[number(head).then_some("number")] {
                            (head.trim_start_matches('#'))
                            @if head.is_empty() { span.unseen { "Actions" } }
                        }
                    }
                } }
                tbody role="rowgroup" {
                    @for row in &rows {
                        tr role="row" {
                            @for (cell, head) in row.iter().zip(headers) {
                                td role="cell" class=[number(head).then_some("number")]
                                    data-head=(head.trim_start_matches('#')) { div { (cell) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Renders a page section with a heading and an optional link to more.
pub fn panel(title: &str, more: Option<(&str, &str)>, body: &Markup) -> Markup {
    html! {
        section.panel {
            div.head {
                h2 { (title) }
                @if let Some((name, to)) = more { a href=(to) { (name) } }
            }
            (body)
        }
    }
}

/// Renders a list of name-value pairs.
pub fn summary_list(items: &[(&str, Markup)]) -> Markup {
    html! {
        dl.facts { @for (name, value) in items { div { dt { (name) } dd { (value) } } } }
    }
}

/// Renders a count with thousands separators.
pub fn count_cell(count: u64) -> Markup {
    html! { (format_count(count)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::url::build_url;

    #[test]
    fn formats_durations_with_two_units() {
        for (ms, expected) in [
            (0, "0 ms"),
            (999, "999 ms"),
            (1_000, "1 s"),
            (1_500, "1.5 s"),
            (61_000, "1 min 1 s"),
            (3_600_000, "1 h"),
            (90_061_000, "1 d 1 h"),
        ] {
            assert_eq!(format_duration(Span(ms)), expected);
        }
    }

    #[test]
    fn marks_up_timestamps_in_sentences() {
        let html =
            explain_sentence("Tried at 2030-01-31T09:00:00.000Z, and <b>T</b> 2030.").into_string();
        let time = "<time datetime=\"2030-01-31T09:00:00.000Z\" data-millis>2030-01-31 09:00:00.000</time>";
        assert_eq!(
            html,
            format!("Tried at {time}, and &lt;b&gt;T&lt;/b&gt; 2030.")
        );
    }

    #[test]
    fn escapes_user_input_in_urls() {
        let query = [("app", "a&b=c"), ("id", ""), ("label", "k=ü")];
        assert_eq!(
            build_url("/ui/tasks", query),
            "/ui/tasks?app=a%26b%3Dc&label=k%3D%C3%BC"
        );
        assert_eq!(build_url("/ui/tasks", [("app", "")]), "/ui/tasks");
    }
}
