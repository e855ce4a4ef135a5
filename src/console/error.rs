//! The error with which a page fails.

use axum::http::StatusCode;

/// An error response from the API.
#[derive(Debug)]
pub struct ApiFailure {
    pub status: StatusCode,
    pub detail: String,
}

impl ApiFailure {
    pub fn new(status: StatusCode, detail: impl Into<String>) -> ApiFailure {
        let detail = detail.into();
        ApiFailure { status, detail }
    }
}

pub type PageResult<T> = Result<T, ApiFailure>;
