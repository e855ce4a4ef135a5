//! The receiver's message: the part of an error response that tells a person what went wrong.
//!
//! It is derived from the stored start of the response whenever it is shown, and is never stored
//! itself, so these rules may change between releases.

use super::history::AttemptEnd;
use crate::model::primitives::limits::MESSAGE_CHARS_MAX;

/// The JSON fields that hold a message, in lower case and without `_` and `-`.
const MESSAGE_FIELDS: [&str; 12] = [
    "message",
    "msg",
    "errmsg",
    "errormsg",
    "errormessage",
    "errordescription",
    "error",
    "errors",
    "exception",
    "detail",
    "title",
    "reason",
];
/// The same for an application's error code.
const CODE_FIELDS: [&str; 5] = ["code", "errcode", "errorcode", "declinecode", "subcode"];
/// The HTML elements whose content is not part of a page's text.
const HIDDEN_ELEMENTS: [&str; 3] = ["title", "style", "script"];

impl AttemptEnd {
    /// Returns the receiver's message on one line, if the attempt failed with a response body.
    pub(crate) fn message(&self) -> Option<String> {
        let error = self.error.as_deref()?;
        let message = extract(self.answer.as_deref()?);
        (!message.is_empty() && !error.contains(&message)).then_some(message)
    }
}

fn extract(body: &str) -> String {
    let body = body.trim_start_matches('\u{feff}').trim();
    let start = body.chars().take(9).collect::<String>().to_lowercase();
    let text = if body.starts_with(['{', '[']) {
        json_message(body)
    } else if start.starts_with("<html") || start == "<!doctype" {
        html_text(body)
    } else {
        String::new()
    };
    let text = if text.trim().is_empty() { body } else { &text };
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let line = Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ");
    match line.char_indices().nth(MESSAGE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

/// Joins the messages and codes at any depth. Scans instead of parsing, because a long body is cut
/// off.
fn json_message(json: &str) -> String {
    let mut parts: Vec<String> = Vec::new();
    let mut rest = json;
    while let Some((name, after)) = rest.find('"').and_then(|at| json_string(&rest[at..])) {
        rest = after;
        let Some(value) = after.trim_start().strip_prefix(':') else {
            continue;
        };
        let value = value.trim_start_matches(|c: char| c.is_whitespace() || c == '[');
        let text = json_string(value).map(|(text, _)| text).or_else(|| {
            let digits = value.find(|c: char| !c.is_ascii_digit() && c != '-')?;
            Some(value[..digits].to_owned())
        });
        let Some(text) = text.filter(|text| !text.is_empty()) else {
            continue;
        };
        let name = name.to_lowercase().replace(['_', '-'], "");
        let part = if CODE_FIELDS.contains(&&*name) {
            format!("code {text}")
        } else if MESSAGE_FIELDS.contains(&&*name) {
            text
        } else {
            continue;
        };
        if !parts.contains(&part) {
            parts.push(part);
        }
    }
    parts.join("; ")
}

/// Reads the JSON string at the start of `text`, which may be cut off. Also returns what follows it.
fn json_string(text: &str) -> Option<(String, &str)> {
    let inner = text.strip_prefix('"')?;
    let mut is_escaped = false;
    let end = inner.find(|c| {
        let is_end = c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    });
    let (raw, rest) = end.map_or((inner, ""), |end| (&inner[..end], &inner[end + 1..]));
    let decoded = serde_json::from_str(&format!("\"{raw}\""));
    Some((decoded.unwrap_or_else(|_| raw.to_owned()), rest))
}

/// Returns the visible text of an error page, or its title if the text was cut off.
fn html_text(html: &str) -> String {
    let mut text = String::new();
    let mut title = "";
    for (tag, after) in html.split('<').filter_map(|part| part.split_once('>')) {
        let name = tag.split_whitespace().next().unwrap_or_default();
        let name = name.to_lowercase();
        if name == "title" {
            title = after;
        } else if !HIDDEN_ELEMENTS.contains(&&*name) {
            text.extend([after, " "]);
        }
    }
    let text = if text.trim().is_empty() { title } else { &text };
    let entities = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&#39;", "'"),
        ("&nbsp;", " "),
        ("&amp;", "&"),
    ];
    (entities.iter()).fold(text.to_owned(), |text, (entity, c)| text.replace(entity, c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_message_in_common_error_bodies() {
        for (body, expected) in [
            ("card declined\r\n", "card declined"),
            ("<b>no</b> such\u{1b} order", "<b>no</b> such order"),
            (
                r#"{"timestamp":"2030-01-31T09:00:00Z","status":500,"error":"Internal Server Error","message":"db \"timeout\"","path":"/a"}"#,
                "Internal Server Error; db \"timeout\"",
            ),
            (
                r#"{"error": {"code": "card_declined", "message": "Declined"}, "id": "r1"}"#,
                "code card_declined; Declined",
            ),
            (
                r#"{"errcode":40001,"errmsg":"\u4f59\u989d\u4e0d\u8db3"}"#,
                "code 40001; 余额不足",
            ),
            (r#"{"errors":["too late"],"trace":"at a.b("#, "too late"),
            (r#"{"detail":"cut of"#, "cut of"),
            (
                r#"{"note":"\"message\":\"x\""}"#,
                r#"{"note":"\"message\":\"x\""}"#,
            ),
            (
                "<!DOCTYPE html><html><head><title>Error</title></head><body><pre>Cannot POST /a&amp;b</pre>",
                "Cannot POST /a&b",
            ),
            ("<html><title>Blocked</title><style>p { color", "Blocked"),
        ] {
            assert_eq!(extract(body), expected);
        }
    }

    #[test]
    fn cuts_a_long_message() {
        let longest = "ü".repeat(MESSAGE_CHARS_MAX);
        assert_eq!(extract(&longest), longest);
        assert_eq!(extract(&format!("{longest}x")), format!("{longest}…"));
    }
}
