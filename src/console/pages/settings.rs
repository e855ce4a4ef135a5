//! The settings that tasks and schedules share, as the rows of a definition list.

use maud::{Markup, html};
use std::collections::BTreeMap;

use crate::api::response_types::{BackoffDto, HttpDto, RetryDto, TargetDto, TemplateDto};
use crate::console::counts::plural;
use crate::console::durations::exact_duration;
use crate::console::layout::components::optional;
use crate::console::layout::json_text::text_or_json;
use crate::console::url::build_url;
use crate::model::Span;

/// Formats a target as its URL, its handler call or its queue.
pub fn format_target(target: &TargetDto) -> String {
    match (&target.http, &target.invoke, &target.queue) {
        (Some(http), ..) => http.url.clone(),
        (_, invoke, Some(queue)) => {
            let key = target.key.iter().map(|key| format!(", key {key}"));
            let invoke = invoke.iter().map(|invoke| format!(": {invoke}"));
            format!("queue {queue}{}", String::from_iter(key.chain(invoke)))
        }
        (_, invoke, None) => invoke.clone().unwrap_or_default(),
    }
}

pub fn target(target: &TargetDto) -> Markup {
    html! {
        @if let Some(request) = &target.http { (http(request)) } @else {
            dt { "Target" } dd { code { (format_target(target)) } }
            @if let Some(priority) = target.priority { dt { "Priority" } dd { (priority) } }
            (text("Payload", target.payload.as_deref().map(|json| json.get())))
            (text("Parameters", target.params.as_deref().map(|json| json.get())))
            (duration("Timeout", target.timeout))
        }
    }
}

pub fn http(http: &HttpDto) -> Markup {
    html! {
        dt { "Target" } dd { code { (optional(http.method.as_ref())) " " span { (http.url) } } }
        (headers(&http.headers))
        (text("Body", http.body.as_ref().map(|body| text_or_json(body.get())).as_deref()))
        (text("Body in base64", http.body_base64.as_deref()))
        (duration("Timeout", http.timeout))
    }
}

pub fn headers(headers: &BTreeMap<String, String>) -> Markup {
    let lines = Vec::from_iter(
        headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}")),
    );
    text(
        "Headers",
        (!lines.is_empty()).then(|| lines.join("\n")).as_deref(),
    )
}

pub fn text(name: &str, text: Option<&str>) -> Markup {
    html! { @if let Some(text) = text { dt { (name) } dd { pre.short tabindex="0" { (text) } } } }
}

pub fn duration(name: &str, span: Option<Span>) -> Markup {
    html! { @if let Some(span) = span { dt { (name) } dd { (exact_duration(span)) } } }
}

pub fn retry(retry: &RetryDto, accept_timeout: Option<Span>) -> Markup {
    let attempts = retry.attempts.unwrap_or_default();
    let backoff = retry.backoff.as_ref().filter(|_| attempts > 1);
    html! {
        dt { "Retries" }
        dd {
            (plural(attempts.into(), "attempt"))
            @if let Some(backoff) = backoff {
                ", " (backoff_in_words(backoff))
                @if let Some(jitter) = retry.jitter.filter(|jitter| *jitter > 0.0) { ", with " (format!("{:.0}", jitter * 100.0)) " % jitter" }
            }
        }
        (duration("Give up after", retry.max_age))
        @if accept_timeout == Some(Span::ZERO) {
            dt { "Status 202" } dd { "counts as done" }
        } @else {
            (duration("Completion within", accept_timeout))
        }
    }
}

fn backoff_in_words(backoff: &BackoffDto) -> String {
    let exact = |span: &Span| exact_duration(*span);
    match backoff {
        BackoffDto::Fixed(delay) => format!("{} apart", exact(delay)),
        BackoffDto::List(delays) => format!(
            "after {}",
            Vec::from_iter(delays.iter().map(exact)).join(", ")
        ),
        BackoffDto::Linear { first, step, max } => {
            format!(
                "after {}, then {} longer each time, up to {}",
                exact(first),
                exact(step),
                exact(max)
            )
        }
        BackoffDto::Exponential { first, factor, max } => {
            format!(
                "after {}, then {factor} times longer each time, up to {}",
                exact(first),
                exact(max)
            )
        }
    }
}

pub fn labels(labels: &BTreeMap<String, String>) -> Markup {
    html! {
        @if !labels.is_empty() {
            dt { "Labels" }
            dd.chips { @for (key, value) in labels {
                @let label = format!("{key}={value}");
                a.chip href=(build_url("/ui/tasks", [("find", &*label)])) { (label) }
            } }
        }
    }
}

pub fn follow_ups(on_success: Option<&TemplateDto>, on_failure: Option<&TemplateDto>) -> Markup {
    html! {
        @for (name, task) in [("On success", on_success), ("On failure", on_failure)] {
            @if let Some(task) = task {
                dt { (name) }
                dd { code { (format_target(&task.target)) } @if let Some(delay) = task.delay.filter(|delay| delay.0 > 0) { " after " (exact_duration(delay)) } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_every_type_of_target() {
        for (json, expected) in [
            (r#"{"http":{"url":"http://a/b"}}"#, "http://a/b"),
            (r#"{"invoke":"mail.send()"}"#, "mail.send()"),
            (
                r#"{"queue":"mail","invoke":"mail.send()"}"#,
                "queue mail: mail.send()",
            ),
            (r#"{"queue":"mail","key":"acme"}"#, "queue mail, key acme"),
        ] {
            let target = serde_json::from_str(json).unwrap();
            assert_eq!(format_target(&target), expected);
        }
    }
}
