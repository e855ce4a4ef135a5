//! Parses timestamps, durations and other JSON values in the formats of the public API.

use serde_json::Value;

/// Parses a timestamp, given as a number or in RFC 3339, to Unix milliseconds.
pub fn timestamp_ms(value: &Value) -> Option<u64> {
    match value {
        Value::Number(millis) => millis.as_u64(),
        Value::String(text) => {
            let instant: jiff::Timestamp = text.parse().ok()?;
            u64::try_from(instant.as_millisecond()).ok()
        }
        _ => None,
    }
}

/// Parses a duration, given as a number or as text such as `1h30m`, to milliseconds.
pub fn duration_ms(value: &Value) -> Option<u64> {
    let text = match value {
        Value::Number(millis) => return millis.as_u64(),
        Value::String(text) => text.as_str(),
        _ => return None,
    };
    if let Ok(millis) = text.parse() {
        return Some(millis);
    }
    let mut total = 0;
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit())?;
        let number: u64 = rest[..digits].parse().ok()?;
        rest = &rest[digits..];
        let letters = rest
            .find(|c: char| c.is_ascii_digit())
            .unwrap_or(rest.len());
        total += number
            * match &rest[..letters] {
                "d" => 86_400_000,
                "h" => 3_600_000,
                "m" => 60_000,
                "s" => 1_000,
                "ms" => 1,
                _ => return None,
            };
        rest = &rest[letters..];
    }
    (!text.is_empty()).then_some(total)
}

/// Returns the string, or an empty one for any other value.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the value as a number, or 0 if it is not one. Numeric strings are accepted, because
/// fencing tokens are encoded that way.
pub fn number(value: &Value) -> u64 {
    value
        .as_u64()
        .or_else(|| text(value).parse().ok())
        .unwrap_or(0)
}

/// Returns the array's elements, or none for any other value.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the `app` and `id` fields of an object.
pub fn task_key(task: &Value) -> (String, String) {
    (text(&task["app"]).to_owned(), text(&task["id"]).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn parses_numeric_and_text_forms() {
        assert_eq!(
            timestamp_ms(&json!("1970-01-01T00:00:01.250Z")),
            Some(1_250)
        );
        assert_eq!(timestamp_ms(&json!(7)), Some(7));
        assert_eq!(duration_ms(&json!("1h30m")), Some(5_400_000));
        assert_eq!(duration_ms(&json!("1s250ms")), Some(1_250));
        assert_eq!(duration_ms(&json!(5)), Some(5));
    }

    #[test]
    fn rejects_invalid_values() {
        for bad in [json!("soon"), json!(""), json!(null), json!("5x")] {
            assert_eq!(
                (timestamp_ms(&bad), duration_ms(&bad)),
                (None, None),
                "{bad}"
            );
        }
    }
}
