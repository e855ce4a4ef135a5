//! Converts between a field's JSON value and the text that the visitor edits.

use serde_json::value::RawValue;
use serde_json::{Map, Number, Value};

use super::field::{Field, FieldKind};
use super::field_error::FieldError;
use super::{durations, json_paths};
use crate::console::layout::json_text::text_or_json;
use crate::model::Span;

/// Returns the text for a JSON value. A value that the field's notation cannot express, such as a
/// label with a line break, is shown as JSON, which [`parse`] also accepts.
pub fn show(field: &Field, json: &str) -> String {
    let value = serde_json::from_str::<Value>(json).ok();
    let plain = |value: &Value| text_or_json(&value.to_string());
    let text = match (field.kind, &value) {
        (FieldKind::Variant(variants), _) => {
            let mut keys = variants.iter().map(|(key, _)| *key);
            let key = keys.find(|key| json_paths::get(json, key).is_some());
            return key.unwrap_or_default().to_owned();
        }
        (FieldKind::Text | FieldKind::Zone | FieldKind::Choice(_), _) => return text_or_json(json),
        (FieldKind::Duration, _) => {
            // A stored bare number gets its unit.
            let text = text_or_json(json);
            return text.parse().map_or(text, |millis| Span(millis).to_string());
        }
        (FieldKind::Flag, Some(Value::Bool(false))) => return String::new(),
        (FieldKind::Lines | FieldKind::Words | FieldKind::Numbers, Some(Value::Array(items))) => {
            let separator = if field.kind == FieldKind::Lines {
                "\n"
            } else {
                ", "
            };
            Vec::from_iter(items.iter().map(plain)).join(separator)
        }
        (FieldKind::Pairs(separator), Some(Value::Object(pairs))) => {
            let line = |(name, value)| format!("{name}{separator}{}", plain(value));
            Vec::from_iter(pairs.iter().map(line)).join("\n")
        }
        (FieldKind::JsonOrText, Some(Value::String(text))) if !text.is_empty() => text.clone(),
        _ => return json.to_owned(),
    };
    let parsed = parse(field, &normalize(field, &text)).ok().flatten();
    if text.is_empty() || parsed.and_then(|json| serde_json::from_str(&json).ok()) == value {
        text
    } else {
        json.to_owned()
    }
}

/// Undoes and anticipates what browsers do to the text of a form control, so that an untouched
/// field compares equal to what was shown.
pub fn normalize(field: &Field, text: &str) -> String {
    let line_break = if field.rows > 1 { "\n" } else { "" };
    let text = text.replace("\r\n", "\n").replace(['\r', '\n'], line_break);
    text.replace('\0', "\u{fffd}")
}

/// Returns the JSON value of a field's text, or `None` if it is blank.
pub fn parse(field: &Field, typed: &str) -> Result<Option<String>, FieldError> {
    let text = typed.trim();
    if text.is_empty() {
        return Ok(None);
    }
    let json = || serde_json::from_str::<&RawValue>(text).map(|json| json.get().to_owned());
    let items = |separators: &'static [char]| {
        let items = text.split(separators).map(str::trim);
        items.filter(|item| !item.is_empty())
    };
    let number = |text: &str| {
        let number = text.parse::<Number>().map(Value::Number);
        number.map_err(|_| FieldError::NotANumber(text.to_owned()))
    };
    let looks_like_json = text.starts_with(['{', '[']);
    let value = match field.kind {
        FieldKind::Text | FieldKind::Zone | FieldKind::Choice(_) => text.into(),
        FieldKind::Duration => durations::normalize(text)?.into(),
        FieldKind::Hidden if !looks_like_json => text.into(),
        FieldKind::Number => number(text)?,
        FieldKind::Flag => true.into(),
        FieldKind::JsonOrText if !looks_like_json && json().is_err() => typed.into(),
        FieldKind::JsonOrText => return json().map(Some).map_err(FieldError::JsonOrText),
        FieldKind::Lines if !looks_like_json => items(&['\n']).collect(),
        FieldKind::Words if !looks_like_json => items(&[',', '\n']).collect(),
        FieldKind::Numbers if !looks_like_json => {
            items(&[',']).map(number).collect::<Result<_, _>>()?
        }
        FieldKind::Pairs(separator) if !looks_like_json => parse_pairs(items(&['\n']), separator)?,
        _ => return json().map(Some).map_err(FieldError::Json),
    };
    Ok(Some(Value::to_string(&value)))
}

fn parse_pairs<'a>(
    lines: impl Iterator<Item = &'a str>,
    separator: &str,
) -> Result<Value, FieldError> {
    let mut pairs = Map::new();
    for line in lines {
        let Some((name, value)) = line.split_once(separator.trim()) else {
            return Err(FieldError::NotAPair {
                line: line.to_owned(),
                separator: separator.to_owned(),
            });
        };
        let name = name.trim();
        if pairs.insert(name.into(), value.trim().into()).is_some() {
            return Err(FieldError::DuplicateName(name.to_owned()));
        }
    }
    Ok(pairs.into())
}

#[cfg(test)]
mod tests {
    use super::super::field::field;
    use super::*;

    #[test]
    fn values_round_trip_through_text() {
        for (kind, json, text) in [
            (
                FieldKind::Lines,
                r#"["0 1,2 * * *","@daily"]"#,
                Some("0 1,2 * * *\n@daily"),
            ),
            (FieldKind::Numbers, "[404,410]", Some("404, 410")),
            (
                FieldKind::Pairs("="),
                r#"{"a":"b=c","d":""}"#,
                Some("a=b=c\nd="),
            ),
            (FieldKind::Pairs("="), r#"{"a=b":"c"}"#, None),
            (FieldKind::Pairs(": "), r#"{"a":"two\nlines"}"#, None),
            (FieldKind::JsonOrText, r#"" 订单 ""#, Some(" 订单 ")),
            (FieldKind::JsonOrText, r#""123""#, None),
            (FieldKind::JsonOrText, r#""{oops""#, None),
            (FieldKind::JsonOrText, r#""""#, None),
            (
                FieldKind::JsonOrText,
                r#"{"n": 202612250630001234567,"s":"\ud83d"}"#,
                None,
            ),
        ] {
            let field = field("f", "F", kind);
            let shown = show(&field, json);
            assert_eq!(shown, text.unwrap_or(json));
            assert_eq!(parse(&field, &shown).unwrap().unwrap(), json);
        }
    }

    #[test]
    fn rejects_malformed_text() {
        for (kind, text) in [
            (FieldKind::Number, "ten"),
            (FieldKind::Numbers, "404, gone"),
            (FieldKind::Pairs("="), "a"),
            (FieldKind::Pairs("="), "a=1\na=2"),
            (FieldKind::Json, "a"),
            (FieldKind::JsonOrText, "{\"a\": 1,}"),
        ] {
            assert!(parse(&field("f", "F", kind), text).is_err(), "{text}");
        }
    }
}
