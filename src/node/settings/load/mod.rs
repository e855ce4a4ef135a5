//! Loads the settings from a file, the environment and flags. Later sources override earlier ones
//! key by key, and an unknown key is an error.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

use super::keys::{KEYS, Key, Kind, TIMING_KEY, find};
use super::warnings::{
    ignored_proxy_warning, is_proxy_variable, is_service_variable, unitless_duration_warnings,
};
use super::{Hidden, Settings, Timing, TimingProfile};
use crate::bridge::SourceOptions;
use crate::model::utf8;
use crate::node::{Options, secret_files};

/// Environment variables of the CLI, which are not node settings.
const CLI_VARIABLES: [&str; 4] = [
    "HOROLOG_SERVER",
    "HOROLOG_TOKEN",
    "HOROLOG_CA",
    "HOROLOG_CONFIG",
];

/// Minimum common prefix length for suggesting a setting in place of an unknown name.
const MIN_SUGGESTION_PREFIX: usize = 3;

/// An error in loading or validating the settings.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(String);

impl SettingsError {
    fn new(error: impl std::error::Error) -> SettingsError {
        SettingsError(error.to_string())
    }
}

/// The raw inputs of the settings, in order of increasing precedence.
#[derive(Debug, Default)]
pub struct Sources {
    /// The config file's name (for error messages) and its text.
    pub file: Option<(String, String)>,
    /// Environment variables. Unrelated ones are ignored.
    pub environment: Vec<(String, String)>,
    /// Setting keys and their values, from command-line flags.
    pub flags: Vec<(&'static str, String)>,
}

impl Settings {
    /// Loads and validates the settings from the config file, the process environment, the flags
    /// and any secret files.
    pub fn read(
        config: Option<&Path>,
        flags: Vec<(&'static str, String)>,
    ) -> Result<Settings, SettingsError> {
        Settings::read_with_options(config, flags).and_then(without_options)
    }

    /// Like [`Settings::read`], but also returns the options for `Node::start_with`.
    pub fn read_with_options(
        config: Option<&Path>,
        flags: Vec<(&'static str, String)>,
    ) -> Result<(Settings, Options), SettingsError> {
        let file = config.map(read_text).transpose()?;
        let environment = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
            .filter(|(name, _)| name.starts_with("HOROLOG_") || is_proxy_variable(name))
            .map(|(name, value)| (name, value.to_string_lossy().into_owned()))
            .collect();
        let (mut settings, options) = Settings::merge(Sources {
            file,
            environment,
            flags,
        })?;
        let cluster = &mut settings.cluster;
        let api = &mut settings.api;
        read_secret("cluster.secret", &mut cluster.secret, &cluster.secret_file)?;
        read_secret("api.token", &mut api.token, &api.token_file)?;
        let internal = &mut api.internal_token;
        let metrics = &mut api.metrics_token;
        read_secret("api.internal_token", internal, &api.internal_token_file)?;
        read_secret("api.metrics_token", metrics, &api.metrics_token_file)?;
        let callbacks = &mut settings.callbacks;
        let master = &mut callbacks.master_key;
        let file = &callbacks.master_key_file;
        read_secret("callbacks.master_key", master, file)?;
        settings.check().map_err(SettingsError)?;
        Ok((settings, options))
    }

    /// Merges the given sources, without I/O or validation.
    pub fn from_sources(sources: Sources) -> Result<Settings, SettingsError> {
        Settings::merge(sources).and_then(without_options)
    }

    fn merge(sources: Sources) -> Result<(Settings, Options), SettingsError> {
        let mut merged = MergedSettings::default();
        if let Some((name, text)) = sources.file {
            merged.merge_file(&name, &text)?;
        }
        merged.layer = SourceLayer::Environment;
        for (name, value) in sources.environment {
            merged.merge_variable(&name, &value)?;
        }
        merged.layer = SourceLayer::Flags;
        for (path, value) in sources.flags {
            let key = find(path)
                .ok_or_else(|| SettingsError(unknown_setting_error(path, |key| key.path.into())))?;
            merged.set(key, key.flag, &value)?;
        }
        let timing = merged.take_timing()?;
        let sources = SourceOptions::take_all(&mut merged.table)
            .map_err(|error| SettingsError(error.to_string()))?;
        Ok((merged.settings()?, Options { timing, sources }))
    }
}

/// Drops the options, unless they hold a value that would then be ignored.
fn without_options((settings, options): (Settings, Options)) -> Result<Settings, SettingsError> {
    if let Some(name) = options.sources.keys().next() {
        return Err(SettingsError(format!(
            "sources.{name}.due_from: this program does not support it; use Settings::read_with_options"
        )));
    }
    match options.timing {
        Some(timing) if timing != settings.raft.timing.profile() => Err(SettingsError(format!(
            "{TIMING_KEY}: this program accepts only steady and fast; run `horolog cluster timing \
             {timing}` instead, or use Settings::read_with_options"
        ))),
        _ => Ok(settings),
    }
}

/// The values merged so far, and the source of each.
#[derive(Default)]
struct MergedSettings {
    table: Table,
    origin: BTreeMap<&'static str, (SourceLayer, String)>,
    layer: SourceLayer,
    /// The name of an environment variable such as `HTTPS_PROXY` that is set, but that horolog
    /// ignores.
    ignored_proxy: Option<String>,
}

/// The kinds of source, in order of increasing precedence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum SourceLayer {
    #[default]
    File,
    Environment,
    Flags,
}

/// Pairs of a secret setting `X` and its alternative `X_file`, which names a file that holds the
/// secret. Setting either of them also overrides the other, if that came from a source of lower
/// precedence.
const SECRET_ALTERNATIVES: [(&str, &str); 5] = [
    ("cluster.secret", "cluster.secret_file"),
    ("api.token", "api.token_file"),
    ("api.internal_token", "api.internal_token_file"),
    ("api.metrics_token", "api.metrics_token_file"),
    ("callbacks.master_key", "callbacks.master_key_file"),
];

impl MergedSettings {
    fn merge_file(&mut self, name: &str, text: &str) -> Result<(), SettingsError> {
        let table: Table = text.parse().map_err(|error| {
            SettingsError(format!("{name}{}", describe_syntax_error(text, &error)))
        })?;
        self.merge_table(name, "", table)
    }

