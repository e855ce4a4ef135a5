//! Formats an API error response (problem details) as a one-line error message.

/// Formats a problem. Omits a detail that only repeats the title.
pub fn describe_problem(title: &str, status: u16, detail: &str) -> String {
    if detail.is_empty() || detail.trim_end_matches('.').eq_ignore_ascii_case(title) {
        format!("{title} ({status})")
    } else {
        format!("{title} ({status}): {detail}")
    }
}

/// Removes the trailing "at line 1 column 68" of a JSON error.
pub fn without_json_position(detail: &str) -> &str {
    let stripped = || {
        let (message, position) = detail.rsplit_once(" at line ")?;
        let (line, column) = position.split_once(" column ")?;
        line.parse::<u64>().and(column.parse::<u64>()).ok()?;
        Some(message)
    };
    stripped().unwrap_or(detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omits_detail_that_repeats_the_title() {
        let describe = |detail| describe_problem("Task not found", 404, detail);
        assert_eq!(describe("task not found"), "Task not found (404)");
        assert_eq!(describe("purged"), "Task not found (404): purged");
    }

    #[test]
    fn removes_only_json_positions() {
        assert_eq!(without_json_position("bad at line 1 column 68"), "bad");
        for detail in ["hour field, column 3", "look at line a column b"] {
            assert_eq!(without_json_position(detail), detail);
        }
    }
}
