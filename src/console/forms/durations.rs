//! Reads durations in forms. The API takes a bare number as milliseconds, which people rarely mean,
//! so a form requires a unit.

use serde_json::Value;

use super::field_error::FieldError;
use crate::model::Span;

/// Accepts the API's notation, and also what pages print, such as `1 h 30 min`. Returns the former.
/// Other text is left for the API to judge.
pub fn normalize(text: &str) -> Result<String, FieldError> {
    if Span::from_text(text).is_err()
        && let Ok(parts) = text.parse::<jiff::Span>()
        && let Ok(duration) = parts.to_duration(jiff::SpanRelativeTo::days_are_24_hours())
        && let Ok(millis) = u64::try_from(duration.as_millis())
    {
        return Ok(Span(millis).to_string());
    }
    text.split_whitespace().try_for_each(require_unit)?;
    Ok(text.to_owned())
}

fn require_unit(word: &str) -> Result<(), FieldError> {
    match word.parse::<f64>() {
        Ok(number) if number != 0.0 && number.is_finite() => {
            Err(FieldError::NoUnit(word.to_owned()))
        }
        _ => Ok(()),
    }
}

/// Checks the intervals among cron expressions, such as `@every 90s`.
pub fn check_crons(lines: &str) -> Result<(), FieldError> {
    let intervals = lines
        .lines()
        .filter(|line| line.to_lowercase().contains("@every"));
    (intervals.flat_map(str::split_whitespace)).try_for_each(require_unit)
}

/// Checks JSON in which every value is a duration, except those of the fields `counts`.
pub fn check_json(value: &Value, counts: &[&str]) -> Result<(), FieldError> {
    match value {
        Value::Number(number) => require_unit(&number.to_string()),
        Value::String(text) => require_unit(text.trim()),
        Value::Array(items) => items.iter().try_for_each(|item| check_json(item, counts)),
        Value::Object(fields) => (fields.iter())
            .filter(|(name, _)| !counts.contains(&name.as_str()))
            .try_for_each(|(_, value)| check_json(value, counts)),
        Value::Null | Value::Bool(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::durations::{exact_duration, format_duration};

    #[test]
    fn reads_what_pages_print() {
        for span in [250, 1_500, 61_000, 600_000, 90_000_000].map(Span) {
            for text in [
                exact_duration(span),
                format_duration(span),
                span.to_string(),
            ] {
                assert_eq!(Span::parse(&normalize(&text).unwrap()), Ok(span), "{text}");
            }
        }
    }

    #[test]
    fn requires_a_unit_wherever_a_duration_can_be() {
        assert_eq!(normalize("90s phase 10s").unwrap(), "90s phase 10s");
        assert_eq!(normalize("0").unwrap(), "0");
        assert!(normalize("3600").is_err() && normalize("90s phase 10").is_err());
        assert!(check_crons("0 3 * * *\n@every 90s").is_ok() && check_crons("@every 90").is_err());
        let check = |json: &str| check_json(&json.parse().unwrap(), &["factor"]).is_ok();
        assert!(check(r#"{"exponential":{"first":"1s","factor":2}}"#));
        assert!(!check(r#"{"list":["1s",30]}"#) && !check(r#"{"fixed":"30"}"#));
    }
}