    /// Merges a TOML table recursively. Unknown keys are errors.
    fn merge_table(&mut self, name: &str, prefix: &str, table: Table) -> Result<(), SettingsError> {
        for (field, value) in table {
            let path = if prefix.is_empty() {
                field
            } else {
                format!("{prefix}.{field}")
            };
            match (find(&path), value) {
                // Parse a string in the config file in the same way as the value of an environment
                // variable.
                (Some(key), Value::String(text)) => self.set(key, name, &text)?,
                (Some(key), Value::Integer(number)) if key.kind == Kind::Span => {
                    self.put(key, name, Value::String(number.to_string()));
                }
                (Some(key), value) => self.put(key, name, value),
                (None, Value::Table(inner)) if is_section(&path) => {
                    self.merge_table(name, &path, inner)?
                }
                (None, _) => {
                    return Err(SettingsError(format!(
                        "{name}: {}",
                        unknown_setting_error(&path, |key| key.path.into())
                    )));
                }
            }
        }
        Ok(())
    }

    fn merge_variable(&mut self, name: &str, value: &str) -> Result<(), SettingsError> {
        if is_proxy_variable(name) && !value.is_empty() {
            self.ignored_proxy = Some(name.to_owned());
        }
        if !name.starts_with("HOROLOG_") || CLI_VARIABLES.contains(&name) {
            return Ok(());
        }
        if cfg!(feature = "seeded-bugs") && name == crate::bugs::VARIABLE {
            return Ok(());
        }
        match KEYS.iter().find(|key| key.variable() == name) {
            Some(key) => self.set(key, name, value),
            None if is_service_variable(name, value) => Ok(()),
            None => Err(SettingsError(unknown_setting_error(name, Key::variable))),
        }
    }

