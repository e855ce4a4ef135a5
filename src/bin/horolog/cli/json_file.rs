//! JSON input files, whose errors are reported with the line that they refer to. They may contain
//! comments and trailing commas.

use anyhow::{Context as _, Result, anyhow, ensure};
use http::StatusCode;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::path::Path;

use super::client::RequestRejected;
use super::input::read_input;
use horolog::api::RawObject;
use horolog::model::utf8;

pub struct JsonFile {
    pub name: String,
    pub text: String,
}

impl JsonFile {
    /// Reads a file, or standard input for `-`.
    pub fn read(path: &Path) -> Result<JsonFile> {
        let name = if path.as_os_str() == "-" {
            "standard input".to_owned()
        } else {
            path.display().to_string()
        };
        let bytes = read_input(path)?;
        let text = utf8(&bytes).map_err(|reason| anyhow!("{name}: {reason}"))?;
        let text = blank_comments(text).with_context(|| format!("{name} is not JSON"))?;
        Ok(JsonFile { name, text })
    }

    /// Reads a file that must contain one object.
    pub fn read_object(path: &Path) -> Result<JsonFile> {
        let file = JsonFile::read(path)?;
        let invalid = || format!("{} is not a JSON object", file.name);
        serde_json::from_str::<RawObject<'_>>(&file.text).with_context(invalid)?;
        Ok(file)
    }

    /// Returns the name of the file and the line on which `part`, a slice of its text, starts.
    pub fn position(&self, part: &str) -> String {
        let offset = (part.as_ptr() as usize).saturating_sub(self.text.as_ptr() as usize);
        let before = &self.text.as_bytes()[..offset.min(self.text.len())];
        let line = memchr::memchr_iter(b'\n', before).count() + 1;
        format!("{}, line {line}", self.name)
    }
}

/// Replaces comments and trailing commas with spaces, so that all else keeps its line and column.
fn blank_comments(text: &str) -> Result<String> {
    // The library ends a line comment only at a line feed, and accepts an unclosed block comment,
    // which would hide the rest of the file. Such a comment also blanks the final marker.
    let mut bytes = format!("{}\n0", text.replace('\r', "\n")).into_bytes();
    let has_stray_slash = json_strip_comments::strip_slice(&mut bytes).is_err();
    ensure!(
        bytes.pop() == Some(b'0'),
        "a comment starts with /* but does not end with */"
    );
    bytes.truncate(text.len());
    let mut last_blanked = None;
    for (index, original) in text.bytes().enumerate() {
        if matches!(original, b'\r' | b'\n') {
            bytes[index] = original;
        } else if bytes[index] != original {
            last_blanked = Some(index);
        }
    }
    // The library stops after blanking that slash. The JSON parser reports it with its position.
    if let Some(index) = last_blanked.filter(|_| has_stray_slash) {
        bytes[index] = b'/';
    }
    Ok(String::from_utf8(bytes)?)
}

/// Adds the line to the server's rejection of a body that was made from `file`. `overridden` says
/// whether a flag replaced the value of a top-level field.
pub fn with_line(
    error: anyhow::Error,
    file: Option<&JsonFile>,
    overridden: impl Fn(&str) -> bool,
) -> anyhow::Error {
    let position = file.and_then(|file| {
        let (field, value) = rejected_value(&error, &file.text)?;
        (!overridden(&field)).then(|| file.position(value))
    });
    match position {
        Some(position) => error.context(position),
        None => error,
    }
}

/// Finds the value in `object` that a validation error is about, and the top-level field that
/// contains it. The server's message starts with a path such as `target.http.url` or `crons[0]`.
pub fn rejected_value<'a>(error: &anyhow::Error, object: &'a str) -> Option<(String, &'a str)> {
    let rejected = error.downcast_ref::<RequestRejected>();
    let rejected =
        rejected.filter(|rejected| rejected.status == StatusCode::UNPROCESSABLE_ENTITY)?;
    let message = rejected.to_string();
    let (_, detail) = message.split_once("): ")?;
    let path = detail
        .trim_start_matches('`')
        .split(['`', ':', ',', ' '])
        .next()?;
    let mut steps = path.split(['.', '[', ']']).filter(|step| !step.is_empty());
    let field = steps.next()?;
    let mut value = child(object, field)?;
    while let Some(inner) = steps.next().and_then(|step| child(value, step)) {
        value = inner;
    }
    Some((field.to_owned(), value))
}

/// Returns the text of an object's field or of an array's item.
pub fn child<'a>(parent: &'a str, step: &str) -> Option<&'a str> {
    let value = match serde_json::from_str::<Vec<&RawValue>>(parent) {
        Ok(items) => items.get(step.parse::<usize>().ok()?).copied(),
        Err(_) => fields(parent).remove(step),
    };
    value.map(RawValue::get)
}

/// Returns the fields of an object, or none if `text` is not an object.
pub fn fields(text: &str) -> BTreeMap<String, &RawValue> {
    serde_json::from_str(text).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_are_blanked_in_place() {
        for (text, expected) in [
            ("[1, // é\r2,]", "[1,      \r2 ]"),
            ("/* a\r\nb */1 # c", "    \r\n    1    "),
            (
                r#""http://a/#b /* \" // ,]""#,
                r#""http://a/#b /* \" // ,]""#,
            ),
            ("/**/ 1 / 2", "     1 / 2"),
            ("1 /", "1 /"),
        ] {
            assert_eq!(blank_comments(text).unwrap(), expected);
        }
        assert!(blank_comments("{} /* {}").is_err());
    }
}
