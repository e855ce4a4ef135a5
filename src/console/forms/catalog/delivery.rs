//! The fields that tasks and schedules share: target, retries and labels.

use crate::api::retry_dto;
use crate::console::durations::exact_duration;
use crate::console::forms::definition::{FormSection, Style, section};
use crate::console::forms::durations;
use crate::console::forms::field::{Field, FieldKind, field};
use crate::model::Retry;
use crate::model::limits::{
    ATTEMPTS_NEW, JITTER_DEFAULT_MILLI, PRIORITY_DEFAULT, TIMEOUT_DEFAULT, WORK_TIMEOUT_DEFAULT,
};

pub const HTTP: &[&str] = &["http"];
pub const QUEUE: &[&str] = &["queue"];
pub const HANDLER: &[&str] = &["invoke"];
pub const QUEUE_OR_HANDLER: &[&str] = &["queue", "invoke"];

pub const TARGET: Field = field(
    "target",
    "Type",
    FieldKind::Variant(&[
        ("http", "HTTP request"),
        ("queue", "Worker queue"),
        ("invoke", "Handler call"),
    ]),
);
pub const METHOD: Field = field(
    "target.http.method",
    "Method",
    FieldKind::Choice(&["GET", "POST", "PUT", "PATCH", "DELETE"]),
)
.default(|| "POST".into())
.only(HTTP);
pub const HTTP_TIMEOUT: Field = field("target.http.timeout", "Timeout", FieldKind::Duration)
    .default(|| exact_duration(TIMEOUT_DEFAULT))
    .only(HTTP);
pub const URL: Field = field("target.http.url", "URL", FieldKind::Text)
    .example("https://shop.example/hooks/report")
    .wide(1)
    .required()
    .only(HTTP);
pub const HEADERS: Field = field("target.http.headers", "Headers", FieldKind::Pairs(": "))
    .hint("One per line. *** stands for a stored secret, and keeps it.")
    .example("Authorization: Bearer …")
    .secrets_for("target.http.url")
    .only(HTTP);
pub const BODY: Field = field("target.http.body", "Body", FieldKind::JsonOrText)
    .hint("JSON or plain text.")
    .wide(3)
    .only(HTTP);
pub const BINARY_BODY: Field = field("target.http.body_base64", "Binary body", FieldKind::Text)
    .hint("In base64, instead of the body.")
    .only(HTTP);
pub const QUEUE_NAME: Field = field("target.queue", "Queue", FieldKind::Text)
    .required()
    .only(QUEUE);
pub const KEY: Field = field("target.key", "Fairness key", FieldKind::Text)
    .hint("Such as a tenant.")
    .only(QUEUE);
pub const PRIORITY: Field = field("target.priority", "Priority", FieldKind::Number)
    .hint("0 to 9; higher goes first.")
    .default(|| PRIORITY_DEFAULT.to_string())
    .only(QUEUE);
pub const TIMEOUT: Field = field("target.timeout", "Attempt timeout", FieldKind::Duration)
    .default(|| {
        let [queue, handler] = [WORK_TIMEOUT_DEFAULT, TIMEOUT_DEFAULT].map(exact_duration);
        format!("queue {queue}, handler {handler}")
    })
    .only(QUEUE_OR_HANDLER);
pub const INVOKE: Field = field("target.invoke", "Handler", FieldKind::Text)
    .example("reports.build(\"daily\")")
    .hint("For a queue, it is optional and runs in the worker.")
    .errors(&["set one of `http`", "exactly one of"])
    .wide(1)
    .only(QUEUE_OR_HANDLER);
pub const PAYLOAD: Field = field("target.payload", "Payload", FieldKind::Json)
    .hint("JSON for the worker.")
    .only(QUEUE);

pub const LABELS: Field = field("labels", "Labels", FieldKind::Pairs("="))
    .hint("One per line.")
    .example("team=billing");

pub const RETRIES: FormSection = section(
    "Retries",
    Style::Folded,
    &[
        field("retry.attempts", "Attempts", FieldKind::Number)
            .hint("Including the first.")
            .default(|| ATTEMPTS_NEW.to_string()),
        field("retry.max_age", "Give up after", FieldKind::Duration).example("1d"),
        field("retry.jitter", "Backoff jitter", FieldKind::Number)
            .default(|| (f64::from(JITTER_DEFAULT_MILLI) / 1_000.0).to_string()),
        field("retry.backoff", "Backoff", FieldKind::Json)
            .hint("For equal delays, write {\"fixed\": \"30s\"}.")
            .default(|| {
                serde_json::to_string(&retry_dto(&Retry::default()).backoff).unwrap_or_default()
            })
            .check(|text| durations::check_json(&text.parse().unwrap_or_default(), &["factor"]))
            .merged(),
    ],
);
