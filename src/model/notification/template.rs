//! Body templates: JSON with placeholders such as `{{error}}` in its strings.
//!
//! In valid JSON, `{{` can occur only inside a string. Substituting escaped values in the text
//! therefore cannot change the structure, and leaves the rest of the template byte for byte.

use serde_json::Value;

use crate::model::primitives::limits::PLACEHOLDERS_MAX;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("a placeholder is not closed with }}}}")]
    Unclosed,
    #[error("unknown placeholder {name:?}; use one of {known}")]
    UnknownName { name: String, known: String },
    #[error("unknown filter {0:?}; the only one is html")]
    UnknownFilter(String),
    #[error("at most {PLACEHOLDERS_MAX} placeholders are allowed")]
    TooMany,
}

/// Replaces each placeholder with the field of that name in the object `values`.
pub fn render(template: &str, values: &Value) -> Result<String, TemplateError> {
    let mut pieces = template.split("{{");
    let mut body = pieces.next().unwrap_or_default().to_owned();
    for (number, piece) in pieces.enumerate() {
        if number == PLACEHOLDERS_MAX {
            return Err(TemplateError::TooMany);
        }
        let closed = piece
            .split_once("}}")
            .filter(|(inner, _)| !inner.contains('"'));
        let (placeholder, rest) = closed.ok_or(TemplateError::Unclosed)?;
        let quoted = Value::from(evaluate(placeholder, values)?).to_string();
        body.extend([&quoted[1..quoted.len() - 1], rest]);
    }
    Ok(body)
}

fn evaluate(placeholder: &str, values: &Value) -> Result<String, TemplateError> {
    let mut parts = placeholder.splitn(2, '|').map(str::trim);
    let name = parts.next().unwrap_or_default();
    let text = match values.get(name) {
        Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
        None => {
            let fields = values.as_object().into_iter().flatten();
            let known = Vec::from_iter(fields.map(|(name, _)| name.as_str())).join(", ");
            return Err(TemplateError::UnknownName {
                name: name.to_owned(),
                known,
            });
        }
    };
    match parts.next() {
        None => Ok(text),
        Some("html") => Ok(text
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")),
        Some(filter) => Err(TemplateError::UnknownFilter(filter.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn fills_placeholders_and_keeps_the_rest() {
        let values = json!({ "a": "<!channel> & {{n}}", "n": 3, "none": null });
        let template = r#"{"id": 202612250630001234567, "t":{"x":"{{ a | html }} {{n}}{{none}}"}}"#;
        let body = r#"{"id": 202612250630001234567, "t":{"x":"&lt;!channel&gt; &amp; {{n}} 3"}}"#;
        assert_eq!(render(template, &values).unwrap(), body);
    }

    #[test]
    fn rejects_invalid_placeholders() {
        let error = |template: &str| render(template, &json!({ "a": 1 })).unwrap_err();
        assert_eq!(error(r#"{"t":{"x":"{{a"}}"#), TemplateError::Unclosed);
        assert_eq!(
            error("{{a|url}}"),
            TemplateError::UnknownFilter("url".into())
        );
        assert_eq!(
            error(&"{{a}}".repeat(PLACEHOLDERS_MAX + 1)),
            TemplateError::TooMany
        );
        assert_eq!(
            error("{{b}}").to_string(),
            "unknown placeholder \"b\"; use one of a"
        );
    }

    proptest! {
        #![proptest_config(crate::test_config::cases(200))]

        #[test]
        fn any_value_stays_text(text in r#"["\\{}\x00-\x1f,:a订😀]{0,20}"#) {
            let body = render(r#"{"t":"\\{{a}}"}"#, &json!({ "a": text })).unwrap();
            let body: Value = serde_json::from_str(&body).unwrap();
            prop_assert_eq!(body, json!({ "t": format!("\\{text}") }));
        }
    }
}
