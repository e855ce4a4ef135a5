//! Reads the JSON in a record, as common Java serialisers write it, without re-encoding it.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};

use crate::api::RawFields;
use crate::bridge::error::RecordError;

/// Parses JSON, skipping a leading byte order mark, schema registry id or serialised Java string header.
pub fn read_json(bytes: &[u8]) -> Result<Box<RawValue>, RecordError> {
    let json = match bytes {
        [0, _, _, _, _, json @ ..] => json,
        [0xef, 0xbb, 0xbf, json @ ..] => json,
        _ => strip_java_header(bytes),
    };
    let plain = serde_json::from_slice(json);
    // If parsing fails, retry without number suffixes: some Java serialisers write `12L` and
    // `1.5D`.
    plain
        .or_else(|error| serde_json::from_slice(&strip_number_suffixes(json)).map_err(|_| error))
        .map_err(RecordError::InvalidJson)
}

/// Removes Java's type suffixes from the numbers in JSON.
fn strip_number_suffixes(json: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(json.len());
    let mut in_string = false;
    let mut before = 0;
    for byte in json {
        in_string ^= *byte == b'"' && before != b'\\';
        let is_suffix = before.is_ascii_digit() && b"LDFSB".contains(byte);
        if in_string || !is_suffix {
            plain.push(*byte);
        }
        before = if before == b'\\' && *byte == b'\\' {
            0
        } else {
            *byte
        };
    }
    plain
}

/// Strips the header of a serialised Java string, if present.
pub fn strip_java_header(bytes: &[u8]) -> &[u8] {
    const HEAD: &[u8] = &[0xac, 0xed, 0, 5, 0x74];
    if bytes.starts_with(HEAD) {
        bytes.get(HEAD.len() + 2..).unwrap_or_default()
    } else {
        bytes
    }
}

/// Parses a field. Returns `None` if it is missing or has another type.
pub fn field<T: DeserializeOwned>(fields: &RawFields, name: &str) -> Option<T> {
    serde_json::from_str(fields.get(name)?.get()).ok()
}

/// Serialises a value that has no map with keys other than strings.
pub fn raw(value: &impl Serialize) -> Box<RawValue> {
    to_raw_value(value).unwrap_or_default()
}
