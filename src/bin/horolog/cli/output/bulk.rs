//! Action names, result lines and the confirmation shared by `task bulk` and `schedule bulk`.

use anyhow::{Context as _, Result};
use std::io::{IsTerminal as _, Write as _, stderr, stdin, stdout};

use super::print_line;

/// Returns the name by which the API knows an action.
pub fn api_action(action: &str) -> &str {
    match action {
        "update" => "change",
        other => other,
    }
}

/// Prints how many items matched, and how many of them the action was or would be applied to.
pub fn print_counts(action: &str, dry_run: bool, matched: usize, changed: usize) {
    let would = if dry_run { "would be " } else { "" };
    let applied = match action {
        "cancel" => "cancelled",
        "delete" => "deleted",
        "done" => "completed",
        "pause" => "paused",
        "purge" => "purged",
        "resume" => "resumed",
        "retry" => "retried",
        "run" => "triggered",
        _ => "updated",
    };
    print_line(&format!("{matched} matched, {changed} {would}{applied}"));
}

/// Prints how many items the server skipped for the reason with this code.
pub fn print_skipped(count: usize, code: &str) {
    let reason = match code {
        "same" => "nothing to change",
        "changed" => "modified concurrently",
        "newer" => "new or changed since the dry run",
        "running" => "still running",
        "done" => "already done",
        "cancelled" => "already cancelled",
        "deleted" => "already deleted",
        "unmatched" => "the URL does not match",
        "secrets" => "a secret header would go to another host; set it again with --set",
        other => other,
    };
    print_line(&format!("{count} skipped: {reason}"));
}

/// Returns whether a person can answer a question. A script's output or input is usually redirected.
pub fn is_interactive() -> bool {
    stdin().is_terminal() && stdout().is_terminal() && stderr().is_terminal()
}

/// Asks a question on the terminal. Anything but `y` or `yes` declines.
pub fn confirm(question: &str) -> Result<bool> {
    let _ = write!(stderr(), "{question} [y/N] ");
    let mut answer = String::new();
    stdin()
        .read_line(&mut answer)
        .context("cannot read the answer")?;
    Ok(matches!(&*answer.trim().to_lowercase(), "y" | "yes"))
}
