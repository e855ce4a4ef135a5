//! Classifies API responses as operation results for the test history.
//!
//! | response | result |
//! |---|---|
//! | 2xx | ok |
//! | 4xx, or 503, which guarantees no effect | fail |
//! | any other, none or truncated | unknown |
//!
//! After an unknown result, the client continues under a new process id in the history, as in
//! Jepsen.

use serde_json::{Map, Value, json};

/// Returns the operation's result (`ok`, `fail` or `unknown`) and the response fields that the
/// checkers use.
pub fn classify_response(status: u16, decided: Option<u64>, body: &Value) -> (&'static str, Value) {
    let mut fields = checked_fields(body);
    fields["status"] = json!(status);
    if let Some(index) = decided {
        fields["decided"] = json!(index);
    }
    if let 200..=299 = status {
        return ("ok", fields);
    }
    let kind = body["type"].as_str().unwrap_or_default();
    fields["problem"] = json!(kind.rsplit('/').next());
    fields["detail"] = body["detail"].clone();
    match status {
        400..=499 | 503 => ("fail", fields),
        _ => ("unknown", fields),
    }
}

/// Extracts the fields of a task or bulk response that the checkers use.
pub fn checked_fields(body: &Value) -> Value {
    let mut fields = Map::new();
    for name in [
        "app", "id", "index", "stage", "attempt", "outcome", "examined", "matched", "changed",
        "skipped", "next",
    ] {
        if !body[name].is_null() {
            fields.insert(name.into(), body[name].clone());
        }
    }
    let due = body["due_at"]
        .as_str()
        .and_then(|text| text.parse::<jiff::Timestamp>().ok());
    if let Some(due) = due {
        fields.insert("due_at".into(), json!(due.as_millisecond()));
    }
    Value::Object(fields)
}
