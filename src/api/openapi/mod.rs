//! Builds and serves the OpenAPI document.
//!
//! Handlers only describe what is specific to them. This module adds everything that follows from
//! the route and method: path parameters, descriptions of common parameters, and common error
//! responses.

pub(crate) mod request_schemas;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use std::sync::OnceLock;
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{ObjectBuilder, Type};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{
    self, ContentBuilder, InfoBuilder, OpenApi, Ref, RefOr, Required, ResponseBuilder,
    SecurityRequirement,
};
use utoipa::{PartialSchema, ToSchema};

use super::request::query_validation::AllowedQueryParams;
use super::types::problem::{Kind, PROBLEM_JSON, ProblemView};

/// Default descriptions for parameters that have none.
const DEFAULT_PARAMETER_DESCRIPTIONS: [(&str, &str); 8] = [
    ("app", "The application name"),
    ("id", "The ID; a schedule's ID is `group.name`"),
    (
        "if-match",
        "The expected version, from the `ETag` header of an earlier response",
    ),
    (
        "label.KEY",
        "Only match items whose label KEY has this value",
    ),
    ("limit", "Page size, 1–1,000; 100 by default"),
    ("cursor", "The `next` value of the previous response"),
    (
        "read",
        "`local`: read this node's state without waiting; the result may be stale. Reads are \
         linearizable by default",
    ),
    ("schedule", "Only match this schedule"),
];

/// The errors to document for routes on one resource, such as a task or schedule: (route prefix,
/// error if it does not exist, error if `If-Match` does not match its version).
const RESOURCE_PROBLEMS: [(&str, Kind, Kind); 5] = [
    (
        "/v1/apps/{app}/notification-rules/{name}",
        Kind::UnknownRule,
        Kind::RuleChanged,
    ),
    (
        "/v1/apps/{app}/endpoints/{name}",
        Kind::UnknownEndpoint,
        Kind::EndpointChanged,
    ),
    ("/v1/tasks/{app}/{id}", Kind::UnknownTask, Kind::Changed),
    (
        "/v1/schedules/{id}",
        Kind::UnknownSchedule,
        Kind::ScheduleChanged,
    ),
    (
        "/v1/calendars/{name}",
        Kind::UnknownCalendar,
        Kind::CalendarChanged,
    ),
];

/// The same for resources that have no version.
const NOT_FOUND_PROBLEMS: [(&str, Kind); 3] = [
    ("/v1/apps/{app}/keys/{key}", Kind::NoKey),
    ("/v1/tokens/{name}", Kind::NoToken),
    ("/v1/bridges/{name}", Kind::NoBridge),
];

/// The serialised document. Static, because it depends only on the build.
static DOCUMENT: OnceLock<Bytes> = OnceLock::new();

/// Returns this OpenAPI document.
#[utoipa::path(get, path = "/openapi.json", tag = "health",
    responses((status = 200, description = "An OpenAPI document", content_type = "application/json")))]
pub async fn document() -> Response {
    let bytes = DOCUMENT.get().cloned().unwrap_or_default();
    (
        [(header::CONTENT_TYPE, "application/json")],
        Body::from(bytes),
    )
        .into_response()
}

/// Sets the document served at `/openapi.json`. Only the first call has an effect.
pub fn publish(document: &OpenApi) {
    DOCUMENT.get_or_init(|| {
        let mut document = serde_json::to_value(document).unwrap_or_default();
        request_schemas::adjust(&mut document);
        document.to_string().into()
    });
}

/// Adds the API description, the security scheme, and common parameters and error responses.
pub fn complete(document: &mut OpenApi) {
    document.info = InfoBuilder::new()
        .title("horolog")
        .version(env!("CARGO_PKG_VERSION"))
        .description(Some(
            "An event-sourced scheduler for delayed tasks. Any node accepts any request. Every \
             response to a write includes the `Horolog-Index` header. After a 429 or 503 the \
             request had no effect and is safe to retry. After a 504 the outcome is unknown: \
             query it, or resend the identical request.",
        ))
        .build();
    let scheme = HttpBuilder::new()
        .scheme(HttpAuthScheme::Bearer)
        .description(Some(
            "The client token. Internal routes take the internal token or, if none is set, the \
             cluster secret",
        ))
        .build();
    let components = document.components.get_or_insert_default();
    components.add_security_scheme("bearer", SecurityScheme::Http(scheme));
    let problem = (ProblemView::name().into(), ProblemView::schema());
    components.schemas.extend([problem]);
    let no_scopes: [&str; 0] = [];
    document.security = Some(vec![
        SecurityRequirement::new("bearer", no_scopes),
        SecurityRequirement::default(),
    ]);
    for (method, path, operation) in operations(document) {
        add_parameters(path, operation);
        add_error_responses(method, path, operation);
    }
}

