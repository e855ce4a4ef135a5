//! The forms that create and edit a notification rule.

use super::to_json;
use crate::api::response_types::RuleView;
use crate::console::client::{VisitorRole, parse_response};
use crate::console::forms::definition::{
    Clear, Form, Kind, Section, Source, Style, field, section,
};

const CONDITIONS: Section = section(
    "Notify after",
    Style::Open,
    &[
        field("failures", "Failures in a row", Kind::Number)
            .hint("Dead tasks of one target, or dead runs of one schedule."),
        field(
            "count_by",
            "Count by",
            Kind::Choice(&["target", "schedule"]),
        )
        .hint("By schedule, all other tasks are counted together."),
        field("count_retries", "Count retries", Kind::Flag)
            .hint("Every failed attempt is a failure."),
        field("no_success_for", "No success for", Kind::Text).example("25h"),
        field("backlog_age", "Backlog older than", Kind::Text).example("10m"),
        field("cooldown", "Cooldown", Kind::Text)
            .hint("Minimum time from an alert to its recovery.")
            .example("15m"),
        field("remind_every", "Remind every", Kind::Text).example("4h"),
        field("muted_until", "Muted until", Kind::Text).example("2030-01-01T09:00:00Z"),
    ],
);

const FILTER: Section = section(
    "Only for",
    Style::Open,
    &[
        field("schedule", "Schedule", Kind::Text).example("shop.nightly"),
        field("labels", "Labels", Kind::Pairs("=")).example("team=payments"),
    ],
);

const WEBHOOK: Section = section(
    "Webhook",
    Style::Open,
    &[
        field("url", "URL", Kind::Text).wide(1).required(),
        field("headers", "Headers", Kind::Pairs(": "))
            .hint("One per line. *** stands for a stored secret, and keeps it.")
            .secrets_for("url"),
        field("body", "Body template", Kind::Json)
            .wide(3)
            .hint(concat!(
                r#"Empty sends all fields. Slack: {"text": "{{text|html}}"} · "#,
                r#"DingTalk: {"msgtype": "text", "text": {"content": "{{text}}"}} · "#,
                r#"Feishu: {"msg_type": "text", "content": {"text": "{{text|html}}"}}"#,
            )),
        field(
            "signature.scheme",
            "Signature",
            Kind::Choice(&["dingtalk", "feishu"]),
        )
        .clear(Clear::Parent),
        field("signature.secret", "Signing secret", Kind::Text),
        field("rate", "Rate", Kind::Text).example("20/m"),
        field("console_url", "Console address", Kind::Text)
            .hint("For the link in each notification.")
            .wide(1)
            .required(),
    ],
);

pub const NEW: Form = Form {
    name: "new-rule",
    title: "New notification rule",
    submit: "Create",
    call: "PUT /v1/apps/{app}/notification-rules/{name}",
    source: None,
    sections: &[
        section(
            "",
            Style::Open,
            &[
                super::APPLICATION,
                field("name", "Name", Kind::Text)
                    .example("on-call")
                    .errors(&["the rule name"])
                    .required(),
            ],
        ),
        CONDITIONS,
        FILTER,
        WEBHOOK,
    ],
    needs: VisitorRole::Manage,
    parent: "/ui/notifications",
    done: "/ui/notifications?app={app}",
};

pub const EDIT: Form = Form {
    name: "edit-rule",
    title: "Edit notification rule {app}/{name}",
    submit: "Save",
    source: Some(Source {
        path: "/v1/apps/{app}/notification-rules/{name}",
        extract: |body| to_json(&parse_response::<RuleView>(body)?.settings),
    }),
    sections: &[CONDITIONS, FILTER, WEBHOOK],
    ..NEW
};
