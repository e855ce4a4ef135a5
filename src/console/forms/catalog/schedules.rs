//! The forms that create, edit, duplicate, pause, run and backfill a schedule.

use super::delivery::{
    BINARY_BODY, BODY, HANDLER, HEADERS, HTTP_TIMEOUT, INVOKE, KEY, LABELS, METHOD, PAYLOAD,
    PRIORITY, QUEUE_NAME, RETRIES, TARGET, TIMEOUT, URL,
};
use super::to_json;
use crate::api::response_types::ScheduleView;
use crate::console::client::parse_response;
use crate::console::durations::exact_duration;
use crate::console::forms::definition::{Form, FormSection, FormSource, Style, section};
use crate::console::forms::field::{Clear, Field, FieldKind, SEVERAL, field};
use crate::console::forms::{durations, json_paths};
use crate::console::visitor::VisitorRole;
use crate::model::limits::{MISFIRE_DEFAULT, PACE_DEFAULT, SCHEDULE_TIMEOUT_DEFAULT};

const SOURCE: FormSource = FormSource {
    path: "/v1/schedules/{id}",
    is_template: false,
    extract: |body| to_json(&parse_response::<ScheduleView>(body)?.definition),
};

const DESCRIPTION: Field = field("description", "Description", FieldKind::Text).wide(2);
/// The errors that concern whichever timing rule is chosen.
const TIMING_ERRORS: &[&str] = &["plan: ", "would never run"];

const TIMING: FormSection = section(
    "When",
    Style::Timing,
    &[
        field(
            "timing",
            "Runs",
            FieldKind::OneOf(&[
                ("crons", "By cron expression"),
                ("every", "At a fixed interval"),
                ("fixed_delay", "With a delay after each run"),
                ("at", "Once"),
            ]),
        ),
        field("every", "Interval", FieldKind::Duration)
            .example("15m")
            .only(&["every", SEVERAL])
            .errors(TIMING_ERRORS),
        field("fixed_delay", "Delay after each run", FieldKind::Duration)
            .example("30s")
            .only(&["fixed_delay"])
            .errors(TIMING_ERRORS),
        field("at", "Once at", FieldKind::Time)
            .only(&["at", SEVERAL])
            .errors(TIMING_ERRORS),
        field("zone", "Time zone", FieldKind::Zone).default(|| "UTC".into()),
        field("crons", "Cron expressions", FieldKind::Lines)
            .hint("One per line: five fields, six or seven with seconds first, or a macro such as @daily.")
            .example("30 9 * * MON-FRI")
            .check(durations::check_crons)
            .only(&["crons", SEVERAL])
            .errors(TIMING_ERRORS),
    ],
);

const BOUNDS: FormSection = section(
    "Calendars, start and end",
    Style::FoldedTiming,
    &[
        field("calendars.except", "Excluding calendars", FieldKind::Words)
            .example("holidays, freeze")
            .clear(Clear::Parent),
        field(
            "calendars.then",
            "Excluded runs",
            FieldKind::Choice(&["skip", "next_day", "previous_day"]),
        )
        .default(|| "skip".into()),
        field(
            "dialect",
            "Cron dialect",
            FieldKind::Choice(&["quartz", "spring", "unix"]),
        )
        .hint("For six or seven fields.")
        .default(|| "quartz".into()),
        field("start", "Start", FieldKind::Time),
        field("end", "End", FieldKind::Time),
        field("max_runs", "Maximum runs", FieldKind::Number),
        field(
            "max_runs_scope",
            "Runs are counted per",
            FieldKind::Choice(&["version", "schedule"]),
        )
        .default(|| "version".into()),
    ],
);

const TARGET_SECTION: FormSection = section(
    "Target",
    Style::Open,
    &[
        TARGET,
        METHOD,
        HTTP_TIMEOUT.default(|| exact_duration(SCHEDULE_TIMEOUT_DEFAULT)),
        URL,
        QUEUE_NAME,
        KEY,
        PRIORITY,
        TIMEOUT,
        INVOKE,
        field("target.url", "Handler URL", FieldKind::Text)
            .hint("Leave empty for a handler in a program that embeds a node.")
            .wide(1)
            .only(HANDLER),
    ],
);

const CONTENT: FormSection = section(
    "Headers, body and parameters",
    Style::Folded,
    &[
        HEADERS,
        BODY.hint("JSON or plain text. If empty, the parameters are sent."),
        BINARY_BODY,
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
        .hint("If the previous run has not finished.")
        .default(|| "allow".into()),
        field("misfire", "Missed after", FieldKind::Duration)
            .default(|| exact_duration(MISFIRE_DEFAULT)),
        field("catch_up", "Catch-up policy", FieldKind::JsonOrText)
            .hint("skip, once, or {\"all\": {\"window\": \"1h\"}}")
            .default(|| "once".into())
            .check(|text| durations::check_json(&text.parse().unwrap_or_default(), &["max"])),
        field("jitter", "Start jitter", FieldKind::Duration).example("30s"),
        field(
            "pause_after_failures",
            "Pause after failures",
            FieldKind::Number,
        )
        .hint("Dead runs in a row."),
        field(
            "delete_when_finished",
            "Delete when finished",
            FieldKind::Flag,
        ),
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
        CONTENT,
        BOUNDS,
        RETRIES,
        POLICIES,
    ],
    needs: VisitorRole::Manage,
    parent: "/ui/schedules",
    done: "/ui/schedules/{id}",
    question: "",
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
        CONTENT,
        BOUNDS,
        RETRIES,
        POLICIES,
    ],
    ..NEW
};

pub const DUPLICATE: Form = Form {
    name: "duplicate-schedule",
    title: "Duplicate {original}",
    source: Some(FormSource {
        path: "/v1/schedules/{original}",
        is_template: true,
        extract: |body| {
            let definition = json_paths::set(&(SOURCE.extract)(body)?, "id", None);
            Ok(json_paths::set(&definition, "version", None))
        },
    }),
    ..NEW
};

pub const PAUSE: Form = Form {
    name: "pause-schedule",
    title: "Pause {id}",
    submit: "Pause",
    call: "POST /v1/schedules/{id}/pause",
    sections: &[section(
        "",
        Style::Open,
        &[field("reason", "Reason", FieldKind::Text)
            .hint("Occurrences are skipped until the schedule is resumed.")
            .wide(1)],
    )],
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
    submit: "Preview",
    call: "POST /v1/schedules/{id}/backfill",
    source: None,
    sections: &[section(
        "Run the occurrences of a past period",
        Style::Open,
        &[
            field("from", "From", FieldKind::Time).required(),
            field("to", "Before", FieldKind::Time).required(),
            field("pace", "Pace", FieldKind::Duration)
                .hint("The time between runs.")
                .default(|| exact_duration(PACE_DEFAULT)),
        ],
    )],
    question: "These past occurrences of {id} will run now",
    ..NEW
};
