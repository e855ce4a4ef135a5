//! The request body that the routes for pausing a resource share.

use serde::Deserialize;
use std::sync::Arc;
use utoipa::ToSchema;

use super::problem::Problem;
use crate::model::Time;
use crate::model::limits::REASON_BYTES_MAX;

/// Options for pausing a resource such as an application or schedule.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PauseRequest {
    /// A human-readable reason, up to 512 bytes.
    pub reason: Option<String>,
}

impl PauseRequest {
    /// Returns the reason after checking its length.
    pub fn into_reason(self) -> Result<Option<Arc<str>>, Problem> {
        match self.reason {
            Some(reason) if reason.len() > REASON_BYTES_MAX => Err(Problem::invalid(format!(
                "`reason` is longer than {REASON_BYTES_MAX} bytes"
            ))),
            reason => Ok(reason.map(Into::into)),
        }
    }
}

/// Generates the reason of a bulk pause that was given none. The pause is undone by its reason, so
/// a random tag tells it from others in the same millisecond.
pub fn bulk_pause_reason(now: Time) -> String {
    format!("bulk pause {:08x} of {now}", rand::random::<u32>())
}
