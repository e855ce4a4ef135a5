//! The forms that set a queue's limits.

use super::to_json;
use crate::api::response_types::{QueueSettings, QueueView};
use crate::console::client::parse_response;
use crate::console::durations::exact_duration;
use crate::console::forms::definition::{Form, FormSection, FormSource, Style, section};
use crate::console::forms::field::{FieldKind, field};
use crate::console::visitor::VisitorRole;

const LIMITS: FormSection = section(
    "Limits",
    Style::Open,
    &[
        field("concurrency", "Concurrency", FieldKind::Number).hint("Tasks leased at once."),
        field("rate", "Rate", FieldKind::Text).example("500/s"),
        field("waiting", "Waiting tasks", FieldKind::Number).hint("Further submits are rejected."),
        field("lease", "Lease", FieldKind::Duration)
            .default(|| exact_duration(QueueSettings::default().lease())),
        field("weight", "Weight", FieldKind::Number)
            .hint("For workers that poll several queues.")
            .default(|| QueueSettings::default().weight.to_string()),
    ],
);

const PER_KEY: FormSection = section(
    "Limits per fairness key",
    Style::Open,
    &[
        field(
            "per_key.concurrency",
            "Concurrency per key",
            FieldKind::Number,
        ),
        field("per_key.rate", "Rate per key", FieldKind::Text).example("10/s"),
        field(
            "per_key.waiting",
            "Waiting tasks per key",
            FieldKind::Number,
        ),
        field("per_key.ordered", "Ordered", FieldKind::Flag).hint("One task per key at a time."),
        field("per_key.block_on_dead", "Block on dead", FieldKind::Flag)
            .hint("A dead task blocks its ordered key."),
        field("per_key.overrides", "Overrides", FieldKind::Json)
            .example("{\"acme\": {\"concurrency\": 20}}"),
    ],
);

pub const NEW: Form = Form {
    name: "new-queue",
    title: "New queue",
    submit: "Create",
    call: "PUT /v1/queues/{queue}",
    source: None,
    sections: &[
        section(
            "",
            Style::Open,
            &[field("queue", "Name", FieldKind::Text)
                .example("mail")
                .required()],
        ),
        LIMITS,
        PER_KEY,
    ],
    needs: VisitorRole::Operate,
    parent: "/ui/queues",
    done: "/ui/queues",
    question: "",
};

pub const EDIT: Form = Form {
    name: "edit-queue",
    title: "Edit queue {queue}",
    submit: "Save",
    source: Some(FormSource {
        path: "/v1/queues/{queue}",
        is_template: false,
        extract: |body| {
            let queue = parse_response::<QueueView>(body)?;
            let mut settings = queue.settings.clone();
            if queue.has_default_lease() {
                settings.lease = None;
            }
            // `PUT` keeps the pauses, and rejects a request that has them.
            settings.paused = None;
            settings.paused_keys.clear();
            to_json(&settings)
        },
    }),
    sections: &[LIMITS, PER_KEY],
    ..NEW
};
