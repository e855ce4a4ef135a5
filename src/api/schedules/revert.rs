//! The body of a request to revert a schedule or a calendar to an earlier version.

use serde::Deserialize;
use utoipa::ToSchema;

/// The version to revert to.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RevertDto {
    pub version: u32,
}
