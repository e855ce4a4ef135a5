//! The fields that tasks and schedules share: target, retries and labels.

use crate::console::forms::definition::{FormSection, Style, section};
use crate::console::forms::field::{Field, FieldKind, field};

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
.only(HTTP);
pub const HTTP_TIMEOUT: Field = field("target.http.timeout", "Timeout", FieldKind::Text)
    .example("30s")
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
    .only(QUEUE);
pub const TIMEOUT: Field = field("target.timeout", "Attempt timeout", FieldKind::Text)
    .example("30s")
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
        field("retry.attempts", "Attempts", FieldKind::Number).hint("Including the first."),
        field("retry.max_age", "Give up after", FieldKind::Text).example("1d"),
        field("retry.jitter", "Backoff jitter", FieldKind::Number).example("0.1"),
        field("retry.backoff", "Backoff", FieldKind::Json)
            .example("{\"fixed\": \"30s\"}")
            .merged(),
    ],
);
