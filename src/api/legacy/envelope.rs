//! The response envelope that all legacy routes use.

use axum::http::StatusCode;
use axum::response::Response;
use serde_json::{Map, Value};

use crate::api::request::ApiState;
use crate::api::request::compat::CompatStatus;
use crate::api::request::propose::{json, with_index_header};
use crate::api::types::problem::Problem;

/// The routes whose responses use the legacy envelope.
pub const LEGACY_ROUTES: [&str; 9] = [
    "/submit",
    "/uuid",
    "/api/task/done",
    "/inner/submit",
    "/execute",
    "/done",
    "/shard/create",
    "/shard/fill",
    "/shard/pop",
];

/// The response envelope of the legacy routes.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[schema(as = Envelope)]
pub struct Envelope {
    /// 0 on success; otherwise the HTTP status that `/v1` would return.
    code: u16,
    success: bool,
    message: String,
    data: Option<Value>,
}

pub fn is_legacy_route(path: &str) -> bool {
    LEGACY_ROUTES.contains(&path)
}

/// If `response` is an error, from a handler or from middleware, rewraps it in the legacy envelope.
pub fn wrap_error(api: &ApiState, mut response: Response) -> Response {
    let Some(problem) = response.extensions_mut().remove::<Problem>() else {
        return response;
    };
    let data = match &problem.key {
        Some(key) => api.legacy_object([("uuid", key.id.to_string().into())]),
        None => Value::Null,
    };
    let mut wrapped = api.wrap(problem.kind.parts().0, &problem.detail, data);
    *wrapped.status_mut() = match api.settings.compat.status {
        CompatStatus::Http => problem.status(),
        CompatStatus::Always200 => StatusCode::OK,
    };
    problem.set_headers(&mut wrapped);
    if let Some(allow) = response.headers().get("allow") {
        wrapped.headers_mut().insert("allow", allow.clone());
    }
    *wrapped.extensions_mut() = std::mem::take(response.extensions_mut());
    wrapped
}

impl ApiState {
    /// Builds a successful response in the legacy format. `index` is the Raft log index of the
    /// write, or 0 if the request wrote nothing.
    pub(super) fn success_envelope(
        &self,
        index: u64,
        data: Vec<(&'static str, Value)>,
    ) -> Response {
        with_index_header(index, self.wrap(0, "ok", self.legacy_object(data)))
    }

    /// Builds a JSON object, mapping each field to its configured legacy name.
    pub(super) fn legacy_object(
        &self,
        fields: impl IntoIterator<Item = (&'static str, Value)>,
    ) -> Value {
        let compat = &self.settings.compat;
        let named = |(name, value)| (compat.name(name).to_owned(), value);
        Value::Object(fields.into_iter().map(named).collect::<Map<_, _>>())
    }

    fn wrap(&self, code: u16, message: &str, data: Value) -> Response {
        json(&self.legacy_object([
            ("code", code.into()),
            ("success", (code == 0).into()),
            ("message", message.into()),
            ("data", data),
        ]))
    }
}