    /// Parses and stores a value given as text.
    fn set(&mut self, key: &'static Key, origin: &str, text: &str) -> Result<(), SettingsError> {
        let value = parse(key.kind, text)
            .map_err(|reason| SettingsError(format!("{origin}: {}: {reason}", key.path)))?;
        self.put(key, origin, value);
        Ok(())
    }

    fn put(&mut self, key: &'static Key, origin: &str, value: Value) {
        self.origin
            .insert(key.path, (self.layer, origin.to_owned()));
        for (a, b) in SECRET_ALTERNATIVES {
            let alternative = match key.path {
                path if path == a => b,
                path if path == b => a,
                _ => continue,
            };
            if self
                .origin
                .get(alternative)
                .is_some_and(|(layer, _)| *layer != self.layer)
            {
                self.origin.remove(alternative);
                self.write_path(alternative, None);
            }
        }
        self.write_path(key.path, Some(value));
    }

    /// Writes or removes the value at a path.
    fn write_path(&mut self, path: &str, value: Option<Value>) {
        let mut table = &mut self.table;
        let (sections, name) = path.rsplit_once('.').unwrap_or(("", path));
        for section in sections.split('.').filter(|section| !section.is_empty()) {
            let inner = table
                .entry(section)
                .or_insert_with(|| Value::Table(Table::new()));
            match inner {
                Value::Table(inner) => table = inner,
                _ => return,
            }
        }
        match value {
            Some(value) => table.insert(name.to_owned(), value),
            None => table.remove(name),
        };
    }

    /// Returns a setting's merged value, and the name of the file, environment variable or flag
    /// that it came from.
    fn lookup(&self, key: &Key) -> Option<(&Value, &str)> {
        let (_, origin) = self.origin.get(key.path)?;
        let (first, rest) = key.path.split_once('.').unwrap_or((key.path, ""));
        let mut parts = rest.split('.').filter(|part| !part.is_empty());
        let value = parts.try_fold(self.table.get(first)?, |value, part| value.get(part));
        Some((value?, origin))
    }

    /// Returns the `raft.timing` setting, and removes it if [`Timing`] has no such variant.
    fn take_timing(&mut self) -> Result<Option<TimingProfile>, SettingsError> {
        let Some((value, origin)) = find(TIMING_KEY).and_then(|key| self.lookup(key)) else {
            return Ok(None);
        };
        let timing: TimingProfile =
            value.clone().try_into().map_err(|error: toml::de::Error| {
                SettingsError(format!("{origin}: {TIMING_KEY}: {}", error.message()))
            })?;
        if Timing::parse(timing.name()).is_none() {
            self.write_path(TIMING_KEY, None);
        }
        Ok(Some(timing))
    }

