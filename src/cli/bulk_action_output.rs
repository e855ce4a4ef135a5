//! Action names and result lines shared by `task bulk` and `schedule bulk`.

use super::terminal_output::print_line;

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
        "resume" => "resumed",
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
        "running" => "still running",
        "done" => "already done",
        "cancelled" => "already cancelled",
        "deleted" => "already deleted",
        other => other,
    };
    print_line(&format!("{count} skipped: {reason}"));
}
