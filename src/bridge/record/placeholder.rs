//! The syntax of the strings in `map`.
//!
//! A placeholder is a whole string. Text that only resembles one is an error, because guessing could
//! send the wrong part of a record. `$$` stands for a `$` that would otherwise be such an error.

use crate::bridge::error::InvalidPlaceholder;

/// A string in a template.
#[derive(Debug, PartialEq, Eq)]
pub enum TemplateText<'a> {
    Literal(String),
    Placeholder { part: Part<'a>, is_optional: bool },
}

/// A part of a record.
#[derive(Debug, PartialEq, Eq)]
pub enum Part<'a> {
    /// `$` or `$.a.0`: the JSON value, or what these field names and array indices lead to.
    Value(Vec<&'a str>),
    /// `$key`.
    Key,
    /// `$header.name`.
    Header(&'a str),
}

/// Returns whether `rest`, which follows a `$` within a string, reads as a placeholder.
fn resembles_placeholder(rest: &str) -> bool {
    let starts_word = |text: &str| text.starts_with(|c: char| c.is_alphanumeric() || c == '_');
    let name = rest
        .strip_prefix("header")
        .unwrap_or(rest)
        .strip_prefix('.');
    name.is_some_and(starts_word) || rest.strip_prefix("key").is_some_and(|it| !starts_word(it))
}

impl<'a> TemplateText<'a> {
    pub fn parse(text: &'a str) -> Result<TemplateText<'a>, InvalidPlaceholder> {
        let Some(name) = text.strip_prefix('$').filter(|name| !name.starts_with('$')) else {
            return unescape(text).map(TemplateText::Literal);
        };
        // A field's own name may start with a dollar sign.
        let mut inner = name.match_indices('$').map(|(at, _)| name.split_at(at));
        if inner.any(|(before, rest)| !before.ends_with('.') && resembles_placeholder(&rest[1..])) {
            return Err(InvalidPlaceholder::Embedded(text.to_owned()));
        }
        let is_optional = name.ends_with('?');
        let name = name.strip_suffix('?').unwrap_or(name);
        let part = match name.split_once('.') {
            None if name.is_empty() => Part::Value(Vec::new()),
            None if name == "key" => Part::Key,
            Some(("header", header)) if !header.is_empty() => Part::Header(header),
            Some(("", path)) if !path.split('.').any(str::is_empty) => {
                Part::Value(path.split('.').collect())
            }
            _ => return Err(InvalidPlaceholder::Unknown(text.to_owned())),
        };
        Ok(TemplateText::Placeholder { part, is_optional })
    }
}

fn unescape(text: &str) -> Result<String, InvalidPlaceholder> {
    let mut literal = String::new();
    let mut rest = text;
    if let Some(after) = text.strip_prefix("$$") {
        literal.push('$');
        rest = after;
    }
    while let Some((before, after)) = rest.split_once('$') {
        if resembles_placeholder(after) {
            return Err(InvalidPlaceholder::Embedded(text.to_owned()));
        }
        literal.extend([before, "$"]);
        let escaped = after.strip_prefix('$');
        rest = escaped
            .filter(|it| resembles_placeholder(it))
            .unwrap_or(after);
    }
    Ok(literal + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_and_escapes() {
        for (text, expected) in [
            ("$$5 voucher", "$5 voucher"),
            ("$$", "$"),
            ("$$.a", "$.a"),
            ("see $$.a and $$key", "see $.a and $key"),
            ("costs 5$. Or $5", "costs 5$. Or $5"),
            ("pa$$word, ${x}, my$keys", "pa$$word, ${x}, my$keys"),
        ] {
            let expected = TemplateText::Literal(expected.to_owned());
            assert_eq!(TemplateText::parse(text).unwrap(), expected);
        }
    }

    #[test]
    fn placeholders() {
        for (text, part, is_optional) in [
            ("$", Part::Value(Vec::new()), false),
            ("$?", Part::Value(Vec::new()), true),
            ("$.a b.$key.0?", Part::Value(vec!["a b", "$key", "0"]), true),
            ("$key", Part::Key, false),
            ("$header.a.b", Part::Header("a.b"), false),
        ] {
            let expected = TemplateText::Placeholder { part, is_optional };
            assert_eq!(TemplateText::parse(text).unwrap(), expected);
        }
    }

    #[test]
    fn near_misses_are_errors() {
        for text in [
            "$guest",
            "$5 voucher",
            "$room.number",
            "$key.id",
            "$header",
            "$header.",
            "$.",
            "$.a..b",
            "${.a}",
            "$.a/$.b",
            "http://a/$.booking",
            "order-$key",
            "by $header.user",
        ] {
            assert!(TemplateText::parse(text).is_err(), "{text}");
        }
    }
}
