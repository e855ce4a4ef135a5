//! Encoded JSON.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use crate::Error;

/// A JSON value as text, so that the order of keys and the digits of numbers are kept.
///
/// Make one with [`Json::new`], or convert a string or a [`serde_json::Value`]. The default is
/// `null`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Json(Box<RawValue>);

impl Json {
    /// Encodes a value.
    pub fn new(value: &(impl Serialize + ?Sized)) -> Result<Self, Error> {
        let invalid = |error| Error::invalid(format!("cannot encode as JSON: {error}"));
        to_raw_value(value).map(Self).map_err(invalid)
    }

    /// Decodes the value. The error names the field that does not fit.
    pub fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Error> {
        parse(self.as_str().as_bytes())
    }

    /// The encoded value.
    pub fn as_str(&self) -> &str {
        self.0.get()
    }
}

pub(crate) fn parse<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|plain| {
        // Tracking the path is slower, so only a failure pays for it.
        let mut again = serde_json::Deserializer::from_slice(json);
        let tracked = serde_path_to_error::deserialize::<_, T>(&mut again).err();
        let reason = tracked.map_or_else(|| plain.to_string(), |error| error.to_string());
        let name = std::any::type_name::<T>();
        Error::invalid(format!("the JSON does not fit {name}: {reason}"))
    })
}

impl From<Value> for Json {
    fn from(value: Value) -> Self {
        Self::new(&value).expect("a JSON value can be encoded")
    }
}

/// Makes a JSON string. The text is not parsed.
impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::new(text).expect("a string can be encoded")
    }
}

/// Makes a JSON string. The text is not parsed.
impl From<String> for Json {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

/// Compares the text, so the order of keys matters.
impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
