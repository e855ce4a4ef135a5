//! The parser for [`Invoke`] targets.

use super::{Argument, Invoke, InvokeError};
use crate::model::primitives::limits::{INVOKE_ARGS_MAX, INVOKE_BYTES_MAX};

impl std::str::FromStr for Invoke {
    type Err = InvokeError;

    fn from_str(text: &str) -> Result<Invoke, InvokeError> {
        if text.len() > INVOKE_BYTES_MAX {
            return Err(InvokeError {
                column: 1,
                what: format!(
                    "the target has {} bytes, at most {INVOKE_BYTES_MAX} are allowed",
                    text.len()
                ),
            });
        }
        let mut parser = InvokeParser { text, offset: 0 };
        let name = parser.parse_name()?;
        let arguments = if parser.consume('(') {
            parser.parse_arguments()?
        } else {
            Vec::new()
        };
        parser.skip_space();
        match parser.peek() {
            None => Ok(Invoke { name, arguments }),
            Some(c) => Err(parser.error(format!("found {c:?}, expected end of input"))),
        }
    }
}

/// A cursor over the text of an invoke target.
struct InvokeParser<'a> {
    text: &'a str,
    /// The current byte offset in `text`.
    offset: usize,
}

impl<'a> InvokeParser<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.offset..]
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn next(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.offset += next.len_utf8();
        Some(next)
    }

    fn skip_space(&mut self) {
        self.offset = self.text.len() - self.rest().trim_start().len();
    }

    /// Skips whitespace, then consumes `expected` if it is the next character. Returns whether it
    /// matched.
    fn consume(&mut self, expected: char) -> bool {
        self.skip_space();
        let found = self.peek() == Some(expected);
        if found {
            self.next();
        }
        found
    }

    fn take_while(&mut self, predicate: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let end = rest.find(|c| !predicate(c)).unwrap_or(rest.len());
        self.offset += end;
        &rest[..end]
    }

    /// Creates an error at the given byte offset.
    fn error_at(&self, offset: usize, message: impl Into<String>) -> InvokeError {
        InvokeError {
            column: self.text[..offset].chars().count() + 1,
            what: message.into(),
        }
    }

    fn error(&self, message: impl Into<String>) -> InvokeError {
        self.error_at(self.offset, message)
    }

    /// Describes the next character for an error message.
    fn describe_next(&self) -> String {
        self.peek()
            .map_or("end of input".to_owned(), |c| format!("{c:?}"))
    }

    fn parse_name(&mut self) -> Result<String, InvokeError> {
        self.skip_space();
        let start = self.offset;
        loop {
            let word = self.take_while(|c| c.is_alphanumeric() || c == '_' || c == '$');
            if word.is_empty() || word.starts_with(char::is_numeric) {
                self.offset -= word.len();
                let message = format!(
                    "found {}, expected a name such as bean.method",
                    self.describe_next()
                );
                return Err(self.error(message));
            }
            if self.peek() != Some('.') {
                break;
            }
            self.next();
        }
        let name = &self.text[start..self.offset];
        if name.contains('.') {
            Ok(name.to_owned())
        } else {
            Err(self.error_at(
                start,
                format!("{name} has no method name; expected bean.method"),
            ))
        }
    }

    /// Parses the argument list after the opening parenthesis.
    fn parse_arguments(&mut self) -> Result<Vec<Argument>, InvokeError> {
        let mut arguments = Vec::new();
        if self.consume(')') {
            return Ok(arguments);
        }
        loop {
            self.skip_space();
            if arguments.len() == INVOKE_ARGS_MAX {
                let message = format!("more than {INVOKE_ARGS_MAX} arguments");
                return Err(self.error(message));
            }
            arguments.push(self.parse_argument()?);
            if self.consume(')') {
                return Ok(arguments);
            }
            if !self.consume(',') {
                let message = format!("found {}, expected ',' or ')'", self.describe_next());
                return Err(self.error(message));
            }
        }
    }

    fn parse_argument(&mut self) -> Result<Argument, InvokeError> {
        if let Some(quote @ ('"' | '\'')) = self.peek() {
            return self.parse_string(quote).map(Argument::Text);
        }
        let start = self.offset;
        let word =
            self.take_while(|c| !c.is_whitespace() && !matches!(c, ',' | ')' | '(' | '"' | '\''));
        if word.is_empty() {
            let message = format!("found {}, expected an argument", self.describe_next());
            return Err(self.error(message));
        }
        parse_literal(word).map_err(|error| self.error_at(start, error.to_string()))
    }

    /// Parses a string literal, starting at its opening quote.
    fn parse_string(&mut self, quote: char) -> Result<String, InvokeError> {
        let start = self.offset;
        self.next();
        let mut text = String::new();
        loop {
            let offset = self.offset;
            match self.next() {
                None => {
                    return Err(self.error_at(
                        start,
                        format!("unterminated string: missing closing {quote}"),
                    ));
                }
                Some(c) if c == quote => return Ok(text),
                Some('\\') => {
                    let c = self.parse_escape().ok_or_else(|| {
                        let message = r#"invalid escape; valid escapes are \\ \" \' \n \r \t \b \f \/ and \u with four hex digits"#;
                        self.error_at(offset, message)
                    })?;
                    text.push(c);
                }
                Some(c) => text.push(c),
            }
        }
    }

    /// Parses the escape sequence after a backslash.
    fn parse_escape(&mut self) -> Option<char> {
        Some(match self.next()? {
            c @ ('\\' | '"' | '\'' | '/') => c,
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'u' => {
                let first = self.parse_code_unit()?;
                // Characters above U+FFFF are written as a surrogate pair.
                let second = match first {
                    0xd800..0xdc00 if self.rest().starts_with("\\u") => {
                        self.offset += 2;
                        Some(self.parse_code_unit()?)
                    }
                    _ => None,
                };
                let units = [Some(first), second].into_iter().flatten();
                let mut decoded = char::decode_utf16(units);
                let c = decoded.next()?.ok()?;
                return decoded.next().is_none().then_some(c);
            }
            _ => return None,
        })
    }

    fn parse_code_unit(&mut self) -> Option<u16> {
        let digits = self.rest().get(..4)?;
        let hex = digits.bytes().all(|b| b.is_ascii_hexdigit());
        let unit = hex
            .then(|| u16::from_str_radix(digits, 16).ok())
            .flatten()?;
        self.offset += 4;
        Some(unit)
    }
}

