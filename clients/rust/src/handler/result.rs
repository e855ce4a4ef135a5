//! Encodes any result so that the server accepts it. A task that has done its work must not fail
//! for what it returns.

use std::io;

use serde::Serialize;

use crate::Json;
use crate::error::truncate;

/// How much of a result the server stores.
const RESULT_BYTES_MAX: usize = 1 << 10;
/// The server stores a string without its quotes and escapes, so its JSON may be this long.
const STRING_BYTES_MAX: usize = r"\u0000".len() * RESULT_BYTES_MAX + 2;

/// Returns the result as JSON if that fits, and otherwise the start of it as a string. `null`, as
/// which `()` is encoded, is no result.
pub(crate) fn stored_result(result: &impl Serialize) -> Option<Json> {
    let mut prefix = Prefix::default();
    let encoded = serde_json::to_writer(&mut prefix, result);
    let json = prefix
        .bytes
        .utf8_chunks()
        .next()
        .map_or("", |it| it.valid());
    let text = match encoded {
        Ok(()) if json == "null" => return None,
        Ok(()) if json.len() <= RESULT_BYTES_MAX => return serde_json::from_str(json).ok(),
        Err(error) if !prefix.is_cut => format!("(the result cannot be encoded: {error})"),
        _ if json.starts_with('"') => unquote(json),
        _ => json.to_owned(),
    };
    Some(truncate(&text, RESULT_BYTES_MAX).into())
}

/// Decodes a JSON string that may be cut off, even within an escape.
fn unquote(json: &str) -> String {
    let close = |end| serde_json::from_str(&format!("{}\"", json.get(..end)?)).ok();
    (1..=json.len()).rev().find_map(close).unwrap_or_default()
}

/// Keeps the start of the output and then fails, which also ends a value that contains itself.
#[derive(Default)]
struct Prefix {
    bytes: Vec<u8>,
    is_cut: bool,
}

impl io::Write for Prefix {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let is_string = self.bytes.first().or(bytes.first()) == Some(&b'"');
        let limit = if is_string {
            STRING_BYTES_MAX
        } else {
            RESULT_BYTES_MAX
        };
        let count = bytes.len().min(limit - self.bytes.len());
        self.bytes.extend(&bytes[..count]);
        self.is_cut |= count < bytes.len();
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn text(result: &impl Serialize) -> String {
        stored_result(result).unwrap().parse().unwrap()
    }

    #[test]
    fn small_results_are_unchanged() {
        assert_eq!(stored_result(&()), None);
        assert_eq!(stored_result(&[1, 2]).unwrap().as_str(), "[1,2]");
        let escaped = "\0".repeat(RESULT_BYTES_MAX);
        assert_eq!(text(&escaped), escaped);
    }

    #[test]
    fn large_results_are_cut_between_characters() {
        assert_eq!(text(&"€".repeat(9_999)), "€".repeat(RESULT_BYTES_MAX / 3));
        let escaped = format!("ab{}", "\0".repeat(9_999));
        assert_eq!(text(&escaped), escaped[..RESULT_BYTES_MAX]);
        let list = text(&vec![7; 9_999]);
        assert!(
            list.starts_with("[7,7,") && list.len() == RESULT_BYTES_MAX,
            "{list}"
        );
    }

    #[test]
    fn result_without_json_becomes_a_note() {
        let keyed_by_pair = BTreeMap::from([((1, 2), 3)]);
        assert!(text(&keyed_by_pair).contains("key must be a string"));
    }
}
