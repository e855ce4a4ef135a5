//! Parses a file of schedules: an export, a list, or any sequence of objects that `--json` printed.

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

use crate::cli::json_file::{JsonFile, fields};

/// The schedules of which a file is the complete list: those in one of `groups` with all `labels`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scope {
    pub groups: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

#[derive(Default)]
pub struct FileContents<'a> {
    /// The text of each schedule, as a slice of the file.
    pub schedules: Vec<&'a str>,
    pub scope: Option<Scope>,
}

pub fn parse(file: &JsonFile) -> Result<FileContents<'_>> {
    ensure!(!file.text.trim().is_empty(), "{} is empty", file.name);
    let mut contents = FileContents::default();
    for value in serde_json::Deserializer::from_str(&file.text).into_iter::<&RawValue>() {
        let text = value
            .with_context(|| format!("{} is not JSON", file.name))?
            .get();
        let mut fields = fields(text);
        let Some(list) = fields.remove("schedules") else {
            contents.schedules.extend(items(text).unwrap_or(vec![text]));
            continue;
        };
        let not_a_list = || format!("{}: `schedules` must be a list", file.position(list.get()));
        contents
            .schedules
            .extend(items(list.get()).with_context(not_a_list)?);
        for (name, value) in fields {
            let position = || file.position(value.get());
            match name.as_str() {
                // The cursor in a page of `schedule list --json`.
                "next" => {}
                "scope" if contents.scope.is_some() => bail!("{}: a second `scope`", position()),
                "scope" => {
                    contents.scope = serde_json::from_str(value.get()).with_context(position)?
                }
                _ => bail!(
                    "{}: unknown field `{name}`, expected `schedules` or `scope`",
                    position()
                ),
            }
        }
    }
    Ok(contents)
}

fn items(list: &str) -> Option<Vec<&str>> {
    let items: Vec<&RawValue> = serde_json::from_str(list).ok()?;
    Some(items.into_iter().map(RawValue::get).collect())
}
