//! Prints a single task.

use anyhow::Result;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::TaskNameArgs;
use crate::cli::client::{ApiClient, ApiResponse};
use crate::cli::output::{cell, error_cell, escape_inline, print_fields};
use horolog::api::display_outcome;
use horolog::api::response_types::{TargetDto, TaskEvents, TaskView};

const NAME_WIDTH: usize = 12;

/// Returns true if the response to a write request says that its task has already been purged.
fn is_purged(response: &ApiResponse) -> bool {
    response.text.trim() == "{}"
}

/// Returns the task in a response, unless it has been purged.
pub fn parse_task(response: &ApiResponse) -> Result<Option<TaskView>> {
    (!is_purged(response)).then(|| response.parse()).transpose()
}

/// Prints the task in a response, one field per line.
pub fn print_task(response: &ApiResponse) -> Result<()> {
    if is_purged(response) {
        response.print(|_: &IgnoredAny| print_fields(NAME_WIDTH, &[("target", " ".into())]))
    } else {
        response.print(|task| print_task_fields(task, None))
    }
}

/// Prints a task, with the receiver's message if it has an error.
pub async fn get(server: &ApiClient, name: &TaskNameArgs) -> Result<()> {
    let response = server.get(name.path()).await?;
    let mut message = None;
    if !server.as_json
        && let Some(error) = response.parse::<TaskView>()?.error
    {
        let history: TaskEvents = server.get(name.sub_path("events")).await?.parse()?;
        let mut events = history.events.into_iter();
        let cause = events.rfind(|event| event.error.as_deref() == Some(&*error));
        message = cause.and_then(|event| event.message);
    }
    response.print(|task| print_task_fields(task, message.as_deref()))
}

fn print_task_fields(task: &TaskView, message: Option<&str>) {
    let label = |(key, value)| format!("{}={}", cell(key), cell(value));
    let labels: Vec<_> = task.labels.iter().map(label).collect();
    let json =
        |raw: &Option<Box<RawValue>>| escape_inline(raw.as_deref().map_or("", RawValue::get));
    let mut fields = vec![
        ("app", cell(&task.app)),
        ("id", cell(&task.id)),
        ("stage", cell(&task.stage)),
        ("due_at", cell(&task.due_at)),
        ("attempt", cell(&task.attempt)),
        ("created_at", cell(&task.created_at)),
        ("finished_at", cell(&task.finished_at)),
        (
            "outcome",
            cell(&task.outcome.as_deref().map(display_outcome)),
        ),
        ("error", error_cell(task.error.as_deref(), message)),
        ("owner", cell(&task.owner)),
        ("index", cell(&task.index)),
        ("target", escape_inline(&describe_target(&task.target))),
        ("priority", cell(&task.target.priority)),
        ("payload", json(&task.target.payload)),
        ("params", json(&task.target.params)),
        ("labels", labels.join(" ")),
    ];
    if let Some(result) = &task.result {
        fields.push(("result", escape_inline(result)));
    }
    if let Some(successor) = &task.successor {
        let target = escape_inline(&describe_target(&successor.target));
        fields.push((
            "successor",
            format!("{target}, due at {}", successor.due_at),
        ));
    }
    print_fields(NAME_WIDTH, &fields);
}

/// Describes a target in a few words, without its payload.
pub fn describe_target(target: &TargetDto) -> String {
    match (&target.http, &target.queue) {
        (Some(http), _) => format!(
            "{} {}",
            http.method.as_deref().unwrap_or_default(),
            http.url
        ),
        (None, Some(queue)) => {
            let key = target.key.iter().map(|key| format!(", key {key}"));
            let invoke = target.invoke.iter().map(|invoke| format!(": {invoke}"));
            format!("queue {queue}{}", String::from_iter(key.chain(invoke)))
        }
        (None, None) => target.invoke.clone().unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describes_each_type_of_target() {
        let describe = |json| describe_target(&serde_json::from_str(json).unwrap());
        assert_eq!(
            describe(r#"{"http":{"method":"PUT","url":"http://a/"}}"#),
            "PUT http://a/"
        );
        assert_eq!(
            describe(r#"{"queue":"mail","key":"acme","invoke":"a.b()"}"#),
            "queue mail, key acme: a.b()"
        );
        assert_eq!(describe(r#"{"invoke":"a.b()"}"#), "a.b()");
    }
}
