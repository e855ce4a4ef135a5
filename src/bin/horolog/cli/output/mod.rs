//! Terminal output: results go to standard output, notes and errors to standard error. Tables are
//! in `table`.
//!
//! Labels, reasons and errors are untrusted, since any client that submits tasks controls them.
//! Control characters are therefore escaped in human-readable output. JSON output is printed
//! unchanged.

pub(crate) mod bulk;
pub(crate) mod problem;
pub(crate) mod table;

use anyhow::anyhow;
use serde::Serialize;
use serde_json::Value;
use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, Write};
use std::sync::OnceLock;

use horolog::api::{display_text, with_message};
use horolog::node::telemetry::in_colour;
pub use table::print_table;

/// Standard output could not be written.
#[derive(Debug, thiserror::Error)]
#[error("standard output: {0}")]
pub struct StdoutError(io::Error);

impl StdoutError {
    /// Returns true if the reader closed the pipe (`| head`), which ends the command successfully.
    pub fn is_broken_pipe(&self) -> bool {
        self.0.kind() == io::ErrorKind::BrokenPipe
    }
}

/// The first error from writing to standard output, such as a full disk.
static FIRST_WRITE_ERROR: OnceLock<StdoutError> = OnceLock::new();

/// Prints a machine-readable line without escaping. A write error does not interrupt the command;
/// [`check_stdout`] reports it at the end.
pub fn print_data(text: &str) {
    if let Err(error) = try_print_data(text)
        && !error.is_broken_pipe()
    {
        FIRST_WRITE_ERROR.get_or_init(|| error);
    }
}

/// Like `print_data`, but returns write errors, so that long-running commands can stop.
pub fn try_print_data(text: &str) -> Result<(), StdoutError> {
    writeln!(io::stdout().lock(), "{text}").map_err(StdoutError)
}

/// Returns the first write error that `print_data` recorded, if any.
pub fn check_stdout() -> anyhow::Result<()> {
    FIRST_WRITE_ERROR
        .get()
        .map_or(Ok(()), |error| Err(anyhow!("{error}")))
}

/// Prints a human-readable line, with control characters escaped.
pub fn print_line(text: &str) {
    print_data(&escape_control(text));
}

/// Like `print_line`, but returns write errors, so that long-running commands can stop.
pub fn try_print_line(text: &str) -> Result<(), StdoutError> {
    try_print_data(&escape_control(text))
}

/// Prints a note to standard error.
pub fn print_note(text: &str) {
    let _ = writeln!(io::stderr().lock(), "{}", escape_control(text));
}

/// Prints a warning to standard error.
pub fn print_warning(text: &str) {
    print_note(&format!("warning: {text}"));
}

/// Escapes control, separator and bidirectional formatting characters as `\uXXXX`. Keeps line feeds.
fn escape_control(text: &str) -> Cow<'_, str> {
    let needs_escape = |c: char| {
        let is_bidi = matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        is_bidi || matches!(c, '\u{2028}' | '\u{2029}') || (c.is_control() && c != '\n')
    };
    if !text.contains(needs_escape) {
        return text.into();
    }
    let escaped = |c: char| {
        if needs_escape(c) {
            format!("\\u{:04x}", u32::from(c))
        } else {
            c.to_string()
        }
    };
    text.chars().map(escaped).collect()
}

/// Like `escape_control`, but also escapes line breaks.
pub fn escape_inline(text: &str) -> String {
    escape_control(text).replace('\n', "\\n")
}

/// Prints a command's error and its causes to standard error.
pub fn print_error(error: &anyhow::Error) {
    let label = if in_colour() {
        "\x1b[1;31merror:\x1b[0m"
    } else {
        "error:"
    };
    let error = format!("{error:#}");
    horolog::stderr::report(&format!("{label} {}", escape_control(&error)));
}

/// Formats a response field as escaped single-line text: a string without quotes, null as the empty
/// string, and anything else as compact JSON.
pub fn cell(field: &impl Serialize) -> String {
    let text = match serde_json::to_value(field) {
        Ok(Value::Null) => String::new(),
        Ok(Value::String(text)) => text,
        Ok(other) => other.to_string(),
        // Serialise directly if the field does not fit in a `Value`: user-supplied JSON can be
        // nested too deeply or contain too large a number.
        Err(_) => serde_json::to_string(field).unwrap_or_default(),
    };
    escape_inline(&text)
}

/// Formats an error or reason from the cluster state as a table cell, first translating the stored
/// text into the wording shown to users.
pub fn stored_cell(stored: Option<&str>) -> String {
    cell(&stored.map(display_text))
}

/// Formats a stored error, followed by the receiver's message.
pub fn error_cell(stored: Option<&str>, message: Option<&str>) -> String {
    cell(&stored.map(|error| with_message(&display_text(error), message)))
}

/// Formats a count with its noun: "1 entry", "2 entries". The noun must have a regular plural.
pub fn plural(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    match noun.strip_suffix('y') {
        _ if count == "1" => format!("1 {noun}"),
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{count} {stem}ies"),
        _ => format!("{count} {noun}s"),
    }
}

/// A table column: its header, and the function that formats its cell for a row.
pub type Column<T> = (&'static str, fn(&T) -> String);

/// Prints a table with one line for each of `rows`.
pub fn print_rows<T>(rows: &[T], columns: &[Column<T>]) {
    let header: Vec<_> = columns.iter().map(|(name, _)| *name).collect();
    let cells = |row| columns.iter().map(|(_, format)| format(row)).collect();
    print_table(&header, rows.iter().map(cells));
}

/// Prints one field per line, with its name padded to `width`. Omits empty fields.
pub fn print_fields(width: usize, fields: &[(&str, String)]) {
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        print_line(&format!("{name:<width$} {value}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::value::RawValue;

    #[test]
    fn formats_cells() {
        assert_eq!(cell(&None::<u8>), "");
        assert_eq!(cell(&1.0), "1.0");
        assert_eq!(cell(&["a", "b"]), r#"["a","b"]"#);
        let too_large = RawValue::from_string("[1e400]".to_owned()).unwrap();
        assert_eq!(cell(&too_large), "[1e400]");
        assert_eq!(
            stored_cell(Some("w-1 has fallen silent")),
            "w-1 stopped sending heartbeats"
        );
    }

    #[test]
    fn pluralises_nouns() {
        assert_eq!(plural(0, "task"), "0 tasks");
        assert_eq!(plural(1, "later entry"), "1 later entry");
        assert_eq!(plural(2, "later entry"), "2 later entries");
        assert_eq!(plural(11, "key"), "11 keys");
    }

    #[test]
    fn escapes_terminal_control_characters() {
        let sent = "\u{1b}[2Jgone\r\u{9b}0m\nforged \u{202e}txt";
        let escaped = r"\u001b[2Jgone\u000d\u009b0m\nforged \u202etxt";
        assert_eq!(cell(&sent), escaped);
        assert_eq!(
            escape_control("Größe 10 €\nand more"),
            "Größe 10 €\nand more"
        );
    }
}