/// Returns the allowed query parameters of each operation that validates its query string: all of
/// `/v1`, and any other that declares parameters.
pub fn allowed_query_params(document: &mut OpenApi) -> AllowedQueryParams {
    let mut queries = AllowedQueryParams::new();
    for (method, path, operation) in operations(document) {
        let query = parameters(operation).filter(|p| p.parameter_in == ParameterIn::Query);
        let names: Vec<_> = query
            .map(|p| p.name.trim_end_matches("KEY").to_owned())
            .collect();
        if path.starts_with("/v1/") || !names.is_empty() {
            queries.insert(format!("{method} {path}"), names);
        }
    }
    queries
}

fn operations(
    document: &mut OpenApi,
) -> impl Iterator<Item = (&'static str, &str, &mut Operation)> {
    document.paths.paths.iter_mut().flat_map(|(path, item)| {
        let methods = [
            ("GET", &mut item.get),
            ("PUT", &mut item.put),
            ("POST", &mut item.post),
            ("PATCH", &mut item.patch),
            ("DELETE", &mut item.delete),
        ];
        let path = path.as_str();
        let methods = methods.into_iter();
        methods.filter_map(move |(method, operation)| Some((method, path, operation.as_mut()?)))
    })
}

fn parameters(operation: &mut Operation) -> impl Iterator<Item = &mut Parameter> {
    let all = operation.parameters.iter_mut().flatten();
    all.filter_map(|parameter| match parameter {
        RefOr::T(parameter) => Some(parameter),
        RefOr::Ref(_) => None,
    })
}

fn add_parameters(path: &str, operation: &mut Operation) {
    let names = path.split(['{', '}']).skip(1).step_by(2);
    for (position, name) in names.enumerate() {
        let is_declared =
            parameters(operation).any(|p| p.parameter_in == ParameterIn::Path && p.name == name);
        if !is_declared {
            let parameter = ParameterBuilder::new()
                .name(name)
                .parameter_in(ParameterIn::Path)
                .required(Required::True)
                .schema(Some(ObjectBuilder::new().schema_type(Type::String)));
            let all = operation.parameters.get_or_insert_default();
            all.insert(position, RefOr::T(parameter.build()));
        }
    }
    for parameter in parameters(operation).filter(|p| p.description.is_none()) {
        let default = DEFAULT_PARAMETER_DESCRIPTIONS
            .iter()
            .find(|(name, _)| *name == parameter.name);
        parameter.description = default.map(|(_, description)| (*description).to_owned());
    }
}

fn add_error_responses(method: &str, path: &str, operation: &mut Operation) {
    let has_body = operation.request_body.is_some();
    let checks_version = parameters(operation).any(|p| p.name == "if-match");
    let responses = &mut operation.responses.responses;
    if operation
        .tags
        .iter()
        .flatten()
        .any(|tag| tag == "old paths")
    {
        if let Some(RefOr::T(success)) = responses.get_mut("200") {
            let mut failure = success.clone();
            success.description = "`code` is 0".to_owned();
            failure.description = "`code` and `message` describe the error".to_owned();
            responses.insert("4XX".to_owned(), RefOr::T(failure));
        }
        return;
    }
    let mut kinds = Vec::new();
    if path.starts_with("/v1/") {
        kinds.extend([
            Kind::Unauthorized,
            Kind::Forbidden,
            Kind::Invalid,
            Kind::NoLeader,
        ]);
        kinds.extend(checks_version.then_some(Kind::Malformed));
        if has_body {
            kinds.extend([Kind::Malformed, Kind::TooLarge, Kind::MediaType]);
        }
        if method != "GET" {
            kinds.extend([Kind::Overloaded, Kind::Outcome]);
        }
    }
    for (_, unknown, changed) in RESOURCE_PROBLEMS
        .iter()
        .filter(|(prefix, ..)| path.starts_with(prefix))
    {
        kinds.push(*unknown);
        kinds.extend(checks_version.then_some(*changed));
    }
    for (prefix, unknown) in NOT_FOUND_PROBLEMS {
        kinds.extend(path.starts_with(prefix).then_some(unknown));
    }
    for kind in kinds {
        let (status, _, title) = kind.parts();
        let entry = responses.entry(status.to_string());
        entry.or_insert_with(|| RefOr::T(problem_response(title)));
    }
    for (status, response) in responses {
        if let RefOr::T(response) = response
            && status.starts_with(['4', '5'])
        {
            response.content = problem_response("").content;
        }
    }
}

fn problem_response(description: &str) -> openapi::Response {
    let schema = Ref::from_schema_name(ProblemView::name());
    let content = ContentBuilder::new().schema(Some(schema)).build();
    ResponseBuilder::new()
        .description(description)
        .content(PROBLEM_JSON, content)
        .build()
}
