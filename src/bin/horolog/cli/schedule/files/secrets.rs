//! Keeps the values of environment variables out of what `apply` prints.
//!
//! The server may escape a value, change its case or quote a part of it, so parts are hidden too.

use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeSet;

use horolog::api::response_types::FieldChange;
use horolog::model::MASK;

/// The length of the parts that are hidden. Shorter ones would match ordinary words.
const FRAGMENT_CHARS: usize = 6;

#[derive(Default)]
pub struct Secrets {
    values: BTreeSet<String>,
    /// Each run of [`FRAGMENT_CHARS`] characters of a value, or all of a shorter one, in lower case.
    fragments: BTreeSet<Vec<char>>,
}

impl Secrets {
    /// Returns whether the value is new.
    pub fn insert(&mut self, value: &str) -> bool {
        if !self.values.insert(value.to_owned()) {
            return false;
        }
        let escaped = serde_json::json!(value).to_string();
        for spelling in [value.trim(), &escaped[1..escaped.len() - 1]] {
            let chars = lower_case(spelling);
            let fragments = chars.windows(chars.len().clamp(1, FRAGMENT_CHARS));
            self.fragments.extend(fragments.map(<[char]>::to_vec));
        }
        true
    }

    /// Replaces each part of a secret in `text` with the mask.
    pub fn redact(&self, text: &str) -> String {
        let chars = lower_case(text);
        let mut redacted = String::new();
        let mut hidden_until = None;
        for (start, char) in text.chars().enumerate() {
            let mut ends = (start + 1..=chars.len().min(start + FRAGMENT_CHARS)).rev();
            if let Some(end) = ends.find(|end| self.fragments.contains(&chars[start..*end])) {
                if hidden_until.is_none_or(|until| until < start) {
                    redacted.push_str(MASK);
                }
                hidden_until = hidden_until.max(Some(end));
            }
            if hidden_until.is_none_or(|until| until <= start) {
                redacted.push(char);
            }
        }
        redacted
    }

    pub fn is_revealed_by(&self, change: &FieldChange) -> bool {
        let mut values = change.iter().flatten().map(|value| value.get());
        !self.fragments.is_empty() && values.any(|value| self.redact(value) != value)
    }
}

/// Hides both values of a change, because the old one may hold an earlier value of the secret.
pub fn masked(change: &FieldChange) -> FieldChange {
    let mask =
        |value: &Option<Box<RawValue>>, text: &str| value.as_ref().and(to_raw_value(text).ok());
    let [old, new] = change;
    [
        mask(old, MASK),
        mask(new, &format!("{MASK} (hidden by --expand-env)")),
    ]
}

fn lower_case(text: &str) -> Vec<char> {
    text.chars().map(|char| char.to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hides_whole_escaped_and_partial_values() {
        let mut secrets = Secrets::default();
        for value in ["Hunter\"2-Xylophone", "q7", ""] {
            secrets.insert(value);
        }
        let text = r#"a Hunter"2-Xylophone, "Hunter\"2-Xylophone", xylophone, é q7q7."#;
        assert_eq!(secrets.redact(text), r#"a ***, "***", ***, é ***."#);
    }
}
