//! Prints the events and attempts of a task, and of earlier tasks with the same id.

use crate::cli::output::{cell, error_cell, print_line, print_rows, stored_cell};
use horolog::api::response_types::{PurgeInfo, TaskAttempts, TaskEvents};

/// Prints the output of `task events`.
pub fn print_events(history: &TaskEvents) {
    print_purged_heading(&history.retirement);
    print_rows(
        &history.events,
        &[
            ("index", |event| cell(&event.index)),
            ("at", |event| cell(&event.at)),
            ("kind", |event| cell(&event.kind)),
            ("attempt", |event| cell(&event.attempt)),
            ("node", |event| cell(&event.node)),
            ("error", |event| {
                error_cell(event.error.as_deref(), event.message.as_deref())
            }),
            ("status", |event| cell(&event.status)),
            ("by", |event| cell(&event.by)),
        ],
    );
    history.past.iter().for_each(print_events);
}

/// Prints the output of `task attempts`.
pub fn print_attempts(history: &TaskAttempts) {
    print_purged_heading(&history.retirement);
    print_rows(
        &history.attempts,
        &[
            ("attempt", |attempt| cell(&attempt.attempt)),
            ("started", |attempt| cell(&attempt.started)),
            ("status", |attempt| cell(&attempt.status)),
            ("node", |attempt| cell(&attempt.node)),
            ("error", |attempt| stored_cell(attempt.error.as_deref())),
            ("response", |attempt| cell(&attempt.answer)),
            ("ended", |attempt| cell(&attempt.ended)),
            ("fence", |attempt| cell(&attempt.fence)),
        ],
    );
    history.past.iter().for_each(print_attempts);
}

/// Prints a heading if the task has been purged or replaced.
pub fn print_purged_heading(purge: &PurgeInfo) {
    if let (Some(true), Some(task)) = (purge.retired, &purge.task) {
        print_line(&format!(
            "Purged or replaced task: {}, submitted {}, finished {}.",
            cell(&task.stage),
            task.created_at,
            cell(&task.finished_at)
        ));
    }
}
