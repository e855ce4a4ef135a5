//! The forms that create and edit an endpoint.

use super::to_json;
use crate::api::response_types::EndpointView;
use crate::console::client::parse_response;
use crate::console::forms::definition::{Form, FormSection, FormSource, Style, section};
use crate::console::forms::field::{Clear, Field, FieldKind, field};
use crate::console::visitor::VisitorRole;

const URL: Field = field("url", "URL prefix", FieldKind::Text)
    .hint("Applies to the application's tasks whose URL starts with this.")
    .example("https://api.partner.example/v2")
    .errors(&["already covers"])
    .wide(1)
    .required();

const LIMITS: FormSection = section(
    "Limits",
    Style::Open,
    &[
        field("rate", "Rate", FieldKind::Text).example("500/s"),
        field("burst", "Burst", FieldKind::Number).hint("Needs a rate."),
        field("concurrency", "Concurrency", FieldKind::Number).hint("Requests in flight."),
    ],
);

const PER_KEY: FormSection = section(
    "Limits per key",
    Style::Folded,
    &[
        field("per_key.label", "Key label", FieldKind::Text)
            .hint("The label whose value is the key.")
            .clear(Clear::Parent),
        field("per_key.rate", "Rate per key", FieldKind::Text).example("10/s"),
        field(
            "per_key.concurrency",
            "Concurrency per key",
            FieldKind::Number,
        ),
        field("per_key.ordered", "Ordered", FieldKind::Flag).hint("One task per key at a time."),
        field("per_key.block_on_dead", "Block on dead", FieldKind::Flag)
            .hint("A dead task blocks its ordered key."),
    ],
);

const STATUSES: FormSection = section(
    "HTTP statuses",
    Style::Folded,
    &[
        field("statuses.success", "Success", FieldKind::Numbers).example("409"),
        field(
            "statuses.permanent",
            "Permanent failure",
            FieldKind::Numbers,
        )
        .example("501, 505"),
        field(
            "statuses.retry_uncounted",
            "Retry without counting",
            FieldKind::Numbers,
        )
        .example("503"),
    ],
);

const CREDENTIALS: FormSection = section(
    "Credentials",
    Style::Folded,
    &[
        field(
            "credentials.headers",
            "Secret headers",
            FieldKind::Pairs(": "),
        )
        .hint("One per line. Here and below, *** stands for a stored secret, and keeps it.")
        .example("X-Api-Key: …")
        .clear(Clear::Null),
        field(
            "credentials.oauth2.token_url",
            "OAuth2 token URL",
            FieldKind::Text,
        )
        .hint("Clear it to stop using OAuth2.")
        .wide(1)
        .clear(Clear::Parent),
        field("credentials.oauth2.client_id", "Client id", FieldKind::Text),
        field(
            "credentials.oauth2.client_secret",
            "Client secret",
            FieldKind::Text,
        ),
        field("credentials.oauth2.scopes", "Scopes", FieldKind::Words),
        field(
            "credentials.client_certificate.certificate",
            "Client certificate",
            FieldKind::Text,
        )
        .hint("PEM. Clear it to stop using a certificate.")
        .wide(2)
        .clear(Clear::Parent),
        field(
            "credentials.client_certificate.key",
            "Private key",
            FieldKind::Text,
        )
        .wide(2),
    ],
);

pub const NEW: Form = Form {
    name: "new-endpoint",
    title: "New endpoint",
    submit: "Create",
    call: "PUT /v1/apps/{app}/endpoints/{name}",
    source: None,
    sections: &[
        section(
            "",
            Style::Open,
            &[
                super::APPLICATION,
                field("name", "Name", FieldKind::Text)
                    .example("partner")
                    .errors(&["the endpoint name"])
                    .required(),
                URL,
            ],
        ),
        LIMITS,
        PER_KEY,
        STATUSES,
        CREDENTIALS,
    ],
    needs: VisitorRole::Manage,
    parent: "/ui/endpoints",
    done: "/ui/endpoints?app={app}",
    question: "",
};

pub const EDIT: Form = Form {
    name: "edit-endpoint",
    title: "Edit endpoint {app}/{name}",
    submit: "Save",
    source: Some(FormSource {
        path: "/v1/apps/{app}/endpoints/{name}",
        is_template: false,
        extract: |body| to_json(&parse_response::<EndpointView>(body)?.settings),
    }),
    sections: &[
        section("", Style::Open, &[URL]),
        LIMITS,
        PER_KEY,
        STATUSES,
        CREDENTIALS,
    ],
    ..NEW
};
