//! Finds the time zone in which a schedule's local times are read.

use anyhow::Result;

use super::id::schedule_path;
use crate::cli::client::ApiClient;
use crate::cli::flags::time::TimeFlag;
use crate::cli::json_path;
use horolog::calendar::PlanSpec;

/// Returns the zone that a definition names, in `zone` or in a `CRON_TZ=` prefix.
pub fn zone_of(definition: &str) -> Option<String> {
    let crons = json_path::get(definition, "crons").unwrap_or_default();
    let crons = serde_json::from_str(crons).unwrap_or_default();
    json_path::get_string(definition, "zone").or_else(|| zone_in_crons(crons))
}

pub fn zone_in_crons(crons: Vec<String>) -> Option<String> {
    let has_prefix = crons.iter().any(|cron| cron.contains('='));
    let spec = PlanSpec {
        crons,
        ..PlanSpec::default()
    };
    spec.kept(None)
        .ok()
        .filter(|_| has_prefix)
        .map(|spec| spec.zone)
}

/// Returns the zone of a stored schedule, if one of `times` needs it.
pub async fn fetch_zone(
    server: &ApiClient,
    id: &str,
    times: impl IntoIterator<Item = TimeFlag>,
) -> Result<Option<String>> {
    if !times.into_iter().any(TimeFlag::is_local) {
        return Ok(None);
    }
    Ok(zone_of(&server.get(schedule_path(id)).await?.text))
}
