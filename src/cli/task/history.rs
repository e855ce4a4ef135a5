//! Prints the events and attempts of a task, and of earlier tasks with the same id.

use serde_json::Value;

use crate::cli::output::{self, field_text, print_line};

/// Prints the output of `task events`.
pub fn print_events(response: &Value) {
    let columns = [
        "index", "at", "kind", "attempt", "node", "error", "status", "by",
    ];
    print_history(response, "events", &columns);
}

/// Prints the output of `task attempts`.
pub fn print_attempts(response: &Value) {
    let columns = [
        "attempt", "started", "status", "node", "error", "answer", "ended", "fence",
    ];
    print_history(response, "attempts", &columns);
}

fn print_history(response: &Value, field: &str, columns: &[&str]) {
    print_purged_heading(response);
    output::print_rows(&response[field], columns);
    earlier_tasks(response).for_each(|before| print_history(before, field, columns));
}

/// Returns the histories of earlier tasks with the same id.
pub fn earlier_tasks(response: &Value) -> impl Iterator<Item = &Value> {
    response["past"].as_array().into_iter().flatten()
}

/// Prints a heading if the task has been purged.
pub fn print_purged_heading(response: &Value) {
    let task = &response["task"];
    if response["retired"] == true {
        let fields = ["stage", "created_at", "finished_at"];
        let [stage, created, finished] = fields.map(|name| field_text(task, name));
        print_line(&format!(
            "Purged task: {stage}, submitted {created}, finished {finished}."
        ));
    }
}
