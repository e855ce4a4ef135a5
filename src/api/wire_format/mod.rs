//! Building blocks for all handlers: body and parameter parsing, error responses, and the JSON
//! types for tasks.

pub(crate) mod error_response;
pub(crate) mod lenient;
pub(crate) mod merge_patch;
pub(crate) mod openapi_schemas;
pub(crate) mod request_body;
pub(crate) mod secret_headers;
pub(crate) mod stored_text;
pub(crate) mod task_request;
pub(crate) mod task_response;
pub(crate) mod task_target;
pub(crate) mod url_params;
