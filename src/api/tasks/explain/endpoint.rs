//! Sentences that name the endpoint that holds a task back.

use crate::api::wire_format::stored_error_wording::display_principal;
use crate::model::{Rate, Spec};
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
    let describe = |rate: Option<Rate>, concurrency: Option<u32>, scope: &str| {
        let rate = rate.map(|rate| format!("a rate of {rate}{scope}"));
        let concurrency = concurrency.map(|limit| format!("a concurrency of {limit}{scope}"));
        rate.into_iter().chain(concurrency)
    };
    let policy = &endpoint.policy;
    let mut limits: Vec<String> = describe(policy.rate, policy.concurrency, "").collect();
    if let Some(per_key) = &policy.per_key
        && let Some(key) = spec.labels.get(&per_key.label)
    {
        let scope = format!(" for {}={key}", per_key.label);
        limits.extend(describe(per_key.rate, per_key.concurrency, &scope));
        limits.extend(per_key.ordered.then(|| format!("strict order{scope}")));
    }
    (!limits.is_empty()).then(|| {
        format!(
            "Its endpoint {} enforces {}; waiting uses no attempt.",
            endpoint.name,
            limits.join(" and ")
        )
    })
}
