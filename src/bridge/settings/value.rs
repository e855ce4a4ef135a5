//! Setting values that may be secrets, and the settings that are passed to a client library.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use crate::bridge::error::ConfigError;

/// Settings that are passed through to a client library.
pub type Client = BTreeMap<String, Value>;

/// A setting that may be a secret. It is redacted when logged or serialised.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
pub enum Value {
    Text(String),
    Number(i64),
    Flag(bool),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Text(text) => text.fmt(f),
            Value::Number(number) => number.fmt(f),
            Value::Flag(flag) => flag.fmt(f),
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl Serialize for Value {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("***")
    }
}

/// Suffix of a setting whose value is read from a file.
const FILE_SUFFIX: &str = "_file";

/// Returns the settings for a client library as name-value pairs. A setting named `X_file` becomes
/// `X`, with that file's contents as its value.
///
/// # Errors
/// A file cannot be read.
pub fn client(settings: &Client) -> Result<Vec<(String, String)>, ConfigError> {
    let one = |(name, value): (&String, &Value)| match name.strip_suffix(FILE_SUFFIX) {
        None => Ok((name.clone(), value.to_string())),
        Some(name) => {
            let path = PathBuf::from(value.to_string());
            let text = std::fs::read_to_string(&path).map_err(|source| ConfigError::ReadFile {
                setting: name.to_owned(),
                path,
                source,
            })?;
            Ok((name.to_owned(), text.trim_end().to_owned()))
        }
    };
    settings.iter().map(one).collect()
}
