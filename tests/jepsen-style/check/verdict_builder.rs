//! Builds verdicts for the harness's own checks, in the same form as the checkers' verdicts.

use super::Verdict;

/// Maximum number of violations to print; the rest are only counted.
const SHOWN_MAX: usize = 10;

impl Verdict {
    /// Creates the result of a check that examined `checked` items. It passes, with `summary` as
    /// its text, if at least one item was examined and there are no violations.
    pub fn from_violations(
        name: &'static str,
        checked: u64,
        violations: Vec<String>,
        summary: String,
    ) -> Verdict {
        let omitted = violations.len().saturating_sub(SHOWN_MAX);
        let mut shown: Vec<String> = violations.iter().take(SHOWN_MAX).cloned().collect();
        if omitted > 0 {
            shown.push(format!("… and {omitted} more"));
        }
        Verdict {
            name,
            ok: violations.is_empty() && checked > 0,
            undecided: 0,
            checked,
            text: match (violations.is_empty(), checked) {
                (true, 0) => "nothing was checked".into(),
                (true, _) => summary,
                _ => shown.join("\n"),
            },
        }
    }
}
