//! Durations without a unit. They mean milliseconds, whereas their authors often mean seconds.
//!
//! The duration fields of a request are taken from the OpenAPI schemas, so a new field is covered,
//! and a user's own `timeout` in a body or in `params` is not.

use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::LazyLock;
use utoipa::{PartialSchema as _, ToSchema};

use super::json_file::{JsonFile, fields};
use super::output::print_warning;
use horolog::api::Submission;
use horolog::api::response_types::{DefinitionView, RuleSettings};
use horolog::model::Span;

/// Follow-up tasks nest without a limit in the schema. The server accepts far fewer levels.
const DEPTH_MAX: usize = 64;
/// What precedes an interval in a cron expression.
const EVERY: &str = "@every";

/// A duration field that lacks a unit.
pub struct UnitlessField<'a> {
    /// The field's value, as a slice of the request.
    pub value: &'a str,
    pub warning: String,
}

/// The schemas of the requests that a user can write as JSON, and those that they refer to.
struct Schemas {
    requests: Value,
    by_name: BTreeMap<String, Value>,
}

static SCHEMAS: LazyLock<Schemas> = LazyLock::new(|| {
    let mut named = Vec::new();
    DefinitionView::schemas(&mut named);
    Submission::schemas(&mut named);
    RuleSettings::schemas(&mut named);
    let requests = [
        DefinitionView::schema(),
        Submission::schema(),
        RuleSettings::schema(),
    ];
    Schemas {
        requests: json!({ "oneOf": requests }),
        by_name: named
            .into_iter()
            .map(|(name, schema)| (name, json!(schema)))
            .collect(),
    }
});

/// Returns a warning if `text` has a number without a unit. It may be a duration, a list of them,
/// or an interval such as `90s phase 10s`.
pub fn check_duration(subject: &str, text: &str) -> Option<String> {
    let span = text.split([' ', '\t', ',']).find_map(bare_number)?;
    let number = span.0;
    let same = if span < Span::seconds(1) {
        String::new()
    } else {
        format!(" ({span})")
    };
    Some(format!(
        "{subject} {number} has no unit, so it means {number} ms{same}; write {number}s for \
         seconds, or {number}ms"
    ))
}

/// Like [`check_duration`], for a cron expression.
pub fn check_cron(subject: &str, expression: &str) -> Option<String> {
    let (_, interval) = split_at_interval(expression)?;
    check_duration(&format!("{subject} {EVERY}"), interval)
}

/// Finds the durations without a unit in a schedule, a task, a notification rule, or a patch of one.
pub fn check_request(request: &str) -> Vec<UnitlessField<'_>> {
    let mut found = Vec::new();
    visit(&[&SCHEMAS.requests], request, "", DEPTH_MAX, &mut found);
    found
}

/// Warns about the durations without a unit in `request`, a slice of `file`.
pub fn warn_about_file(file: &JsonFile, request: &str) {
    for field in check_request(request) {
        print_warning(&format!(
            "{}: {}",
            file.position(field.value),
            field.warning
        ));
    }
}

/// Returns a field of a schedule as it is shown. The server stores intervals as they were written,
/// so their units may have to be added.
pub fn with_units(field: &str, value: &RawValue) -> Box<RawValue> {
    let shown = match field {
        "every" => {
            serde_json::from_str(value.get()).map(|text: String| json!(interval_with_units(&text)))
        }
        "crons" => serde_json::from_str(value.get())
            .map(|crons: Vec<String>| json!(crons_with_units(&crons))),
        _ => return value.to_owned(),
    };
    let shown = shown.and_then(|shown| serde_json::value::to_raw_value(&shown));
    shown.unwrap_or_else(|_| value.to_owned())
}

pub fn interval_with_units(interval: &str) -> String {
    let with_unit = |word: &str| bare_number(word).map_or(word.to_owned(), |span| span.to_string());
    Vec::from_iter(interval.split(' ').map(with_unit)).join(" ")
}

