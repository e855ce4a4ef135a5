//! Compile-time check of the public API that release e668cd3 (0.2.0) added.

use horolog::model::{Level, Span, limits};
use horolog::node::{LocalClient, Node, SubmitError, Submitted, telemetry};

// `Submitted` and `SubmitError` are `non_exhaustive`, so they may grow.
fields! {
    Submitted { id: String, is_new: bool }
}

functions! {
    Node::client(&Node) -> LocalClient;
    SubmitError::Unavailable(String) -> SubmitError;
    telemetry::flush();
}

constants! {
    Level::WORK_ITEMS: Level,
    limits::ACTIVE_FLOWS_MAX: usize,
    limits::ALERT_TARGET_BYTES_MAX: usize,
    limits::BACKLOGGED_APPS_MAX: usize,
    limits::CHECKPOINT_HEADER_BYTES_MAX: usize,
    limits::CONSOLE_UPLOAD_BYTES_MAX: usize,
    limits::DAY_NAMES_MAX: usize,
    limits::DAY_NAME_BYTES_MAX: usize,
    limits::DEFERRAL_MAX: Span,
    limits::DEMAND_LIFETIME: Span,
    limits::FLOWS_CACHED: usize,
    limits::MESSAGE_CHARS_MAX: usize,
    limits::NOTIFICATIONS_PER_MINUTE: u32,
    limits::PAUSE_AFTER_FAILURES_MAX: u32,
    limits::POLLED_FLOWS_MIN: usize,
    limits::PREVIOUS_DAY_WITHIN: i64,
    limits::PROBLEM_DETAIL_CHARS_MAX: usize,
    limits::QUEUES_LISTED_MAX: usize,
    limits::RULE_TARGETS_MAX: usize,
    limits::SEARCHED_APPS_MAX: usize,
    limits::SUBMITS_PER_REQUEST_MAX: usize,
    limits::TARGET_ALERT_LIFETIME: Span,
}

async fn submit(client: LocalClient, task: &serde_json::Value) {
    let result: Result<Submitted, SubmitError> = client.submit(task).await;
    match result {
        Err(SubmitError::Rejected { status, detail, .. }) => {
            drop::<(u16, String)>((status, detail))
        }
        Err(SubmitError::Unknown { id, detail, .. }) => drop::<(String, String)>((id, detail)),
        _ => {}
    }
}

fn shared_between_threads() -> impl Send + Sync + Clone {
    super::any::<(LocalClient, Submitted, SubmitError)>()
}
