//! Sentences that name the queue settings that hold a task back.

use super::phrases::describe_limits;
use crate::api::types::wording::display_principal;
use crate::model::{Ticket, Time};
use crate::queue::QueueSettings;

/// Describes the pause of the task's queue or key, if there is one.
pub(super) fn explain_queue_pause(
    ticket: &Ticket<'_>,
    settings: &QueueSettings,
    now: Time,
) -> Option<String> {
    let (pause, subject) = match settings.active_pause(None, now) {
        Some(pause) => (pause, format!("queue {}", ticket.queue)),
        None => (
            settings.active_pause(ticket.key, now)?,
            format!("key {} of the queue {}", ticket.key?, ticket.queue),
        ),
    };
    let until = (pause.until).map_or_else(String::new, |at| format!(", until {at}"));
    let reason = (pause.reason.as_ref()).map_or_else(String::new, |r| format!(", reason: {r}"));
    Some(format!(
        "Its {subject} was paused at {} by {}{until}{reason}.",
        pause.since,
        display_principal(&pause.by)
    ))
}

/// Describes the queue's limits that apply to a task, if there are any.
pub(super) fn explain_queue_limits(
    ticket: &Ticket<'_>,
    settings: &QueueSettings,
) -> Option<String> {
    let mut limits = describe_limits(settings.rate, settings.concurrency, false, "");
    if let Some(key) = ticket.key {
        let of_key = settings.key_limits(ticket.key);
        let ordered = settings.per_key.ordered;
        let scope = format!(" for the key {key}");
        let concurrency = of_key.concurrency.filter(|_| !ordered);
        limits.extend(describe_limits(of_key.rate, concurrency, ordered, &scope));
    }
    (!limits.is_empty()).then(|| {
        format!(
            "Its queue {} enforces {}.",
            ticket.queue,
            limits.join(" and ")
        )
    })
}
