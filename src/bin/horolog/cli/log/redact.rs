//! Redacts payloads in exported events, because exports are attached to reports that third parties
//! read.
//!
//! Names, labels, times, hosts and paths are kept. Bodies and similar values are replaced by their
//! length, because a bug may depend on it.

use serde_json::{Map, Value};

use horolog::model::MASK;

/// Names of the event fields that hold user data sent to or received from a task's target, and so
/// must be redacted.
const PAYLOAD_FIELDS: [&str; 5] = ["params", "result", "answer", "spec", "task"];

/// Redacts all payloads in an event.
pub(super) fn redact_payloads(event: &mut Value) {
    match event {
        Value::Object(fields) => fields
            .iter_mut()
            .for_each(|(name, value)| redact_field(name, value)),
        Value::Array(items) => items.iter_mut().for_each(redact_payloads),
        _ => {}
    }
}

fn redact_field(name: &str, value: &mut Value) {
    match (name, value) {
        // Do not redact labels, even if a user-defined label has the name of a payload field such
        // as `result`.
        ("labels", _) => {}
        ("headers", Value::Object(headers)) => replace_strings(headers, |_| MASK.to_owned()),
        ("body", Value::Object(body)) => replace_strings(body, masked),
        ("url", Value::String(url)) => *url = redact_url(url),
        ("invoke", Value::String(invoke)) => *invoke = redact_invoke(invoke),
        (name, Value::String(text)) if PAYLOAD_FIELDS.contains(&name) => *text = masked(text),
        (_, value) => redact_payloads(value),
    }
}

fn replace_strings(fields: &mut Map<String, Value>, replace: impl Fn(&str) -> String) {
    for value in fields.values_mut() {
        if let Value::String(text) = value {
            *text = replace(text);
        }
    }
}

fn masked(text: &str) -> String {
    format!("{MASK} ({} bytes)", text.len())
}

/// Strips the parts of a URL that may hold credentials: the user info and the query.
fn redact_url(url: &str) -> String {
    let (start, query) = url
        .split_once('?')
        .map_or((url, ""), |(start, _)| (start, "?***"));
    let Some((scheme, rest)) = start.split_once("://") else {
        return format!("{start}{query}");
    };
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
    format!("{scheme}://{host}{path}{query}")
}

/// Masks the arguments in a handler call such as `bean.method("secret")`.
fn redact_invoke(invoke: &str) -> String {
    match invoke.split_once('(') {
        Some((name, _)) => format!("{name}({MASK})"),
        None => invoke.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn redacts_payloads_and_keeps_metadata() {
        let mut event = json!({
            "key": { "app": "shop", "id": "a" }, "result": "s3cret",
            "spec": { "labels": { "order": "17", "result": "ok" }, "target": { "http": {
                "url": "https://u:s3cret@a.example:1/b?token=s3cret", "body": { "text": "s3cret" },
                "headers": { "x-shop": "s3cret" }, "timeout": "3s",
            } }, "next": { "on_success": { "spec": { "target": { "handler": {
                "invoke": "a.b('s3cret')", "params": "{\"a\": \"s3cret\"}",
            } } } } } },
        });
        redact_payloads(&mut event);
        let text = event.to_string();
        assert!(!text.contains("s3cret"), "{text}");
        let http = &event["spec"]["target"]["http"];
        assert_eq!(http["url"], "https://a.example:1/b?***");
        assert_eq!(http["body"]["text"], "*** (6 bytes)");
        assert_eq!(http["timeout"], "3s");
        assert_eq!(event["spec"]["labels"]["order"], "17");
        assert_eq!(event["spec"]["labels"]["result"], "ok");
        let next = &event["spec"]["next"]["on_success"]["spec"]["target"]["handler"];
        assert_eq!(next["invoke"], "a.b(***)");
    }

    #[test]
    fn redacts_undecodable_spec() {
        let mut event = json!({ "spec": "00ff", "body": "empty" });
        redact_payloads(&mut event);
        assert_eq!(event, json!({ "spec": "*** (4 bytes)", "body": "empty" }));
    }
}
