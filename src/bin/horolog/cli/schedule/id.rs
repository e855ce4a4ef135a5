//! Turns the schedule ids that users type into API paths.

use crate::cli::client::api_path;
use horolog::model::schedule_id;

/// Prefixes an id with its group, so that a schedule named `bulk` is not mistaken for the route
/// `/v1/schedules/bulk`. An invalid id is passed through for the server to reject.
pub fn qualified_id(id: &str) -> String {
    schedule_id(id).map_or_else(|_| id.to_owned(), |qualified| qualified.to_string())
}

pub fn schedule_path(id: &str) -> String {
    api_path(["schedules", &qualified_id(id)])
}
