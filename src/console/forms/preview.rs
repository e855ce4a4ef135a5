//! The next runs of the schedule in a form, from a dry run of its timing rules.

use maud::{Markup, html};
use serde::Deserialize;
use serde_json::{Value, json};

use super::definition::Style;
use super::draft::FieldErrors;
use super::error_location::without_position;
use super::field::Field;
use super::{Editor, json_paths};
use crate::console::client::parse_response;
use crate::console::error::ApiFailure;
use crate::console::layout::components::relative_time;
use crate::model::{Time, join_schedule_id};

/// Number of runs listed.
const RUNS_SHOWN: usize = 5;

/// The fields that the dry runs of creating and of updating a schedule have in common.
#[derive(Deserialize)]
struct NextRuns {
    next: Vec<Time>,
    next_local: Vec<String>,
    notes: Vec<String>,
    timing: String,
}

/// Why there are no runs to show.
#[derive(Debug, thiserror::Error)]
enum PreviewError {
    #[error("{}", Vec::from_iter(.0.values().map(String::as_str)).join("; "))]
    Fields(FieldErrors),
    #[error("{}", .0.detail)]
    Api(ApiFailure),
}

/// Renders the preview. Only a form with timing rules shows it.
pub async fn render(editor: &Editor<'_>) -> Markup {
    let sections = editor.draft.form.sections.iter();
    let timing =
        sections.filter(|section| matches!(section.style, Style::Timing | Style::FoldedTiming));
    let timing = Vec::from_iter(timing.flat_map(|section| section.fields));
    let is_filled_rule = |field: &Field| {
        let is_rule =
            !field.variants.is_empty() && timing.iter().any(|other| other.path == field.path);
        is_rule && !editor.draft.text(field).trim().is_empty()
    };
    if !editor.draft.active_fields().any(is_filled_rule) {
        return html! { p.hint { "The next runs appear here as you type." } };
    }
    match dry_run(editor, &timing).await {
        Ok(runs) => html! {
            p.in-words { (runs.timing) }
            ol { @for (at, local) in runs.next.iter().zip(&runs.next_local).take(RUNS_SHOWN) {
                li { (format_local(local)) " " span.soft { (relative_time(*at)) } }
            } }
            @for note in &runs.notes { p.warn { (note) } }
        },
        Err(error) => html! { p.bad { (without_position(&error.to_string())) } },
    }
}

/// Leaves out the other fields, so that the preview works before they are filled in.
async fn dry_run(editor: &Editor<'_>, timing: &[&'static Field]) -> Result<NextRuns, PreviewError> {
    let Editor { visitor, draft, .. } = editor;
    let app = visitor.apps.first().map_or("preview", String::as_str);
    let id =
        Some(editor.placeholder("id")).filter(|id| !id.is_empty() && !id.ends_with(['.', '@']));
    let is_named = id.is_some();
    let id = Value::from(id.unwrap_or_else(|| join_schedule_id(app, "unnamed-schedule")));
    let start = match draft.form.source {
        Some(source) if source.is_template => {
            json_paths::set(&draft.stored.json, "id", Some(&id.to_string()))
        }
        Some(_) => draft.stored.json.clone(),
        None => json!({ "id": id, "target": { "queue": app } }).to_string(),
    };
    let body = draft.apply(start, timing.iter().copied());
    let body = body.map_err(PreviewError::Fields)?;
    let (method, path) = editor.call();
    let path = format!("{path}?dry_run=true");
    let response = visitor.client.versioned(method, &path, Some(body), None);
    let runs = response.await.and_then(|(body, _)| parse_response(&body));
    let mut runs: NextRuns = runs.map_err(PreviewError::Api)?;
    runs.notes
        .retain(|note| is_named || !note.contains("unnamed-schedule"));
    Ok(runs)
}

/// Shortens `Tue 2030-01-01T09:00:00+01:00[Europe/Berlin]` to `Tue 2030-01-01 09:00:00+01:00`.
fn format_local(local: &str) -> String {
    let (weekday, time) = local.split_once(' ').unwrap_or_default();
    let time = time.split('[').next().unwrap_or_default();
    format!("{weekday} {}", time.replace('T', " "))
}
