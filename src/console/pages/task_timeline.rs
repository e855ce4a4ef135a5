//! A task's story as one timeline: each event once, with what each attempt got in response.

use maud::{Markup, html};

use crate::api::response_types::{AttemptView, Explanation, ExplanationStep};
use crate::console::durations::format_duration;
use crate::console::layout::components::{error_text, exact_time, icon};
use crate::console::layout::sentences::explain_sentence;

/// Returns the sentences of the explanation that concern the present.
pub fn current_status(explanation: &Explanation) -> &[String] {
    let past = explanation.steps.iter().map(|step| step.sentences).sum();
    explanation.sentences.get(past..).unwrap_or_default()
}

pub fn render(explanation: &Explanation, attempts: &[AttemptView]) -> Markup {
    let mut rest = &explanation.sentences[..];
    let mut entries = Vec::new();
    for step in &explanation.steps {
        let (sentences, later) = rest.split_at(step.sentences.min(rest.len()));
        rest = later;
        let attempt = attempts.iter().find(|attempt| attempt.fence == step.fence);
        // The headline has the time, and the next attempt shows that a retry has happened.
        let time = format!(" at {}", step.at);
        let is_retried = |attempt: &AttemptView| {
            attempts
                .iter()
                .any(|later| later.fence > attempt.fence && later.started.is_some())
        };
        let is_past = step.kind == "retry" && attempt.is_some_and(is_retried);
        let sentences = sentences.iter().take(if is_past { 2 } else { usize::MAX });
        let sentences = Vec::from_iter(sentences.map(|text| text.replacen(&time, "", 1)));
        entries.push(entry(step, &sentences, attempt));
    }
    html! { ol.timeline { @for entry in entries { (entry) } } }
}

fn entry(step: &ExplanationStep, sentences: &[String], attempt: Option<&AttemptView>) -> Markup {
    let kind = &*step.kind;
    let has_ended = attempt.is_some_and(|attempt| attempt.ended.is_some());
    // The end of an attempt also tells how it began.
    if kind == "triggered" || kind == "started" && has_ended {
        return html! {};
    }
    let (class, symbol) = match kind {
        "done" => ("good", "check"),
        "dead" | "expired" => ("bad", "cross"),
        "retry" | "redispatched" | "stale" => ("warn", "alert"),
        "started" | "accepted" | "progress" => ("busy", "run"),
        _ => ("calm", "dot"),
    };
    // An attempt's own result is told in at least two sentences: its start and its end.
    let is_result = matches!(kind, "done" | "dead" | "retry" | "accepted") && sentences.len() > 1;
    let attempt = attempt.filter(|_| is_result);
    html! {
        li {
            span.sign.{ (class) } { (icon(class, symbol)) }
            div {
                p.head { strong { (headline(kind, attempt)) } span.soft { (exact_time(step.at)) } }
                @match attempt {
                    Some(attempt) => (attempt_result(kind, attempt, sentences)),
                    None => p { @for sentence in sentences { (explain_sentence(sentence)) " " } },
                }
            }
        }
    }
}

fn headline(kind: &str, attempt: Option<&AttemptView>) -> String {
    let Some(AttemptView { attempt, .. }) = attempt else {
        let name = match kind {
            "submitted" => "Submitted",
            "changed" => "Changed",
            "run" => "Run manually",
            "started" => "Started",
            "retry" => "Failed",
            "redispatched" => "Dispatched again",
            "done" => "Marked as done",
            "dead" => "Dead",
            "cancelled" => "Cancelled",
            "expired" => "Expired",
            "stale" => "Outdated result",
            "followed" => "Follow-up",
            "gathered" => "Member finished",
            "progress" => "Progress",
            other => other,
        };
        return name.to_owned();
    };
    match kind {
        "done" => format!("Attempt {attempt} succeeded"),
        "accepted" => format!("Attempt {attempt} was accepted"),
        "dead" => format!("Attempt {attempt} failed for good"),
        _ => format!("Attempt {attempt} did not succeed"),
    }
}

/// `sentences` describe the attempt's start, its end, and what follows from it.
fn attempt_result(kind: &str, attempt: &AttemptView, sentences: &[String]) -> Markup {
    let response = (attempt.answer.as_deref()).filter(|response| {
        !response.trim().is_empty() && Some(response.trim()) != attempt.message.as_deref()
    });
    let delay = sentences.first().filter(|start| start.contains(" late: "));
    let consequence = sentences.get(2).and_then(|sentence| match kind {
        "dead" => None,
        _ => Some(explain_sentence(sentence)),
    });
    html! {
        @if let Some(error) = &attempt.error { p { (error_text(error, attempt.message.as_deref())) } }
        p.context {
            @if let Some(status) = attempt.status.filter(|_| attempt.error.is_none()) { span { "status " (status) } }
            @if let Some((started, ended)) = attempt.started.zip(attempt.ended) { span { "took " (format_duration(ended.since(started))) } }
            @if let Some(node) = attempt.node { span { "node " (node) } }
        }
        @if let Some(delay) = delay { p.soft { (explain_sentence(delay)) } }
        @if let Some(consequence) = consequence { p.soft { (consequence) } }
        @if let Some(response) = response { details { summary { "Response" } pre { (response) } } }
    }
}
