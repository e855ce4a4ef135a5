//! Every form of the console.

mod calendars;
mod delivery;
mod endpoints;
mod notification_rules;
mod queues;
mod schedules;
mod tasks;

use axum::http::StatusCode;
use serde::Serialize;

use super::definition::Form;
use super::field::{Field, FieldKind, field};
use crate::console::error::{ApiFailure, PageResult};

pub const FORMS: &[Form] = &[
    schedules::NEW,
    schedules::EDIT,
    schedules::DUPLICATE,
    schedules::PAUSE,
    schedules::RUN,
    schedules::BACKFILL,
    tasks::NEW,
    tasks::EDIT,
    tasks::RETRY,
    tasks::EDIT_MANY,
    tasks::RETRY_MANY,
    tasks::PAUSE_APPLICATION,
    calendars::NEW,
    calendars::EDIT,
    queues::NEW,
    queues::EDIT,
    endpoints::NEW,
    endpoints::EDIT,
    notification_rules::NEW,
    notification_rules::EDIT,
];

const APPLICATION: Field = field("app", "Application", FieldKind::Text)
    .example("shop")
    .errors(&["this request affects"])
    .required();

/// Serialises the editable part of a response.
fn to_json(value: &impl Serialize) -> PageResult<String> {
    serde_json::to_string(value)
        .map_err(|error| ApiFailure::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn fields_of_a_form_have_distinct_paths() {
        for form in FORMS {
            let paths: BTreeSet<_> = form.fields().map(|field| field.path).collect();
            assert_eq!(paths.len(), form.fields().count(), "{}", form.name);
        }
    }
}
