//! Sentences that name the endpoint that holds a task back.

use super::phrases::describe_limits;
use crate::api::types::wording::display_principal;
use crate::model::Spec;
use crate::state::ActiveEndpoint;

/// Describes the endpoint's pause, if it is paused.
pub fn explain_endpoint_pause(endpoint: &ActiveEndpoint) -> Option<String> {
    let pause = endpoint.policy.paused.as_ref()?;
    let reason = pause.reason.as_ref();
    let reason = reason.map_or_else(String::new, |reason| format!(", reason: {reason}"));
    Some(format!(
        "Its endpoint {} was paused at {} by {}{reason}; the task runs once the endpoint is \
         resumed.",
        endpoint.name,
        pause.since,
        display_principal(&pause.by)
    ))
}

pub fn explain_credentials_error(endpoint: &ActiveEndpoint, error: &str) -> String {
    format!(
        "It waits for the credentials of its endpoint {}, without using an attempt: {error}.",
        endpoint.name
    )
}

/// Describes the endpoint's limits that apply to a task, if there are any.
pub fn explain_endpoint_limits(endpoint: &ActiveEndpoint, spec: &Spec) -> Option<String> {
    let policy = &endpoint.policy;
    let mut limits = describe_limits(policy.rate, policy.concurrency, false, "");
    if let Some(per_key) = &policy.per_key
        && let Some(key) = spec.labels.get(&per_key.label)
    {
        let scope = format!(" for {}={key}", per_key.label);
        let rate = per_key.rate;
        let concurrency = per_key.concurrency;
        limits.extend(describe_limits(rate, concurrency, per_key.ordered, &scope));
    }
    (!limits.is_empty()).then(|| {
        format!(
            "Its endpoint {} enforces {}; waiting uses no attempt.",
            endpoint.name,
            limits.join(" and ")
        )
    })
}
