//! Displays JSON without parsing its values, so that numbers, escapes and field order stay as sent.

/// Indents valid JSON by two spaces per level.
pub fn indent(json: &str) -> String {
    /// Deeper levels are not indented further, which bounds the growth of the text.
    const LEVELS_MAX: usize = 16;
    let mut out = String::with_capacity(json.len() * 2);
    let mut level = 0_usize;
    let mut in_string = false;
    let mut escaped = false;
    let new_line = |out: &mut String, level: usize| {
        out.push('\n');
        out.extend(std::iter::repeat_n("  ", level.min(LEVELS_MAX)));
    };
    for c in json.chars() {
        if in_string {
            out.push(c);
            in_string = escaped || c != '"';
            escaped = !escaped && c == '\\';
            continue;
        }
        let is_first_item = out.ends_with(['{', '[']);
        match c {
            _ if c.is_ascii_whitespace() => continue,
            '}' | ']' => {
                level = level.saturating_sub(1);
                if !is_first_item {
                    new_line(&mut out, level);
                }
            }
            _ if is_first_item => new_line(&mut out, level),
            _ => {}
        }
        out.push(c);
        match c {
            '"' => in_string = true,
            '{' | '[' => level += 1,
            ',' => new_line(&mut out, level),
            ':' => out.push(' '),
            _ => {}
        }
    }
    out
}

/// Returns a JSON string as plain text, and any other value as it was sent.
pub fn text_or_json(json: &str) -> String {
    serde_json::from_str(json).unwrap_or_else(|_| json.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indents_like_serde_json() {
        let json = r#"{"a": [1, [], {}, {"b": null}], "c": "x\\", "d": "\", {[: "}"#;
        let value: serde_json::Value = serde_json::from_str(json).unwrap();
        assert_eq!(indent(json), format!("{value:#}"));
    }

    #[test]
    fn keeps_values_as_sent() {
        for value in ["202612250630001234567", "1e999", "1.10", r#""\ud83d""#] {
            assert_eq!(indent(&format!("[{value}]")), format!("[\n  {value}\n]"));
            assert_eq!(text_or_json(value), value);
        }
    }
}
