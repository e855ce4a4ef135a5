//! Replaces `${NAME}` in the strings of a JSON file with environment variables.

use anyhow::{Context as _, Result, bail};
use serde::Deserialize as _;
use serde_json::json;
use serde_json::value::RawValue;
use std::collections::BTreeSet;

use super::secrets::Secrets;
use crate::cli::json_file::JsonFile;
use crate::cli::output::print_warning;

const OPEN: &str = "${";

/// A string of a JSON text that contains [`OPEN`].
struct Template<'a> {
    /// The position of `source` in the text.
    offset: usize,
    /// The string with its quotes and escapes.
    source: &'a str,
    text: String,
    is_field_name: bool,
}

/// Expands the string values of a file, and adds what it inserted to `secrets`. Every value stays on
/// its line.
///
/// # Errors
/// Fails if a variable is not set or a placeholder is malformed.
pub fn expand(file: &JsonFile, secrets: &mut Secrets) -> Result<String> {
    let mut expanded = String::new();
    let mut copied = 0;
    for template in templates(&file.text) {
        let position = || file.position(template.source);
        let mut look_up = |name: &str| {
            if template.is_field_name {
                bail!("${{{name}}} is in a field name, and only values are expanded");
            }
            // The standard error would quote a value that is not UTF-8.
            let value = std::env::var_os(name).and_then(|value| value.into_string().ok());
            let value = value.with_context(|| {
                format!("the environment variable {name} is not set, or not UTF-8")
            })?;
            if secrets.insert(&value) && value.is_empty() {
                print_warning(&format!(
                    "{}: the environment variable {name} is empty",
                    position()
                ));
            }
            Ok(value)
        };
        let text = substitute(&template.text, &mut look_up).with_context(position)?;
        expanded.push_str(&file.text[copied..template.offset]);
        expanded.push_str(&json!(text).to_string());
        copied = template.offset + template.source.len();
    }
    Ok(expanded + &file.text[copied..])
}

/// Warns once about each placeholder of a file that is not expanded.
pub fn warn_about_placeholders(file: &JsonFile) {
    let mut seen = BTreeSet::new();
    for template in templates(&file.text) {
        for name in template.text.split(OPEN).skip(1).filter_map(variable_name) {
            if seen.insert(name.to_owned()) {
                print_warning(&format!(
                    "{}: ${{{name}}} is sent as it is written; `horolog schedule apply \
                     --expand-env` replaces it with the environment variable",
                    file.position(template.source)
                ));
            }
        }
    }
}

/// Stops at a malformed string, which the parser of the file reports.
fn templates(json: &str) -> Vec<Template<'_>> {
    let mut found = Vec::new();
    let mut end = 0;
    while let Some(offset) = json[end..].find('"').map(|distance| end + distance) {
        let mut parser = serde_json::Deserializer::from_str(&json[offset..]);
        let Ok(source) = <&RawValue>::deserialize(&mut parser).map(RawValue::get) else {
            break;
        };
        end = offset + source.len();
        let text: String = serde_json::from_str(source).unwrap_or_default();
        if text.contains(OPEN) {
            let is_field_name = json[end..].trim_start().starts_with(':');
            found.push(Template {
                offset,
                source,
                text,
                is_field_name,
            });
        }
    }
    found
}

/// Replaces each `${NAME}` with its value, which is not expanded again, and `$${` with `${`.
fn substitute(text: &str, look_up: &mut dyn FnMut(&str) -> Result<String>) -> Result<String> {
    let mut result = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(OPEN) {
        if let Some(before) = before.strip_suffix('$') {
            result.extend([before, OPEN]);
            rest = after;
            continue;
        }
        let name = variable_name(after).context(
            "expected ${NAME}, with only letters, digits and _ in the name; write $${ for a literal ${",
        )?;
        result.extend([before, &look_up(name)?]);
        rest = &after[name.len() + 1..];
    }
    Ok(result + rest)
}

/// Returns the name in the text that follows [`OPEN`].
fn variable_name(text: &str) -> Option<&str> {
    let (name, _) = text.split_once('}')?;
    let is_valid = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_valid.then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn substitutes_once_and_honours_the_escape() {
        let expand = |text| substitute(text, &mut |name| Ok(format!("<${{{name}}}>")));
        assert_eq!(
            expand("$5 $$ ${A}${b_1} $${A} $A").unwrap(),
            "$5 $$ <${A}><${b_1}> ${A} $A"
        );
        for malformed in ["${", "${}", "${A", "${A:-b}", "${1}", "${a.b}"] {
            assert!(expand(malformed).is_err(), "{malformed}");
        }
    }
}
