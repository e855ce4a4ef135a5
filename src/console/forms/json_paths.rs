//! Reads and writes values at dotted paths in JSON text. All other values stay byte for byte.

use serde_json::value::RawValue;
use std::collections::BTreeMap;

use crate::api::RawObject;

/// Returns the value at `path`, unless it is absent or null.
pub fn get(json: &str, path: &str) -> Option<String> {
    let value = path.split('.').try_fold(json.to_owned(), |json, name| {
        RawObject::read(&json).ok()?.get(name).map(str::to_owned)
    });
    value.filter(|value| value != "null")
}

/// Sets the value at `path`, creating the objects that lead to it. `None` removes the value.
pub fn set(json: &str, path: &str, value: Option<&str>) -> String {
    let mut object = RawObject::read(json).unwrap_or_default();
    match (path.split_once('.'), value) {
        (None, Some(value)) => object.put(path, value.to_owned()),
        (None, None) => object.remove(path),
        (Some((name, rest)), _) => {
            let inner = object.get(name).filter(|inner| inner.starts_with('{'));
            if inner.is_some() || value.is_some() {
                object.put(name, set(inner.unwrap_or("{}"), rest, value));
            }
        }
    }
    object.to_string()
}

/// Returns the JSON Merge Patch that turns `old` into `new`: `new`, with `null` for each key that
/// only `old` has.
pub fn merge_patch(old: &str, new: &str) -> String {
    /// Bounds the recursion. The API rejects deeper patches.
    const DEPTH_MAX: usize = 128;
    fn diff(old: &str, new: &str, depth: usize) -> Option<Box<RawValue>> {
        let read = |json| serde_json::from_str::<BTreeMap<String, Box<RawValue>>>(json).ok();
        let depth = depth.checked_sub(1)?;
        let old = read(old)?;
        let mut patch = read(new)?;
        for (name, old) in old {
            let value = match patch.remove(&name) {
                Some(new) => diff(old.get(), new.get(), depth).unwrap_or(new),
                None => RawValue::NULL.to_owned(),
            };
            patch.insert(name, value);
        }
        serde_json::value::to_raw_value(&patch).ok()
    }
    diff(old, new, DEPTH_MAX).map_or_else(|| new.to_owned(), |patch| patch.get().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_only_the_given_path() {
        let json = r#"{"n":1.10,"a":{"b":1,"c":2},"z":null}"#;
        assert_eq!(get(json, "a.c").as_deref(), Some("2"));
        assert_eq!((get(json, "z"), get(json, "n.x")), (None, None));
        assert_eq!(set(json, "a.b", None), r#"{"n":1.10,"a":{"c":2},"z":null}"#);
        assert_eq!(set(json, "z.y", None), json);
        assert_eq!(get(&set(json, "z.y.x", Some("3")), "z.y.x").unwrap(), "3");
    }

    #[test]
    fn patch_removes_missing_keys_at_any_depth() {
        let patch = merge_patch(r#"{"a":{"b":1,"c":2},"d":3}"#, r#"{"a":{"b":1.10}}"#);
        assert_eq!(patch, r#"{"a":{"b":1.10,"c":null},"d":null}"#);
    }
}
