//! Reads and edits JSON text by paths such as `retry.attempts`. All other values stay verbatim.

use anyhow::{Result, anyhow};

use super::json_file::child;
use horolog::api::RawObject;

/// Returns the text of the value at `path`, unless it is missing or null.
pub fn get<'a>(object: &'a str, path: &str) -> Option<&'a str> {
    let value = path.split('.').try_fold(object, child);
    value.filter(|value| *value != "null")
}

/// Returns the string at `path`.
pub fn get_string(object: &str, path: &str) -> Option<String> {
    serde_json::from_str(get(object, path)?).ok()
}

/// Sets the field at `path` to the JSON `value`, and creates the objects above it.
pub fn set(object: &str, path: &str, value: &str) -> Result<String> {
    let mut fields = read(object)?;
    match path.split_once('.') {
        None => fields.put(path, value.to_owned()),
        Some((name, rest)) => {
            fields.put(name, set(get(object, name).unwrap_or("{}"), rest, value)?)
        }
    }
    Ok(fields.to_string())
}

/// Removes the field at `path`, if it has a value.
pub fn remove(object: &str, path: &str) -> Result<String> {
    if get(object, path).is_none() {
        return Ok(object.to_owned());
    }
    match path.split_once('.') {
        None => remove_field(object, path),
        Some((name, rest)) => set(
            object,
            name,
            &remove(get(object, name).unwrap_or("{}"), rest)?,
        ),
    }
}

/// Removes a field whose name may contain dots.
pub fn remove_field(object: &str, name: &str) -> Result<String> {
    let mut fields = read(object)?;
    fields.remove(name);
    Ok(fields.to_string())
}

fn read(object: &str) -> Result<RawObject<'_>> {
    RawObject::read(object).map_err(|problem| anyhow!(problem.detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_keep_other_values_verbatim() {
        let object = r#"{"a": {"b": 1.0, "c": [ 1e400 ]}, "d": null}"#;
        let edited = set(&remove(object, "a.b").unwrap(), "d.e", "2").unwrap();
        assert_eq!(edited, r#"{"a":{"c":[ 1e400 ]},"d":{"e":2}}"#);
        assert_eq!(remove(object, "x.y").unwrap(), object);
    }
}
