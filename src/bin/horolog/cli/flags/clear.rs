//! `--clear`: returns the settings of the named flags to their defaults.
//!
//! Each command that updates something has a [`Clearable`] table with a row for each of its flags.

use anyhow::Result;
use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};
use clap::{Arg, Command};
use serde_json::{Map, Value};
use std::ffi::OsStr;

use crate::cli::json_file::fields;
use crate::cli::json_path;
use crate::cli::output::print_warning;

pub const CLEAR_HELP: &str = "Remove what these flags have set, before the other flags are \
    applied. Of a flag that takes a name and a value, FLAG.NAME removes only that entry";

/// How a flag is cleared. The paths are those of [`json_path`].
#[derive(Clone, Copy, Debug)]
pub enum Clearing {
    /// Removes these fields.
    Remove(&'static [&'static str]),
    /// Empties this map, or removes one of its entries.
    Entries(&'static str),
    /// Like `Entries`, for maps whose names ignore case.
    Headers(&'static [&'static str]),
    /// Sets a field to this JSON, because the server would keep its value if it were omitted.
    Reset(&'static str, &'static str),
    /// The setting must have a value. The text says what to do instead.
    Required(&'static str),
}

/// The flags of a command, without their dashes. Parses the values of its `--clear`.
#[derive(Clone, Copy)]
pub struct Clearable(pub &'static [(&'static str, Clearing)]);

/// A value of `--clear`.
#[derive(Clone, Debug)]
pub struct Cleared {
    pub flag: &'static str,
    entry: Option<String>,
    clearing: Clearing,
}

impl Clearable {
    fn find(self, text: &str) -> Result<Cleared, String> {
        let text = text.trim();
        let (name, entry) = text
            .split_once('.')
            .map_or((text, None), |(name, entry)| (name, Some(entry)));
        let Some(&(flag, clearing)) = self.0.iter().find(|(flag, _)| *flag == name) else {
            let offered = self
                .0
                .iter()
                .filter(|(_, clearing)| !clearing.is_required());
            let names = Vec::from_iter(offered.map(|(flag, _)| *flag));
            return Err(format!("expected one of {}", names.join(", ")));
        };
        match (clearing, entry) {
            (Clearing::Required(remedy), _) => Err(format!("--{flag} cannot be cleared; {remedy}")),
            (Clearing::Remove(_) | Clearing::Reset(..), Some(_)) => Err(format!(
                "--{flag} has no named entries; write --clear {flag}"
            )),
            _ => Ok(Cleared {
                flag,
                entry: entry.map(str::to_owned),
                clearing,
            }),
        }
    }
}

impl TypedValueParser for Clearable {
    type Value = Cleared;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Cleared, clap::Error> {
        let table = *self;
        let parser = StringValueParser::new().try_map(move |text| table.find(&text));
        parser.parse_ref(command, arg, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        let rows = self.0.iter();
        Some(Box::new(rows.map(|(flag, clearing)| {
            PossibleValue::new(*flag).hide(clearing.is_required())
        })))
    }
}

impl Clearing {
    fn is_required(self) -> bool {
        matches!(self, Clearing::Required(_))
    }
}

impl Cleared {
    fn apply(&self, settings: String) -> Result<String> {
        match self.clearing {
            Clearing::Remove(paths) => paths.iter().try_fold(settings, |settings, path| {
                json_path::remove(&settings, path)
            }),
            Clearing::Entries(path) => self.remove_entries(settings, &[path], str::eq),
            Clearing::Headers(paths) => {
                self.remove_entries(settings, paths, str::eq_ignore_ascii_case)
            }
            Clearing::Reset(path, value) => match path.rsplit_once('.') {
                Some((parent, _)) if json_path::get(&settings, parent).is_none() => Ok(settings),
                _ => json_path::set(&settings, path, value),
            },
            Clearing::Required(_) => Ok(settings),
        }
    }

    fn remove_entries(
        &self,
        mut settings: String,
        paths: &[&str],
        is_same: fn(&str, &str) -> bool,
    ) -> Result<String> {
        let mut is_found = false;
        for path in paths {
            let Some(map) = json_path::get(&settings, path) else {
                continue;
            };
            let mut remaining = map.to_owned();
            for name in fields(map).into_keys() {
                if self
                    .entry
                    .as_ref()
                    .is_none_or(|entry| is_same(entry, &name))
                {
                    remaining = json_path::remove_field(&remaining, &name)?;
                    is_found = true;
                }
            }
            settings = json_path::set(&settings, path, &remaining)?;
        }
        if let Some(entry) = self.entry.as_ref().filter(|_| !is_found) {
            print_warning(&format!(
                "--clear {}.{entry}: there is no such entry",
                self.flag
            ));
        }
        Ok(settings)
    }
}

/// Returns the JSON `settings` without what is `cleared`.
pub fn clear(cleared: &[Cleared], settings: &str) -> Result<String> {
    cleared
        .iter()
        .try_fold(settings.to_owned(), |settings, cleared| {
            cleared.apply(settings)
        })
}

/// Like [`clear`], for parsed settings.
pub fn clear_value(cleared: &[Cleared], settings: &mut Value) -> Result<()> {
    *settings = serde_json::from_str(&clear(cleared, &settings.to_string())?)?;
    Ok(())
}

/// Returns the JSON merge patch that removes what is `cleared` from `settings`.
pub fn clearing_patch(cleared: &[Cleared], settings: &str) -> Result<Value> {
    Ok(removals(settings, &clear(cleared, settings)?).into())
}

fn removals(before: &str, after: &str) -> Map<String, Value> {
    let after = fields(after);
    let mut patch = Map::new();
    for (name, old) in fields(before) {
        let removed = match after.get(&name) {
            None => Value::Null,
            Some(new) if new.get() == old.get() => continue,
            Some(new) => removals(old.get(), new.get()).into(),
        };
        patch.insert(name, removed);
    }
    patch
}
