//! Error groups: failed tasks grouped by application, target and error, with ids and numbers
//! masked. Thousands of dead tasks often have only a few distinct causes.

use std::sync::Arc;

use super::routing::{RoutingDestination, RoutingFields};
use crate::model::task::Task;

/// When errors are grouped, a word that contains a digit is replaced by a placeholder if it is
/// longer than this. Such words (order numbers, ports, durations) vary between tasks that failed
/// for the same reason.
const MAX_UNMASKED_WORD_BYTES: usize = 4;
/// In an error, shorter numbers are kept, because they are usually status codes.
const ERROR_ID_DIGITS_MIN: usize = 4;
const UUID_PATTERN: &str = "xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";
/// Number of leading characters of an error that are compared.
const ERROR_CHARS_MAX: usize = 300;

/// An error group: the application, target and error text shared by tasks that failed in the same
/// way.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mistake {
    pub app: Arc<str>,
    /// The URL without its query, the handler name or the queue name.
    pub target: String,
    pub error: String,
}

impl Mistake {
    /// Returns the key under which `task` is grouped with similar failures: its target and its
    /// error text. The text is empty if no reason was recorded.
    pub fn of(task: &Task) -> Mistake {
        let error = task.error.as_deref().unwrap_or_default();
        let target = RoutingFields::of(&task.spec).map(|fields| target_group(fields.destination));
        Mistake {
            app: task.key.app.clone(),
            target: target.unwrap_or_default(),
            error: mask_error(error).chars().take(ERROR_CHARS_MAX).collect(),
        }
    }

    /// Returns the group's id, which is the same on all nodes of one release. It is not stored.
    pub fn id(&self) -> u64 {
        let text = [&self.app, self.target.as_str(), self.error.as_str()].join("\n");
        xxhash_rust::xxh3::xxh3_64(text.as_bytes())
    }
}

/// Returns a URL without its query and ids, or the name of a handler or a queue. Notification rules
/// store the result, so changing it needs a new feature level.
pub(crate) fn target_group(destination: RoutingDestination<'_>) -> String {
    match destination {
        RoutingDestination::Url(url) => {
            let url = url.split(['?', '#']).next().unwrap_or_default();
            // The host is kept as it is, because its digits distinguish one server from another.
            let path = url
                .match_indices('/')
                .nth(2)
                .map_or(url.len(), |(at, _)| at);
            format!(
                "{}{}",
                &url[..path],
                mask_ids(&url[path..], 1, char::is_alphanumeric)
            )
        }
        RoutingDestination::Handler(name) | RoutingDestination::Queue { name, .. } => {
            name.to_owned()
        }
    }
}

/// A word ends at a character that is not ASCII, because some scripts put no space around a number.
fn mask_error(error: &str) -> String {
    mask_ids(error, ERROR_ID_DIGITS_MIN, |c| c.is_ascii_alphanumeric())
}

/// Replaces what varies between a receiver's messages for the same cause with `…`: every word with a
/// digit, and email addresses. An error code is kept, and so is the HTTP status in `error`.
pub(crate) fn mask_message(message: &str, error: &str) -> String {
    let is_word = |c: char| c.is_ascii_alphanumeric() || "_@.-".contains(c);
    let mut masked = String::with_capacity(message.len());
    let mut previous = "";
    for piece in message.split_inclusive(|c| !is_word(c)) {
        let word = piece.trim_end_matches(|c| !is_word(c) || c == '.');
        let varies = word.contains(|c: char| c.is_ascii_digit() || c == '@');
        let is_code = previous.to_ascii_lowercase().ends_with("code")
            || error.split([' ', ';']).nth(1) == Some(word);
        masked.extend([
            if varies && !is_code { "…" } else { word },
            &piece[word.len()..],
        ]);
        if !word.is_empty() {
            previous = word;
        }
    }
    masked
}

/// Replaces each id with `…`: a UUID, a long word with a digit, and a number of at least
/// `number_digits_min` digits. A number that begins a path segment is always an id.
fn mask_ids(text: &str, number_digits_min: usize, is_word: fn(char) -> bool) -> String {
    let mut masked = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let is_uuid = starts_with_uuid(rest);
        let word = if is_uuid {
            UUID_PATTERN.len()
        } else {
            rest.find(|c| !is_word(c)).unwrap_or(rest.len())
        };
        let (word, after_word) = rest.split_at(word);
        let digits = word.bytes().filter(u8::is_ascii_digit).count();
        let is_segment =
            masked.ends_with('/') && !masked.ends_with("//") && !masked.ends_with("HTTP/");
        let is_id = is_uuid
            || (digits > 0 && word.len() > MAX_UNMASKED_WORD_BYTES)
            || (digits > 0 && digits == word.len() && (digits >= number_digits_min || is_segment));
        masked.push_str(if is_id { "…" } else { word });
        let separator_len = after_word.find(is_word).unwrap_or(after_word.len());
        masked.push_str(&after_word[..separator_len]);
        rest = &after_word[separator_len..];
    }
    masked
}

fn starts_with_uuid(text: &str) -> bool {
    let fits = |(pattern, byte): (u8, u8)| match pattern {
        b'-' => byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    };
    text.len() >= UUID_PATTERN.len() && UUID_PATTERN.bytes().zip(text.bytes()).all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masks_ids_and_long_numbers() {
        for (text, expected) in [
            ("HTTP 503", "HTTP 503"),
            ("order 4711 is unknown", "order … is unknown"),
            ("GET /v2/orders/7: 404", "GET /v2/orders/…: 404"),
            (
                "HTTP/1.1 from http://10.0.0.1",
                "HTTP/1.1 from http://10.0.0.1",
            ),
            ("no 3f2b8c1e-9d4a-4e7b-abcd-ABCDEFabcdef.", "no …."),
            ("order 471123 is unknown", "order … is unknown"),
            ("/orders/471123/pay", "/orders/…/pay"),
            ("", ""),
            ("订单471123不存在", "订单…不存在"),
            ("ü: 0193a7c2, ok", "ü: …, ok"),
        ] {
            assert_eq!(mask_error(text), expected);
        }
        let url = RoutingDestination::Url("http://a:80/v2/order-17/s3?x");
        assert_eq!(target_group(url), "http://a:80/v2/order-…/s3");
    }

    #[test]
    fn masks_every_number_in_a_message_except_codes() {
        for (message, expected) in [
            ("order 7 of zoe@example.com.", "order … of …."),
            ("at 10:22:33, took 231ms", "at …:…:…, took …"),
            ("code 51; error_code: E7", "code 51; error_code: E7"),
            ("404 Not Found nginx/1.22", "404 Not Found nginx/…"),
            ("订单17已关闭", "订单…已关闭"),
        ] {
            assert_eq!(mask_message(message, "HTTP 404"), expected);
        }
    }
}