    fn settings(self) -> Result<Settings, SettingsError> {
        let mut doubts =
            unitless_duration_warnings(|key| self.lookup(key)).map_err(SettingsError::new)?;
        let direct = find("callbacks.proxy").is_some_and(|key| self.lookup(key).is_none());
        doubts.extend(
            self.ignored_proxy
                .iter()
                .filter(|_| direct)
                .map(|v| ignored_proxy_warning(v)),
        );
        let value = Value::Table(self.table);
        let settings = serde_path_to_error::deserialize(value).map_err(|error| {
            let path = error.path().to_string();
            let origin = self.origin.iter().find(|(key, _)| path.starts_with(*key));
            let origin = origin.map_or(String::new(), |(_, (_, origin))| format!("{origin}: "));
            let reason = if SECRET_ALTERNATIVES
                .iter()
                .any(|(secret, _)| path.starts_with(secret))
            {
                "must be text, in quotes".to_owned()
            } else {
                error.inner().to_string()
            };
            SettingsError(format!("{origin}{path}: {}", reason.trim_end()))
        })?;
        Ok(Settings { doubts, ..settings })
    }
}

/// Formats the position and cause of a TOML syntax error. Avoids the parser's full message, which
/// quotes the line and could reveal a secret.
fn describe_syntax_error(text: &str, error: &toml::de::Error) -> String {
    let start = error.span().map_or(0, |span| span.start);
    let before = text.get(..start).unwrap_or_default();
    let (line, column) = match before.rsplit_once('\n') {
        Some((above, last)) => (above.matches('\n').count() + 2, last.chars().count() + 1),
        None => (1, before.chars().count() + 1),
    };
    format!(", line {line}, column {column}: {}", error.message())
}

fn is_section(path: &str) -> bool {
    let prefix = format!("{path}.");
    KEYS.iter().any(|key| key.path.starts_with(&prefix))
}

/// Formats the error for an unknown setting, with the closest match as a suggestion. `name` renders
/// a key in the same notation as `given`.
fn unknown_setting_error(given: &str, name: impl Fn(&Key) -> String) -> String {
    let shared = |known: &str| {
        let pairs = known.bytes().zip(given.bytes());
        pairs.take_while(|(a, b)| a == b).count()
    };
    let min_prefix = MIN_SUGGESTION_PREFIX + shared("HOROLOG_");
    let closest = KEYS.iter().map(name).max_by_key(|known| shared(known));
    match closest.filter(|closest| shared(closest) >= min_prefix) {
        Some(closest) => format!("there is no setting {given}; did you mean {closest}?"),
        None => format!("there is no setting {given}"),
    }
}

/// Why the text of a flag or an environment variable does not fit its setting's type.
#[derive(Debug, thiserror::Error)]
enum InvalidValue {
    #[error("{0:?} is not a number")]
    Number(String),
    #[error("{0:?} is not true or false")]
    Flag(String),
    #[error("{0:?} is not of the form name=value")]
    Pair(String),
    // The parser's full text quotes the input, which may contain secrets.
    #[error("{}", .0.message())]
    Tables(toml::de::Error),
}

fn parse(kind: Kind, text: &str) -> Result<Value, InvalidValue> {
    match kind {
        Kind::Text | Kind::Span => Ok(Value::String(text.to_owned())),
        Kind::Number => text
            .trim()
            .parse()
            .map(Value::Integer)
            .map_err(|_| InvalidValue::Number(text.to_owned())),
        Kind::Fraction => text
            .trim()
            .parse()
            .map(Value::Float)
            .map_err(|_| InvalidValue::Number(text.to_owned())),
        Kind::Flag => text
            .trim()
            .parse()
            .map(Value::Boolean)
            .map_err(|_| InvalidValue::Flag(text.to_owned())),
        Kind::Tables => match text.parse::<Table>() {
            Ok(tables) => Ok(Value::Table(tables)),
            Err(error) => Err(InvalidValue::Tables(error)),
        },
        Kind::List => Ok(Value::Array(
            split_list(text).map(|part| part.into()).collect(),
        )),
        Kind::Pairs => split_list(text)
            .map(|pair| match pair.split_once('=') {
                Some((name, value)) => Ok((name.trim().to_owned(), value.trim().into())),
                None => Err(InvalidValue::Pair(pair.to_owned())),
            })
            .collect::<Result<Table, _>>()
            .map(Value::Table),
    }
}

fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
}

fn read_text(path: &Path) -> Result<(String, String), SettingsError> {
    let name = path.display().to_string();
    let bytes = std::fs::read(path)
        .map_err(|error| SettingsError(format!("{name}: cannot be read: {error}")))?;
    let text = utf8(&bytes).map_err(|reason| SettingsError(format!("{name}: {reason}")))?;
    Ok((name, text.to_owned()))
}

fn read_secret(
    key: &str,
    secret: &mut Option<Hidden>,
    file: &Option<PathBuf>,
) -> Result<(), SettingsError> {
    let Some(file) = file else { return Ok(()) };
    if secret.is_some() {
        return Err(SettingsError(format!(
            "{key} and {key}_file: set only one of them"
        )));
    }
    *secret = Some(Hidden(
        secret_files::read(key, file).map_err(SettingsError::new)?,
    ));
    Ok(())
}

#[cfg(test)]
mod tests;
