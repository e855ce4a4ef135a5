//! The forms that create, edit, run and backfill a schedule.

use super::delivery::{
    BINARY_BODY, BODY, HANDLER, HEADERS, HTTP_TIMEOUT, INVOKE, KEY, LABELS, METHOD, PAYLOAD,
    PRIORITY, QUEUE_NAME, RETRIES, TARGET, TIMEOUT, URL,
};
use super::to_json;
use crate::api::response_types::ScheduleView;
use crate::console::client::parse_response;
use crate::console::forms::definition::{Form, FormSection, FormSource, Style, section};
use crate::console::forms::field::{Clear, Field, FieldKind, field};
use crate::console::visitor::VisitorRole;

const SOURCE: FormSource = FormSource {
    path: "/v1/schedules/{id}",
    extract: |body| to_json(&parse_response::<ScheduleView>(body)?.definition),
};

const DESCRIPTION: Field = field("description", "Description", FieldKind::Text).wide(2);

const TIMING: FormSection = section(
    "When",
    Style::Timing,
    &[
        field("crons", "Cron expressions", FieldKind::Lines)
            .hint("One per line: five fields, Quartz with six or seven, or a macro such as @daily.")
            .example("0 30 9 ? * MON-FRI")
            .errors(&["plan: ", "would never run"]),
        field("every", "Interval", FieldKind::Text).example("15m"),
        field("fixed_delay", "Delay after each run", FieldKind::Text).example("30s"),
        field("at", "Once at", FieldKind::Text).example("2030-01-31T09:00Z"),
        field("zone", "Time zone", FieldKind::Zone).example("UTC"),
        field("start", "Start", FieldKind::Text).example("2030-01-01T00:00Z"),
        field("end", "End", FieldKind::Text).example("2031-01-01T00:00Z"),
        field("max_runs", "Maximum runs", FieldKind::Number),
        field(
            "max_runs_scope",
            "Runs are counted per",
            FieldKind::Choice(&["version", "schedule"]),
        ),
        field("calendars.except", "Excluding calendars", FieldKind::Words)
            .example("holidays, freeze")
            .clear(Clear::Parent),
        field(
            "calendars.then",
            "Excluded runs",
            FieldKind::Choice(&["skip", "next_day"]),
        ),
    ],
);

const TARGET_SECTION: FormSection = section(
    "Target",
    Style::Open,
    &[
        TARGET,
        METHOD,
        HTTP_TIMEOUT,
        URL,
        HEADERS,
        BODY.hint("JSON or plain text. If empty, the parameters are sent."),
        QUEUE_NAME,
        KEY,
        PRIORITY,
        TIMEOUT,
        INVOKE,
        field("target.url", "Handler URL", FieldKind::Text)
            .hint("Leave empty for a handler in a program that embeds a node.")
            .wide(1)
            .only(HANDLER),
        field("target.headers", "Handler headers", FieldKind::Pairs(": "))
            .hint(HEADERS.hint)
            .secrets_for("target.url")
            .only(HANDLER),
        PAYLOAD,
        field("params", "Parameters", FieldKind::Json)
            .hint("A JSON object. A manual run can override it."),
    ],
);

const POLICIES: FormSection = section(
    "Policies and labels",
    Style::Folded,
    &[
        field(
            "overlap",
            "Overlap policy",
            FieldKind::Choice(&["allow", "skip", "queue_one", "queue_all", "cancel_running"]),
        )
        .hint("If the previous run has not finished."),
        field("misfire", "Missed after", FieldKind::Text).example("1m"),
        field("catch_up", "Catch-up policy", FieldKind::JsonOrText)
            .hint("skip, once, or {\"all\": {\"window\": \"1h\"}}"),
        field("jitter", "Start jitter", FieldKind::Text).example("30s"),
        field(
            "delete_when_finished",
            "Delete when finished",
            FieldKind::Flag,
        ),
        BINARY_BODY,
        LABELS,
    ],
);

pub const NEW: Form = Form {
    name: "new-schedule",
    title: "New schedule",
    submit: "Create",
    call: "POST /v1/schedules",
    source: None,
    sections: &[
        section(
            "",
            Style::Open,
            &[
                field("id", "Id", FieldKind::Text)
                    .hint("application.name")
                    .example("shop.report")
                    .errors(&["exists", "this request affects"])
                    .required(),
                field("paused", "Start paused", FieldKind::Flag),
                DESCRIPTION,
            ],
        ),
        TIMING,
        TARGET_SECTION,
        RETRIES,
        POLICIES,
    ],
    needs: VisitorRole::Manage,
    parent: "/ui/schedules",
    done: "/ui/schedules/{id}",
};

pub const EDIT: Form = Form {
    name: "edit-schedule",
    title: "Edit {id}",
    submit: "Save",
    call: "PUT /v1/schedules/{id}",
    source: Some(SOURCE),
    sections: &[
        section("", Style::Open, &[DESCRIPTION]),
        TIMING,
        TARGET_SECTION,
        RETRIES,
        POLICIES,
    ],
    ..NEW
};

pub const RUN: Form = Form {
    name: "run-schedule",
    title: "Run {id}",
    submit: "Run now",
    call: "POST /v1/schedules/{id}/run",
    source: Some(SOURCE),
    sections: &[section(
        "",
        Style::Open,
        &[field("params", "Parameters", FieldKind::Json)
            .hint("A JSON object, for this run only.")
            .wide(8)
            .merged()],
    )],
    ..NEW
};

pub const BACKFILL: Form = Form {
    name: "backfill",
    title: "Backfill {id}",
    submit: "Backfill",
    call: "POST /v1/schedules/{id}/backfill",
    source: None,
    sections: &[section(
        "Run the occurrences of a past period",
        Style::Open,
        &[
            field("from", "From", FieldKind::Text)
                .example("2026-01-01T00:00Z")
                .required(),
            field("to", "Before", FieldKind::Text)
                .example("2026-02-01T00:00Z")
                .required(),
            field("pace", "Pace", FieldKind::Text)
                .hint("The time between runs.")
                .example("100ms"),
        ],
    )],
    ..NEW
};
