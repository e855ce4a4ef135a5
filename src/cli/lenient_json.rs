//! Lenient parsing of responses that embed arbitrary JSON, such as a task's body.

use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Maximum nesting depth of a task's own fields.
pub const TASK_DEPTH_MAX: usize = 6;

/// Parses JSON, keeping as text any part that is nested too deeply or has a number too large for a
/// [`Value`].
pub fn parse_lenient(text: &str, depth: usize) -> Value {
    if let Ok(value) = serde_json::from_str(text) {
        return value;
    }
    if depth == 0 {
        return text.into();
    }
    if let Ok(fields) = serde_json::from_str::<BTreeMap<String, Box<RawValue>>>(text) {
        let inner = |(name, part): (_, Box<RawValue>)| (name, parse_lenient(part.get(), depth - 1));
        return Value::Object(fields.into_iter().map(inner).collect());
    }
    match serde_json::from_str::<Vec<Box<RawValue>>>(text) {
        Ok(items) => items
            .iter()
            .map(|item| parse_lenient(item.get(), depth - 1))
            .collect(),
        Err(_) => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_unrepresentable_json_as_text() {
        let deep = format!("{}1e400{}", "[".repeat(200), "]".repeat(200));
        let task = format!(r#"{{"id":"a","target":{{"http":{{"body":{deep}}}}}}}"#);
        let parsed = parse_lenient(&task, TASK_DEPTH_MAX);
        assert_eq!(parsed["id"], "a");
        assert!(parsed["target"]["http"]["body"].is_array());
        assert_eq!(parse_lenient("no JSON", TASK_DEPTH_MAX), Value::Null);
    }
}
