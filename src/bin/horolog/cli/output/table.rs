//! Prints tables, truncating or omitting the columns that do not fit the terminal.

use comfy_table::{ColumnConstraint, Row, Table, Width, presets};
use std::io::{IsTerminal, stdout};
use std::sync::atomic::{AtomicBool, Ordering};

use super::{escape_inline, print_line, print_note};

/// Table width in a pipe, or on a terminal of unknown width.
pub const DEFAULT_WIDTH: u16 = 80;
/// Spaces between columns.
const GAP: u16 = 2;
/// Minimum width of a truncated column.
const TRUNCATED_WIDTH_MIN: u16 = 12;
/// Columns that are never omitted, because they identify the row and its state.
const REQUIRED_COLUMNS: [&str; 10] = [
    "app", "id", "name", "outcome", "planned", "stage", "state", "target", "task", "what",
];
/// Free-text columns, which are truncated to fit.
const TEXT_COLUMNS: [&str; 6] = ["changed", "detail", "error", "reason", "response", "why"];

/// Whether `--wide` was given.
static WIDE: AtomicBool = AtomicBool::new(false);

/// Disables the width limit for all later tables.
pub fn enable_wide() {
    WIDE.store(true, Ordering::Relaxed);
}

/// Prints a table. `header` lists the most important columns first. Columns that do not fit are
/// omitted and named on standard error.
pub fn print_table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) {
    let max_width = if WIDE.load(Ordering::Relaxed) {
        None
    } else {
        Some(terminal_width())
    };
    let (text, omitted) = render_table(header, rows, max_width);
    print_line(&text);
    if !omitted.is_empty() {
        print_note(&format!("use --wide to also show: {}", omitted.join(", ")));
    }
}

/// Renders a table within `max_width`. Returns the text and the names of the omitted columns.
pub fn render_table<'a>(
    header: &[&'a str],
    rows: impl IntoIterator<Item = Vec<String>>,
    max_width: Option<u16>,
) -> (String, Vec<&'a str>) {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(header.iter().copied());
    for cells in rows {
        // Fill empty cells, so that `awk` sees the same columns as a reader.
        let format_cell = |cell: String| {
            if cell.is_empty() {
                "-".to_owned()
            } else {
                escape_inline(&cell)
            }
        };
        let mut row = Row::from(cells.into_iter().map(format_cell));
        row.max_height(1);
        table.add_row(row);
    }
    let widths = table.column_max_content_widths();
    let named = || header.iter().copied().zip(&widths);
    // Each column is counted with a gap after it, but the last has none, so allow one extra gap.
    let mut remaining = max_width.map_or(u16::MAX, |max_width| max_width.saturating_add(GAP));
    if max_width.is_some() {
        let required = named().filter(|(name, _)| REQUIRED_COLUMNS.contains(name));
        remaining = required.fold(remaining, |remaining, (_, width)| {
            remaining.saturating_sub(width.saturating_add(GAP))
        });
    }
    let mut omitted = Vec::new();
    for ((name, width), column) in named().zip(table.column_iter_mut()) {
        column.set_padding((0, GAP));
        let padded_width = width.saturating_add(GAP);
        if max_width.is_none() || REQUIRED_COLUMNS.contains(&name) {
            continue;
        }
        if padded_width <= remaining {
            remaining -= padded_width;
        } else if TEXT_COLUMNS.contains(&name) && remaining >= TRUNCATED_WIDTH_MIN + GAP {
            column.set_constraint(ColumnConstraint::Absolute(Width::Fixed(remaining)));
            remaining = 0;
        } else {
            column.set_constraint(ColumnConstraint::Hidden);
            omitted.push(name);
        }
    }
    (table.trim_fmt(), omitted)
}

fn terminal_width() -> u16 {
    let stdout = stdout();
    let size = stdout
        .is_terminal()
        .then(|| rustix::termios::tcgetwinsize(&stdout));
    match size {
        Some(Ok(size)) if size.ws_col > 0 => size.ws_col,
        _ => DEFAULT_WIDTH,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: [&str; 6] = ["app", "id", "stage", "due_at", "error", "attempt"];

    fn rows(id: &str) -> Vec<Vec<String>> {
        let error = "connection refused: nobody listens at 127.0.0.1:9, or it is behind a firewall";
        let due = "2030-01-01T00:00:00.000Z";
        let row = |cells: [&str; 6]| cells.map(str::to_owned).to_vec();
        vec![
            row(["shop", id, "dead", due, error, "3"]),
            row(["shop", "b", "scheduled", due, "", "0"]),
        ]
    }

    #[test]
    fn truncates_or_omits_columns_that_do_not_fit() {
        let (text, omitted) = render_table(&HEADER, rows("order-17"), Some(80));
        assert_eq!(
            text,
            "app   id        stage      due_at                    error\n\
             shop  order-17  dead       2030-01-01T00:00:00.000Z  connection refused: nobody…\n\
             shop  b         scheduled  2030-01-01T00:00:00.000Z  -"
        );
        assert_eq!(omitted, ["attempt"]);
        let long = "9".repeat(90);
        let (text, omitted) = render_table(&HEADER, rows(&long), Some(80));
        assert!(text.contains(&format!("shop  {long}  dead\n")), "{text}");
        assert_eq!(omitted, ["due_at", "error", "attempt"]);
    }

    #[test]
    fn narrow_table_keeps_the_outcome_of_an_occurrence() {
        let header = ["planned", "outcome", "task", "cause"];
        let (_, omitted) = render_table(&header, [vec!["x".repeat(30); 4]], Some(40));
        assert_eq!(omitted, ["cause"]);
    }

    #[test]
    fn wide_table_keeps_all_columns() {
        let (text, omitted) = render_table(&HEADER, rows("order-17"), None);
        assert!(omitted.is_empty());
        let first = text.lines().nth(1).unwrap();
        assert!(first.ends_with("behind a firewall  3"), "{text}");
    }
}
