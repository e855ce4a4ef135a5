//! The forms that create and edit a notification rule.

use super::to_json;
use crate::api::response_types::RuleView;
use crate::console::client::parse_response;
use crate::console::forms::definition::{Form, FormSection, FormSource, Style, section};
use crate::console::forms::field::{Clear, FieldKind, field};
use crate::console::visitor::VisitorRole;

const CONDITIONS: FormSection = section(
    "Notify after",
    Style::Open,
    &[
        field("failures", "Failures in a row", FieldKind::Number)
            .hint("Dead tasks of one target, or dead runs of one schedule."),
        field(
            "count_by",
            "Count by",
            FieldKind::Choice(&["target", "schedule"]),
        )
        .default(|| "target".into())
        .hint("By schedule, all other tasks are counted together."),
        field("count_retries", "Count retries", FieldKind::Flag)
            .hint("Every failed attempt is a failure."),
        field("no_success_for", "No success for", FieldKind::Duration).example("25h"),
        field("backlog_age", "Backlog older than", FieldKind::Duration).example("10m"),
        field("cooldown", "Cooldown", FieldKind::Duration)
            .hint("Minimum time from an alert to its recovery.")
            .example("15m"),
        field("remind_every", "Remind every", FieldKind::Duration).example("4h"),
        field("muted_until", "Muted until", FieldKind::Time),
    ],
);

const FILTER: FormSection = section(
    "Only for",
    Style::Open,
    &[
        field("schedule", "Schedule", FieldKind::Text).example("shop.nightly"),
        field("labels", "Labels", FieldKind::Pairs("=")).example("team=payments"),
    ],
);

const WEBHOOK: FormSection = section(
    "Webhook",
    Style::Open,
    &[
        field("url", "URL", FieldKind::Text).wide(1).required(),
        field("headers", "Headers", FieldKind::Pairs(": "))
            .hint("One per line. *** stands for a stored secret, and keeps it.")
            .secrets_for("url"),
        field("body", "Body template", FieldKind::Json)
            .wide(3)
            .hint(concat!(
                r#"Empty sends all fields. Slack: {"text": "{{text|html}}"} · "#,
                r#"DingTalk: {"msgtype": "text", "text": {"content": "{{text}}"}} · "#,
                r#"Feishu: {"msg_type": "text", "content": {"text": "{{text|html}}"}}"#,
            )),
        field(
            "signature.scheme",
            "Signature",
            FieldKind::Choice(&["dingtalk", "feishu"]),
        )
        .clear(Clear::Parent),
        field("signature.secret", "Signing secret", FieldKind::Text),
        field("rate", "Rate", FieldKind::Text).default(|| "20/m".into()),
        field("console_url", "Console address", FieldKind::Text)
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
                field("name", "Name", FieldKind::Text)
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
    question: "",
};

pub const EDIT: Form = Form {
    name: "edit-rule",
    title: "Edit notification rule {app}/{name}",
    submit: "Save",
    source: Some(FormSource {
        path: "/v1/apps/{app}/notification-rules/{name}",
        is_template: false,
        extract: |body| to_json(&parse_response::<RuleView>(body)?.settings),
    }),
    sections: &[CONDITIONS, FILTER, WEBHOOK],
    ..NEW
};
