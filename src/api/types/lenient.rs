//! Deserialization helpers that let a client read the responses of a newer server.

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Error, Value};
use serde_path_to_error::Segment;
use std::collections::BTreeMap;
use std::fmt;

use crate::model::Span;

/// The fields of a JSON object, with values kept as raw text.
pub type RawFields = BTreeMap<String, Box<RawValue>>;

/// An enum value that may be unknown to this version. Displays as its name in the API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum OpenEnum<T> {
    Known(T),
    Unknown(Value),
}

impl<T> OpenEnum<T> {
    /// Returns the value if this version knows it.
    pub fn known(&self) -> Option<&T> {
        match self {
            OpenEnum::Known(value) => Some(value),
            OpenEnum::Unknown(_) => None,
        }
    }
}

impl<T> From<T> for OpenEnum<T> {
    fn from(value: T) -> OpenEnum<T> {
        OpenEnum::Known(value)
    }
}

impl<T: Serialize> fmt::Display for OpenEnum<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match serde_json::to_value(self).map_err(|_| fmt::Error)? {
            Value::String(name) => f.pad(&name),
            other => other.fmt(f),
        }
    }
}

/// Deserializes a request type that is embedded in a response. Request types reject unknown fields
/// and values, so any that a newer server has added are removed first.
pub fn lenient<'de, D: Deserializer<'de>, T: DeserializeOwned>(from: D) -> Result<T, D::Error> {
    parse_lenient(Box::deserialize(from)?).map_err(D::Error::custom)
}

/// Parses `json`, removing each part that `T` rejects. Terminates because every retry has less
/// input.
pub fn parse_lenient<T: DeserializeOwned>(mut json: Box<RawValue>) -> Result<T, Error> {
    loop {
        let error = match serde_path_to_error::deserialize(&*json) {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        match remove(&json, &Vec::from_iter(error.path())) {
            Some(rest) => json = rest,
            // Parsing is retried without each unreadable field, but this error points to no field
            // that can be removed. Fall back to `null`, which succeeds only if `T` is an `Option`.
            None => return serde_json::from_str("null").map_err(|_| error.into_inner()),
        }
    }
}

/// Returns `json` without the value at `path`, or `None` if the path is empty or does not exist.
fn remove(json: &RawValue, path: &[&Segment]) -> Option<Box<RawValue>> {
    let (first, rest) = path.split_first()?;
    match first {
        Segment::Map { key } | Segment::Enum { variant: key } => {
            let mut fields: RawFields = serde_json::from_str(json.get()).ok()?;
            let value = fields.remove(key)?;
            fields.extend(remove(&value, rest).map(|value| (key.clone(), value)));
            to_raw_value(&fields).ok()
        }
        Segment::Seq { index } => {
            let mut items: Vec<Box<RawValue>> = serde_json::from_str(json.get()).ok()?;
            match remove(items.get(*index)?, rest) {
                Some(item) => items[*index] = item,
                None => drop(items.remove(*index)),
            }
            to_raw_value(&items).ok()
        }
        Segment::Unknown => None,
    }
}

/// Deserializes a measured duration, which may exceed the limit for durations in requests.
pub fn unbounded_span<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Span>, D::Error> {
    let parse = |text: String| {
        let (days, rest) = text.split_once('d').unwrap_or(("0", &text));
        let days: u64 = days.parse().map_err(D::Error::custom)?;
        let rest = match rest {
            "" => Span::ZERO,
            rest => Span::parse(rest).map_err(D::Error::custom)?,
        };
        let millis = days.saturating_mul(Span::days(1).0);
        Ok(Span(millis.saturating_add(rest.0)))
    };
    Option::deserialize(from)?.map(parse).transpose()
}

/// Reads an object field by field. Replaces `#[serde(flatten)]`, whose buffer cannot hold a
/// `RawValue`.
#[derive(Deserialize)]
#[serde(transparent)]
pub struct FieldReader(RawFields);

impl FieldReader {
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Takes a field. A missing field is read as `null`.
    pub fn field<T: DeserializeOwned>(&mut self, name: &'static str) -> Result<T, Error> {
        match self.0.remove(name) {
            Some(json) => serde_json::from_str(json.get()),
            None => serde_json::from_str("null").map_err(|_| Error::missing_field(name)),
        }
    }

    /// Takes a field that may be missing.
    pub fn or_default<T>(&mut self, name: &'static str) -> Result<T, Error>
    where
        T: DeserializeOwned + Default,
    {
        self.field(name).map(Option::unwrap_or_default)
    }

    /// Removes the field `name` and deserializes it, ignoring any parts of its value that `T` does
    /// not understand; see [`lenient`].
    pub fn lenient<T: DeserializeOwned>(&mut self, name: &'static str) -> Result<T, Error> {
        parse_lenient(self.0.remove(name).unwrap_or_default())
    }

    /// Reads the remaining fields as one value.
    pub fn flatten<T: DeserializeOwned>(&self, _name: &str) -> Result<T, Error> {
        serde_json::from_str(&serde_json::to_string(&self.0)?)
    }

    /// Deserializes the remaining fields as one `T`, ignoring any that `T` does not understand; see
    /// [`lenient`].
    pub fn flatten_lenient<T: DeserializeOwned>(&self, _name: &str) -> Result<T, Error> {
        parse_lenient(to_raw_value(&self.0)?)
    }
}

/// Implements `Deserialize` by reading each field with the given [`FieldReader`] method. The
/// flattened field must come last.
macro_rules! deserialize_fields {
    ($type:ident { $($field:ident: $method:ident,)* }) => {
        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<$type, D::Error> {
                let mut fields: $crate::api::types::lenient::FieldReader =
                    serde::Deserialize::deserialize(from)?;
                Ok($type {
                    $($field: fields
                        .$method(stringify!($field))
                        .map_err(serde::de::Error::custom)?,)*
                })
            }
        }
    };
}
pub(crate) use deserialize_fields;
