//! The forms that submit, edit and retry one task or many, and pause an application's tasks.

use super::delivery::{
    BINARY_BODY, BODY, HEADERS, HTTP_TIMEOUT, INVOKE, KEY, LABELS, METHOD, PAYLOAD, PRIORITY,
    QUEUE_NAME, QUEUE_OR_HANDLER, RETRIES, TARGET, TIMEOUT, URL,
};
use crate::console::forms::definition::{Form, FormSection, FormSource, Style, section};
use crate::console::forms::field::{Clear, Field, FieldKind, field};
use crate::console::visitor::VisitorRole;

const SOURCE: FormSource = FormSource {
    path: "/v1/tasks/{app}/{id}",
    is_template: false,
    extract: |body| Ok(String::from_utf8_lossy(body).into_owned()),
};

const APP: Field = field("app", "Application", FieldKind::Text)
    .example("shop")
    .errors(&["this request affects"])
    .required();
const DUE_AT: Field = field("due_at", "Due at", FieldKind::Time);
const DELAY: Field = field("delay", "Delay", FieldKind::Duration).example("10m");

const fn target_fields(target: Field) -> [Field; 13] {
    [
        target,
        METHOD,
        HTTP_TIMEOUT,
        URL,
        HEADERS,
        BODY,
        QUEUE_NAME,
        KEY,
        PRIORITY,
        TIMEOUT,
        INVOKE.clear(Clear::Never),
        PAYLOAD,
        field("target.params", "Parameters", FieldKind::Json)
            .hint("A JSON object for the handler.")
            .only(QUEUE_OR_HANDLER),
    ]
}

/// A patch cannot turn a queue task into a plain handler call, so that variant is not offered.
const STORED_TARGET: FormSection = section(
    "Target",
    Style::Open,
    &target_fields(Field {
        kind: FieldKind::Variant(&[
            ("http", "HTTP request"),
            ("queue", "Worker queue"),
            ("invoke", ""),
        ]),
        ..TARGET
    }),
);
const MORE: FormSection = section("Labels and more", Style::Folded, &[LABELS, BINARY_BODY]);

pub const NEW: Form = Form {
    name: "new-task",
    title: "New task",
    submit: "Create",
    call: "POST /v1/tasks",
    source: None,
    sections: &[
        section(
            "",
            Style::Open,
            &[
                APP,
                field("id", "Id", FieldKind::Text)
                    .hint("Generated if empty.")
                    .errors(&["exists"]),
                DUE_AT,
                DELAY.hint("With neither, the task is due now."),
            ],
        ),
        section("Target", Style::Open, &target_fields(TARGET)),
        RETRIES,
        MORE,
    ],
    needs: VisitorRole::Manage,
    parent: "/ui/tasks",
    done: "/ui/tasks/{app}/{id}",
    question: "",
};

pub const EDIT: Form = Form {
    name: "edit-task",
    title: "Edit {app}/{id}",
    submit: "Save",
    call: "PATCH /v1/tasks/{app}/{id}",
    source: Some(SOURCE),
    sections: &[
        section(
            "",
            Style::Open,
            &[
                DUE_AT.clear(Clear::Never),
                DELAY.hint("From now, instead of the due time."),
            ],
        ),
        STORED_TARGET,
        RETRIES,
        MORE,
    ],
    ..NEW
};

pub const RETRY: Form = Form {
    name: "retry-task",
    title: "Correct and retry {app}/{id}",
    submit: "Save and retry",
    call: "POST /v1/tasks/{app}/{id}/retry",
    sections: &[STORED_TARGET, RETRIES, MORE],
    ..EDIT
};

pub const EDIT_MANY: Form = Form {
    name: "edit-tasks",
    title: "Correct tasks",
    submit: "Preview",
    call: "POST /v1/tasks/bulk",
    sections: &[
        section(
            "URL",
            Style::Open,
            &[
                field("filter", "Filter", FieldKind::Hidden),
                field("action", "Action", FieldKind::Hidden),
                field("rewrite_url.from", "Old URL", FieldKind::Text)
                    .hint("The start of the URL, in whole path segments. A * stands for a part that differs between tasks, such as an id.")
                    .example("https://shop.example/order/*/close")
                    .wide(1),
                field("rewrite_url.to", "New URL", FieldKind::Text)
                    .hint("Each task keeps its own text for each *, and the rest of its URL.")
                    .example("https://shop.example/orders/*/close")
                    .wide(1),
            ],
        ),
        section(
            "Headers, timeout and timing",
            Style::Folded,
            &[
                field("change.target.http.headers", "Set headers", FieldKind::Pairs(": "))
                    .hint("One per line. Other headers are kept.")
                    .example("Authorization: Bearer …"),
                field("change.target.http.timeout", "Timeout", FieldKind::Duration).example("30s"),
                field("change.delay", "Delay", FieldKind::Duration).hint("From now.").example("1m"),
                field("spread", "Time between tasks", FieldKind::Duration)
                    .hint("Spares the receiver. Needs a delay.")
                    .example("100ms"),
            ],
        ),
    ],
    question: "These tasks will be corrected",
    ..NEW
};

pub const RETRY_MANY: Form = Form {
    name: "retry-tasks",
    title: "Correct and retry tasks",
    parent: "/ui/dead",
    question: "These tasks will be corrected, and run again",
    ..EDIT_MANY
};

pub const PAUSE_APPLICATION: Form = Form {
    name: "pause-application",
    title: "Pause an application",
    submit: "Pause",
    call: "POST /v1/apps/{app}/pause",
    source: None,
    sections: &[section(
        "",
        Style::Open,
        &[
            APP.hint("Its tasks are still accepted, but wait until it is resumed."),
            field("reason", "Reason", FieldKind::Text).wide(1),
        ],
    )],
    needs: VisitorRole::Manage,
    parent: "/ui/applications",
    done: "/ui/applications/{app}",
    question: "",
};
