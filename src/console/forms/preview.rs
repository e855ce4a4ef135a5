//! The next runs of the schedule in a form, from a dry run of its timing rules.

use maud::{Markup, html};
use serde::Deserialize;
use serde_json::json;

use super::Editor;
use super::definition::{FormSection, Style};
use super::draft::FieldErrors;
use super::error_location::without_position;
use crate::console::client::parse_response;
use crate::console::error::ApiFailure;
use crate::console::layout::components::relative_time;
use crate::model::Time;

/// Number of runs listed.
const RUNS_SHOWN: usize = 5;

/// The fields that the dry runs of creating and of updating a schedule have in common.
#[derive(Deserialize)]
struct NextRuns {
    next: Vec<Time>,
    next_local: Vec<String>,
    notes: Vec<String>,
}

/// Why there are no runs to show.
#[derive(Debug, thiserror::Error)]
enum PreviewError {
    #[error("{}", Vec::from_iter(.0.values().map(String::as_str)).join("; "))]
    Fields(FieldErrors),
    #[error("{}", .0.detail)]
    Api(ApiFailure),
}

/// Renders the preview, or nothing if the form has no timing rules.
pub async fn render(editor: &Editor<'_>) -> Markup {
    let mut sections = editor.draft.form.sections.iter();
    let Some(timing) = sections.find(|section| section.style == Style::Timing) else {
        return html! {};
    };
    let is_blank = |field| editor.draft.text(field).trim().is_empty();
    if timing.fields.iter().all(is_blank) {
        return html! { p.hint { "Enter a cron expression, an interval or a time." } };
    }
    match dry_run(editor, timing).await {
        Ok(runs) => html! {
            ol { @for (at, local) in runs.next.iter().zip(&runs.next_local).take(RUNS_SHOWN) {
                li { (format_local(local)) " " span.soft { (relative_time(*at)) } }
            } }
            @for note in &runs.notes { p.hint { (note) } }
        },
        Err(error) => html! { p.bad { (without_position(&error.to_string())) } },
    }
}

/// Leaves out the other fields, so that the preview works before they are filled in.
async fn dry_run(editor: &Editor<'_>, timing: &FormSection) -> Result<NextRuns, PreviewError> {
    let Editor { visitor, draft, .. } = editor;
    let start = match draft.form.source {
        Some(_) => draft.stored.json.clone(),
        None => {
            let app = visitor.apps.first().map_or("preview", String::as_str);
            let id = Some(editor.placeholder("id")).filter(|id| !id.is_empty());
            let id = id.unwrap_or_else(|| format!("{app}@unnamed-schedule"));
            json!({ "id": id, "target": { "queue": app } }).to_string()
        }
    };
    let body = draft.apply(start, timing.fields.iter());
    let body = body.map_err(PreviewError::Fields)?;
    let (method, path) = editor.call();
    let path = format!("{path}?dry_run=true");
    let response = visitor.client.versioned(method, &path, Some(body), None);
    let runs = response.await.and_then(|(body, _)| parse_response(&body));
    runs.map_err(PreviewError::Api)
}

/// Shortens `Tue 2030-01-01T09:00:00+01:00[Europe/Berlin]` to `Tue 2030-01-01 09:00:00+01:00`.
fn format_local(local: &str) -> String {
    let (weekday, time) = local.split_once(' ').unwrap_or_default();
    let time = time.split('[').next().unwrap_or_default();
    format!("{weekday} {}", time.replace('T', " "))
}