/// Why an unquoted word is not an argument.
#[derive(Debug, thiserror::Error)]
enum InvalidLiteral<'a> {
    #[error("{0} does not fit into 32 bits; use {0}L for 64 bits")]
    IntOverflow(&'a str),
    #[error("{0} does not fit into 64 bits; pass it as a string")]
    LongOverflow(&'a str),
    #[error("{0} is larger than the largest double, 1.7976931348623157e308D")]
    DoubleOverflow(&'a str),
    #[error("{0} has no type suffix; use {0}D")]
    NoSuffix(&'a str),
    #[error("{0:?} is not a valid argument; expected \"text\", true, false, 4, 4L or 4D")]
    Unknown(&'a str),
}

/// Parses an unquoted argument: a boolean or a number.
fn parse_literal(word: &str) -> Result<Argument, InvalidLiteral<'_>> {
    if word.eq_ignore_ascii_case("true") || word.eq_ignore_ascii_case("false") {
        return Ok(Argument::Bool(word.eq_ignore_ascii_case("true")));
    }
    let digits = |text: &str| {
        let text = text.strip_prefix('-').unwrap_or(text);
        !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit())
    };
    if let Some(number) = word.strip_suffix('L').filter(|number| digits(number)) {
        let long = number.parse().map(Argument::Long);
        return long.map_err(|_| InvalidLiteral::LongOverflow(word));
    }
    if digits(word) {
        let int = word.parse().map(Argument::Int);
        return int.map_err(|_| InvalidLiteral::IntOverflow(word));
    }
    // Exclude words such as `NaN` and `inf`, which `f64::from_str` would accept.
    let numeric = |text: &str| {
        text.starts_with(|c: char| c == '-' || c.is_ascii_digit())
            && text.ends_with(|c: char| c.is_ascii_digit())
            && text
                .bytes()
                .all(|b| b.is_ascii_digit() || b"+-.eE".contains(&b))
    };
    if let Some(number) = word.strip_suffix('D').filter(|number| numeric(number))
        && let Ok(double) = number.parse::<f64>()
    {
        return if double.is_finite() {
            Ok(Argument::Double(double))
        } else {
            Err(InvalidLiteral::DoubleOverflow(word))
        };
    }
    if numeric(word) && word.parse::<f64>().is_ok() {
        return Err(InvalidLiteral::NoSuffix(word));
    }
    Err(InvalidLiteral::Unknown(word))
}