pub fn crons_with_units(crons: &[String]) -> Vec<String> {
    let with_units = |cron: &String| match split_at_interval(cron) {
        Some((start, interval)) => format!("{start}{}", interval_with_units(interval)),
        None => cron.clone(),
    };
    crons.iter().map(with_units).collect()
}

/// Zero is the same in every unit.
fn bare_number(word: &str) -> Option<Span> {
    word.parse().ok().filter(|number| *number > 0).map(Span)
}

fn split_at_interval(expression: &str) -> Option<(&str, &str)> {
    let start = expression.to_ascii_lowercase().find(EVERY)?;
    Some(expression.split_at(start + EVERY.len()))
}

/// Checks `value`, which may match any of `schemas`.
fn visit<'a>(
    schemas: &[&'static Value],
    value: &'a str,
    path: &str,
    depth: usize,
    found: &mut Vec<UnitlessField<'a>>,
) {
    if schemas.is_empty() || depth == 0 {
        return;
    }
    let (schemas, is_duration) = alternatives(schemas);
    let below = |pick: &dyn Fn(&'static Value) -> &'static Value| {
        Vec::from_iter(
            schemas
                .iter()
                .map(|schema| pick(schema))
                .filter(|inner| inner.is_object()),
        )
    };
    if value.starts_with('{') {
        for (name, inner) in fields(value) {
            let schemas = below(&|schema| &schema["properties"][&name]);
            let path = format!("{path}.{name}");
            visit(
                &schemas,
                inner.get(),
                path.trim_start_matches('.'),
                depth - 1,
                found,
            );
        }
    } else if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(value) {
        let schemas = below(&|schema| &schema["items"]);
        for item in items {
            visit(&schemas, item.get(), path, depth - 1, found);
        }
    } else {
        let text = serde_json::from_str(value).unwrap_or_else(|_| value.to_owned());
        let subject = format!("`{path}`:");
        let warning = match path {
            "crons" => check_cron(&subject, &text),
            _ if is_duration || path == "every" => check_duration(&subject, &text),
            _ => None,
        };
        found.extend(warning.map(|warning| UnitlessField { value, warning }));
    }
}

/// Resolves references and unions. Also returns whether one of the alternatives is a duration.
fn alternatives(schemas: &[&'static Value]) -> (Vec<&'static Value>, bool) {
    let mut pending = schemas.to_vec();
    let mut resolved = Vec::new();
    let mut is_duration = false;
    while let Some(schema) = pending.pop() {
        if let Some(name) = schema["$ref"]
            .as_str()
            .and_then(|path| path.rsplit('/').next())
        {
            is_duration |= name == Span::name();
            pending.extend(SCHEMAS.by_name.get(name));
        }
        for union in ["oneOf", "anyOf", "allOf"] {
            pending.extend(schema[union].as_array().into_iter().flatten());
        }
        resolved.push(schema);
    }
    (resolved, is_duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_durations_but_not_user_data() {
        let request = r#"{
            "every": "90s phase 1", "crons": ["5 * * * *", "@every 2"], "misfire": 3, "jitter": 0,
            "max_runs": 99, "params": {"timeout": 99}, "labels": {"delay": "99"},
            "catch_up": {"all": {"window": "4", "max": 99}},
            "target": {"http": {"timeout": 5, "body": {"timeout": 99}}},
            "retry": {"attempts": 99, "jitter": 9, "backoff": {"list": ["1s", 6]}},
            "on_failure": {"delay": 7, "on_success": {"target": {"timeout": 8}}}, "cooldown": 10
        }"#;
        let mut found = Vec::from_iter(check_request(request).iter().map(|field| field.value));
        found.sort_unstable();
        assert_eq!(
            found.join(" "),
            r#""4" "90s phase 1" "@every 2" 10 3 5 6 7 8"#
        );
    }

    #[test]
    fn adds_units_to_intervals_only() {
        assert_eq!(interval_with_units("3600 phase 100"), "3s600ms phase 100ms");
        let crons = ["5 * * * *".to_owned(), "@every 60000".to_owned()];
        assert_eq!(crons_with_units(&crons), ["5 * * * *", "@every 1m"]);
    }
}
