//! `--dry-run` of `horolog schedule create` and `update`: summarises the occurrences that would
//! result.

use serde::Deserialize;

use crate::cli::output::{plural, print_line, print_note};
use horolog::api::response_types::{DryRunDifference, ScheduleDryRun};
use horolog::model::Time;

/// Maximum number of occurrences shown per list. `--json` has more.
const SHOWN_MAX: usize = 3;

#[derive(Deserialize)]
pub struct CreationDryRun {
    exists: bool,
    next_local: Vec<String>,
    notes: Vec<String>,
}

pub fn print_creation_dry_run(dry_run: &CreationDryRun) {
    if dry_run.exists {
        print_note("the schedule already exists with this definition");
    }
    print_outlook(&dry_run.next_local, &dry_run.notes);
}

pub fn print_dry_run(dry_run: &ScheduleDryRun) {
    print_line(&describe_difference("past", &dry_run.past));
    print_line(&describe_difference("future", &dry_run.future));
    print_outlook(&dry_run.next_local, &dry_run.notes);
}

fn print_outlook(next_local: &[String], notes: &[String]) {
    if next_local.is_empty() {
        print_line("next: none");
    }
    for local_time in next_local.iter().take(SHOWN_MAX) {
        print_line(&format!("next: {local_time}"));
    }
    notes.iter().for_each(|note| print_note(note));
    print_note("nothing was changed; leave out --dry-run to apply");
}

fn describe_difference(period: &str, difference: &DryRunDifference) -> String {
    format!(
        "{period} ({} to {}):\n  {} unchanged\n  {} added{}\n  {} removed{}",
        difference.from,
        difference.until,
        plural(difference.same, "occurrence"),
        difference.only_new_count,
        first_few(&difference.only_new, difference.only_new_count),
        difference.only_old_count,
        first_few(&difference.only_old, difference.only_old_count),
    )
}

/// Lists up to `SHOWN_MAX` of `times` as `: time, time`, to be printed after their total `count`.
/// Ends with `…` if some are left out.
fn first_few(times: &[Time], count: u64) -> String {
    let shown: Vec<_> = times.iter().take(SHOWN_MAX).map(Time::to_string).collect();
    let more = if count > shown.len() as u64 {
        ", …"
    } else {
        ""
    };
    if shown.is_empty() {
        String::new()
    } else {
        format!(": {}{more}", shown.join(", ")).replace(".000Z", "Z")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_counts_and_first_occurrences() {
        let difference = DryRunDifference {
            from: Time(0),
            until: Time(9_000),
            same: 1,
            only_new: (1..=5).map(|second| Time(second * 1_000)).collect(),
            only_new_count: 5,
            only_old: Vec::new(),
            only_old_count: 0,
        };
        let text = describe_difference("past", &difference);
        assert_eq!(
            Vec::from_iter(text.lines().skip(1)),
            [
                "  1 occurrence unchanged",
                "  5 added: 1970-01-01T00:00:01Z, 1970-01-01T00:00:02Z, 1970-01-01T00:00:03Z, …",
                "  0 removed",
            ]
        );
    }
}
