//! The forms that create and edit a calendar.

use super::to_json;
use crate::api::response_types::CalendarView;
use crate::console::client::parse_response;
use crate::console::forms::definition::{Form, FormSection, FormSource, Style, section};
use crate::console::forms::field::{Field, FieldKind, field};
use crate::console::forms::json_paths;
use crate::console::visitor::VisitorRole;

const NOTE: Field = field("note", "Note", FieldKind::Text).wide(1);
const ZONE: Field =
    field("zone", "Time zone", FieldKind::Zone).hint("By default, each schedule's own.");

const EXCLUSIONS: FormSection = section(
    "Excluded times",
    Style::Open,
    &[
        field("dates", "Dates", FieldKind::Words)
            .hint("2027-05-06, a range such as 2027-10-01..2027-10-07, or 12-25 for every year.")
            .wide(4),
        field("weekdays", "Weekdays", FieldKind::Words).example("SAT, SUN"),
        field("working_days", "Make-up working days", FieldKind::Words)
            .hint("Dates on which the weekdays exclude nothing."),
        field("valid_until", "Complete until", FieldKind::Text)
            .hint("Defers the warning that the calendar runs out.")
            .example("2027-12-31"),
        field("hours", "Hours", FieldKind::Words).example("22:00-06:00"),
        field("freezes", "Freeze periods", FieldKind::Json)
            .example("[{\"from\": \"2030-12-20T00:00Z\", \"to\": \"2031-01-05T00:00Z\"}]"),
    ],
);

const NAMES: FormSection = section(
    "Names of days",
    Style::Folded,
    &[field("names", "Names", FieldKind::Pairs(": "))
        .hint("One date or range per line.")
        .example("12-25: Christmas Day")
        .wide(8)],
);

pub const NEW: Form = Form {
    name: "new-calendar",
    title: "New calendar",
    submit: "Create",
    call: "PUT /v1/calendars/{name}",
    source: None,
    sections: &[
        section(
            "",
            Style::Open,
            &[
                field("name", "Name", FieldKind::Text)
                    .example("holidays")
                    .errors(&["the calendar name"])
                    .required(),
                ZONE,
                NOTE,
            ],
        ),
        EXCLUSIONS,
        NAMES,
    ],
    needs: VisitorRole::Manage,
    parent: "/ui/calendars",
    done: "/ui/calendars/{name}",
    question: "",
};

pub const EDIT: Form = Form {
    name: "edit-calendar",
    title: "Edit calendar {name}",
    submit: "Save",
    source: Some(FormSource {
        path: "/v1/calendars/{name}",
        is_template: false,
        extract: |body| {
            let calendar = parse_response::<CalendarView>(body)?.version.calendar;
            // Without `[]` in it, the field shows its example.
            match (to_json(&calendar)?, calendar.freezes.is_empty()) {
                (json, true) => Ok(json_paths::set(&json, "freezes", None)),
                (json, false) => Ok(json),
            }
        },
    }),
    sections: &[section("", Style::Open, &[ZONE, NOTE]), EXCLUSIONS, NAMES],
    ..NEW
};
