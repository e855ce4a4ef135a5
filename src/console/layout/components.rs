//! Shared HTML components: tables, times, status badges and buttons.

use maud::{Markup, Render, html};

use super::asset_url;
use super::json_text::indent;
use crate::api::display_text;
use crate::console::counts::format_count;
use crate::console::url::url_encode;
use crate::console::visitor::{Visitor, VisitorRole};
use crate::model::Time;

pub fn error_message(detail: &str) -> Markup {
    html! { p.problem role="alert" { (detail) } }
}

/// Renders a task's error with the receiver's message.
pub fn error_text(error: &str, message: Option<&str>) -> Markup {
    html! {
        span.error {
            @if error.is_empty() { span.soft { "no error message" } } @else { span.bad { (display_text(error)) } }
            @if let Some(message) = message { " " q { (message) } }
        }
    }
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
        // Green is only for what has been seen to work.
        "done" | "healthy" | "ready" => ("good", "check"),
        "dead" | "missed" | "failed" | "failing" | "open" | "unreachable" | "stalled"
        | "firing" | "alert firing" => ("bad", "cross"),
        "retrying" | "half_open" | "queued" | "paused" | "blocked" | "not ready" => {
            ("warn", "alert")
        }
        "running" | "triggered" | "accepted" => ("busy", "run"),
        _ => ("calm", "dot"),
    };
    badge(class, symbol, &name.replace('_', " "))
}

pub fn badge(class: &str, symbol: &str, text: &str) -> Markup {
    html! { span.state.{ (class) } { (icon(class, symbol)) (text) } }
}

pub fn app_url(app: &str) -> String {
    format!("/ui/applications/{}", url_encode(app))
}

pub fn calendar_url(name: &str) -> String {
    format!("/ui/calendars/{}", url_encode(name))
}

pub fn schedule_url(id: &str) -> String {
    format!("/ui/schedules/{}", url_encode(id))
}

pub fn schedule_link(id: &str) -> Markup {
    html! { a.name href=(schedule_url(id)) { (id) } }
}

/// Returns the URL of a task's page.
pub fn task_url(app: &str, id: &str) -> String {
    format!("/ui/tasks/{}/{}", url_encode(app), url_encode(id))
}

/// Renders a link to a task's page.
pub fn task_link(app: &str, id: &str) -> Markup {
    html! { a.name href=(task_url(app, id)) { span.soft { (app) "/" } wbr; (id) } }
}

/// Renders the buttons beside the page's heading.
pub fn page_actions(buttons: &Markup) -> Markup {
    html! { div.actions.page-actions { (buttons) } }
}

/// Marks a button or link as the page's main action.
pub fn primary(button: &Markup) -> Markup {
    html! { @if !button.0.is_empty() { span.primary { (button) } } }
}

/// Renders the less common actions as a menu, or nothing if there are none.
pub fn menu(buttons: &Markup) -> Markup {
    labelled_menu("More", buttons)
}

pub fn labelled_menu(label: &str, buttons: &Markup) -> Markup {
    html! { @if !buttons.0.is_empty() { details.menu { summary.button { (label) } div { (buttons) } } } }
}

/// Adds a date picker to a text `input` for a time, which also takes pasted text. JavaScript reveals
/// the picker.
pub fn time_picker(label: &str, input: &Markup) -> Markup {
    html! {
        div.time-input { (input) input type="datetime-local" aria-label={ "Pick: " (label) } hidden; }
    }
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
        self.render_returning_to(visitor, &visitor.url)
    }

    /// Like `render`, for an action after which the current page no longer exists.
    pub fn render_returning_to(&self, visitor: &Visitor, back: &str) -> Markup {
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
                input type="hidden" name="back" value=(back);
                @if let Some(confirm) = &self.confirm { input type="hidden" name="what" value=(confirm); }
                @for (name, value) in self.body {
                    input type="hidden" name={ "json." (name) } value=(value);
                }
                button { (self.name) @if self.confirm.is_some() { "…" } }
            }
        }
    }
}

/// Renders a table whose rows become compact lines on narrow screens. A header that starts with `#`
/// marks a numeric column, and one that starts with `~` a column that those screens leave out.
pub fn table(headers: &[&str], rows: Vec<Vec<Markup>>, empty_text: &str) -> Markup {
    if rows.is_empty() {
        return html! { p.none.empty { (empty_text) } };
    }
    let class = |head: &str| match head.chars().next() {
        Some('#') => Some("number"),
        Some('~') => Some("optional"),
        _ => None,
    };
    html! {
        div.table {
            table role="table" {
                thead role="rowgroup" { tr role="row" {
                    @for head in headers {
                        th scope="col" role="columnheader" class=[class(head)] {
                            (head.trim_start_matches(['#', '~']))
                            @if head.is_empty() { span.unseen { "Actions" } }
                        }
                    }
                } }
                tbody role="rowgroup" {
                    @for row in &rows {
                        tr role="row" {
                            @for (cell, head) in row.iter().zip(headers) {
                                td role="cell" class=[class(head)]
                                    data-head=(head.trim_start_matches(['#', '~'])) { div { (cell) } }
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
    use crate::console::url::build_url;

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
