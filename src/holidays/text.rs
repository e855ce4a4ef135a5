//! Shortens, splits and matches the texts of a holiday file.

use crate::model::limits::DAY_NAME_BYTES_MAX;

/// Maximum number of items that a message lists. Fits the states of most countries.
const LISTED_MAX: usize = 30;
const ELLIPSIS: char = '…';

/// Returns `text` as one line that is short enough to be the name of a day.
pub fn clip(text: &str) -> String {
    let mut line = String::new();
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    for word in words.filter(|word| !word.is_empty()) {
        line.extend((!line.is_empty()).then_some(' '));
        line.extend(word.chars().take(DAY_NAME_BYTES_MAX + 1));
        if line.len() > DAY_NAME_BYTES_MAX {
            while line.len() + ELLIPSIS.len_utf8() > DAY_NAME_BYTES_MAX {
                line.pop();
            }
            line.push(ELLIPSIS);
            break;
        }
    }
    line
}

/// Quotes the first few items for a message.
pub fn list(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut items = items.into_iter();
    let first = items.by_ref().take(LISTED_MAX);
    let mut shown = Vec::from_iter(first.map(|item| format!("{:?}", clip(item.as_ref()))));
    shown.extend(items.next().map(|_| ELLIPSIS.to_string()));
    shown.join(", ")
}

/// Splits a heading or a value into lower-case words, also within `camelCase`.
pub fn words(text: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lower_case = false;
    for c in clip(text).chars().filter(|c| !['\'', '’'].contains(c)) {
        spaced.extend((follows_lower_case && c.is_uppercase()).then_some(' '));
        spaced.extend(c.to_lowercase());
        follows_lower_case = c.is_lowercase();
    }
    let words = spaced.split(|c: char| !c.is_alphanumeric());
    Vec::from_iter(words.filter(|word| !word.is_empty()).map(str::to_owned))
}

/// Returns whether `word` is in `list`, whose items are separated by `|`.
pub fn is_among(word: &str, list: &str) -> bool {
    list.split('|').any(|item| item == word)
}

/// Patterns for titles. One matches anywhere in a title, ignoring case, and `*` stands for any
/// text. None matches an empty title.
pub struct TitlePatterns(Vec<String>);

impl TitlePatterns {
    pub fn new(patterns: &[String]) -> TitlePatterns {
        TitlePatterns(patterns.iter().map(|pattern| fold(pattern)).collect())
    }

    /// Returns the index of each pattern that matches.
    pub fn matching(&self, title: &str) -> Vec<usize> {
        if self.0.is_empty() || title.is_empty() {
            return Vec::new();
        }
        let title = fold(title);
        let matches = |index: &usize| {
            let mut parts = self.0[*index].split('*').filter(|part| !part.is_empty());
            let rest = parts.try_fold(title.as_str(), |rest, part| Some(rest.split_once(part)?.1));
            rest.is_some()
        };
        (0..self.0.len()).filter(matches).collect()
    }
}

/// Removes the differences that a keyboard makes hard to reproduce.
pub fn fold(text: &str) -> String {
    text.to_lowercase().replace('’', "'").replace('ё', "е")
}
