//! The forms that create and edit an endpoint.

use super::to_json;
use crate::api::response_types::EndpointView;
use crate::console::client::{VisitorRole, parse_response};
use crate::console::forms::definition::{
    Clear, Field, Form, Kind, Section, Source, Style, field, section,
};

const URL: Field = field("url", "URL prefix", Kind::Text)
    .hint("Applies to the application's tasks whose URL starts with this.")
    .example("https://api.partner.example/v2")
    .errors(&["already covers"])
    .wide(1)
    .required();

const LIMITS: Section = section(
    "Limits",
    Style::Open,
    &[
        field("rate", "Rate", Kind::Text).example("500/s"),
        field("burst", "Burst", Kind::Number).hint("Needs a rate."),
        field("concurrency", "Concurrency", Kind::Number).hint("Requests in flight."),
    ],
);

const PER_KEY: Section = section(
    "Limits per key",
    Style::Folded,
    &[
        field("per_key.label", "Key label", Kind::Text)
            .hint("The label whose value is the key.")
            .clear(Clear::Parent),
        field("per_key.rate", "Rate per key", Kind::Text).example("10/s"),
        field("per_key.concurrency", "Concurrency per key", Kind::Number),
        field("per_key.ordered", "Ordered", Kind::Flag).hint("One task per key at a time."),
        field("per_key.block_on_dead", "Block on dead", Kind::Flag)
            .hint("A dead task blocks its ordered key."),
    ],
);

const STATUSES: Section = section(
    "HTTP statuses",
    Style::Folded,
    &[
        field("statuses.success", "Success", Kind::Numbers).example("409"),
        field("statuses.permanent", "Permanent failure", Kind::Numbers).example("501, 505"),
        field(
            "statuses.retry_uncounted",
            "Retry without counting",
            Kind::Numbers,
        )
        .example("503"),
    ],
);

const CREDENTIALS: Section = section(
    "Credentials",
    Style::Folded,
    &[
        field("credentials.headers", "Secret headers", Kind::Pairs(": "))
            .hint("One per line. Here and below, *** stands for a stored secret, and keeps it.")
            .example("X-Api-Key: …")
            .clear(Clear::Null),
        field(
            "credentials.oauth2.token_url",
            "OAuth2 token URL",
            Kind::Text,
        )
        .hint("Clear it to stop using OAuth2.")
        .wide(1)
        .clear(Clear::Parent),
        field("credentials.oauth2.client_id", "Client id", Kind::Text),
        field(
            "credentials.oauth2.client_secret",
            "Client secret",
            Kind::Text,
        ),
        field("credentials.oauth2.scopes", "Scopes", Kind::Words),
        field(
            "credentials.client_certificate.certificate",
            "Client certificate",
            Kind::Text,
        )
        .hint("PEM. Clear it to stop using a certificate.")
        .wide(2)
        .clear(Clear::Parent),
        field(
            "credentials.client_certificate.key",
            "Private key",
            Kind::Text,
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
                field("name", "Name", Kind::Text)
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
};

pub const EDIT: Form = Form {
    name: "edit-endpoint",
    title: "Edit endpoint {app}/{name}",
    submit: "Save",
    source: Some(Source {
        path: "/v1/apps/{app}/endpoints/{name}",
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
