//! The `map` setting: a task template whose placeholders refer to parts of a record.

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::id::to_id;
use super::json::raw;
use super::placeholder::{Part, TemplateText};
use super::source::SourceRecord;
use crate::api::RawFields;
use crate::bridge::error::{InvalidPlaceholder, InvalidSection, RecordError};
use crate::bridge::time_format::{TimeFormat, TimeUnit};

/// The fields whose template may be a [`TimeTemplate`].
const TIME_FIELDS: [&str; 2] = ["due_at", "expires_at"];

/// A placeholder for a time that has no UTC offset, or is not in milliseconds.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TimeTemplate {
    from: String,
    zone: Option<String>,
    #[serde(default)]
    unit: TimeUnit,
}

/// Returns the placeholder and format of the field `name`, if its template is a [`TimeTemplate`].
pub fn time_format(
    name: &str,
    template: &Value,
) -> Result<Option<(String, TimeFormat)>, InvalidSection> {
    if !TIME_FIELDS.contains(&name) || !template.is_object() {
        return Ok(None);
    }
    let TimeTemplate { from, zone, unit } =
        TimeTemplate::deserialize(template).map_err(|source| InvalidSection::TimeTemplate {
            field: name.to_owned(),
            source,
        })?;
    let format =
        TimeFormat::new(zone.as_deref(), unit).map_err(|error| InvalidSection::TimeZone {
            field: name.to_owned(),
            source: Box::new(error),
        })?;
    Ok(Some((from, format)))
}

/// Fills a task template from a record and its JSON `value`.
pub fn fill_template(
    template: &Map<String, Value>,
    record: &SourceRecord,
    value: &RawValue,
) -> Result<RawFields, RecordError> {
    let mut fields = RawFields::new();
    for (name, template) in template {
        let invalid = |reason| RecordError::InvalidTime {
            field: name.clone(),
            reason,
        };
        let filled = match time_format(name, template).map_err(|error| invalid(error.into()))? {
            None => fill(template, record, value)?,
            Some((from, format)) => {
                let found = fill(&from.into(), record, value)?;
                let time = found.map(|found| format.parse(found.get().trim_matches('"')));
                let time = time.transpose().map_err(|error| invalid(error.into()))?;
                time.map(|time| raw(&time))
            }
        };
        fields.extend(filled.map(|filled| (name.clone(), filled)));
    }
    Ok(fields)
}

/// Returns `None` if the template is an optional placeholder without a value.
fn fill(
    template: &Value,
    record: &SourceRecord,
    value: &RawValue,
) -> Result<Option<Box<RawValue>>, RecordError> {
    Ok(Some(match template {
        Value::String(text) => match TemplateText::parse(text)? {
            TemplateText::Literal(text) => raw(&text),
            TemplateText::Placeholder { part, is_optional } => {
                return match resolve(part, record, value) {
                    None if !is_optional => Err(RecordError::MissingValue {
                        placeholder: text.clone(),
                    }),
                    found => Ok(found),
                };
            }
        },
        Value::Object(fields) => {
            let mut filled = RawFields::new();
            for (name, field) in fields {
                filled.extend(fill(field, record, value)?.map(|field| (name.clone(), field)));
            }
            raw(&filled)
        }
        Value::Array(items) => {
            let items = items
                .iter()
                .filter_map(|item| fill(item, record, value).transpose());
            raw(&items.collect::<Result<Vec<_>, _>>()?)
        }
        other => raw(other),
    }))
}

/// Checks every string in a template.
pub fn check_placeholders(template: &Value) -> Result<(), InvalidPlaceholder> {
    match template {
        Value::String(text) => TemplateText::parse(text).map(drop),
        Value::Object(fields) => fields.values().try_for_each(check_placeholders),
        Value::Array(items) => items.iter().try_for_each(check_placeholders),
        _ => Ok(()),
    }
}

/// Returns a part of a record, whose JSON is `value`.
fn resolve(part: Part<'_>, record: &SourceRecord, value: &RawValue) -> Option<Box<RawValue>> {
    // Escape bytes that are not UTF-8, because a lossy conversion would merge distinct values.
    let text = |bytes: &[u8]| match std::str::from_utf8(bytes) {
        Ok(text) => raw(&text),
        Err(_) => raw(&to_id(bytes)),
    };
    match part {
        Part::Key => record.key.as_deref().map(text),
        Part::Header(name) => {
            let header = record.headers.iter().find(|(header, _)| header == name);
            header.map(|(_, value)| text(value))
        }
        Part::Value(steps) => {
            let found = steps.into_iter().try_fold(value, child)?;
            (found.get() != "null").then(|| found.to_owned())
        }
    }
}

/// Returns an array's element or an object's field.
fn child<'a>(value: &'a RawValue, step: &str) -> Option<&'a RawValue> {
    if value.get().starts_with('[') {
        let items: Vec<&RawValue> = serde_json::from_str(value.get()).ok()?;
        return items.get(step.parse::<usize>().ok()?).copied();
    }
    let fields: std::collections::BTreeMap<String, &RawValue> =
        serde_json::from_str(value.get()).ok()?;
    fields.get(step).copied()
}
