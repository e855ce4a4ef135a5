//! `horolog schedule tz-diff`: finds the schedules that this binary's time zone data would shift.
//!
//! The server reports the local time of each occurrence. If this binary computes a different local
//! time for the same timestamp, the occurrence will shift after an upgrade.

use anyhow::Result;
use serde_json::{Value, json};

use crate::calendar::{Plan, PlanSpec, tz_version};
use crate::cli::client::{ApiClient, api_path};
use crate::cli::output::{field_text, print_data, print_note, print_table};
use crate::model::limits::OCCURRENCES_LISTED_MAX;
use crate::model::{Clock as _, Span, Time};
use crate::node::SystemClock;

/// How far ahead to compare. DST rules repeat yearly.
const HORIZON: Span = Span::days(366);
/// Minimum step between pages for a schedule with many occurrences. No DST period is shorter.
const STEP: Span = Span::days(7);

/// An occurrence that will shift.
struct ShiftedOccurrence {
    id: String,
    /// Local time according to the server; `local_time` is according to this binary.
    server_time: String,
    local_time: String,
}

pub async fn tz_diff(server: &ApiClient) -> Result<()> {
    let (mut checked, mut shifted, mut cursor) = (0, Vec::new(), None);
    let now = SystemClock::default().wall();
    let mut server_version = None;
    loop {
        let list = server.get("/v1/schedules").query("cursor", cursor).await?;
        let all = list.json["schedules"].as_array().into_iter().flatten();
        for schedule in all.filter(|schedule| uses_local_time(schedule)) {
            checked += 1;
            let (first, data) = first_shifted(server, &field_text(schedule, "id"), now).await?;
            shifted.extend(first);
            server_version = Some(data);
        }
        cursor = list.json["next"].as_str().map(str::to_owned);
        if cursor.is_none() {
            break;
        }
    }
    let local_version = tz_version();
    if server.as_json {
        let shifted = shifted.iter();
        let shifted =
            shifted.map(|m| json!({ "id": m.id, "was": m.server_time, "is": m.local_time }));
        let shifted: Vec<Value> = shifted.collect();
        print_data(
            &json!({ "there": server_version, "here": local_version, "looked_at": checked, "moved": shifted })
                .to_string(),
        );
        return Ok(());
    }
    let count = shifted.len();
    if count > 0 {
        let row = |m: ShiftedOccurrence| vec![m.id, m.server_time, m.local_time];
        print_table(
            &["id", "local time (server)", "local time (this binary)"],
            shifted.into_iter().map(row),
        );
    }
    print_note(&format!(
        "{count} of {checked} schedules that use local time will shift within a year"
    ));
    if let Some(server_version) = server_version {
        print_note(&format!(
            "time zone data: server {server_version}, this binary {local_version}"
        ));
    }
    Ok(())
}

/// Returns true if the schedule depends on local time. Fixed intervals do not.
fn uses_local_time(schedule: &Value) -> bool {
    let crons = schedule["crons"].as_array().into_iter().flatten();
    let mut crons = crons.filter_map(Value::as_str);
    crons.any(|cron| !cron.starts_with("@every")) || !schedule["at"].is_null()
}

/// Returns the first occurrence of a schedule that shifts, and the server's time zone data version.
async fn first_shifted(
    server: &ApiClient,
    id: &str,
    now: Time,
) -> Result<(Option<ShiftedOccurrence>, String)> {
    let mut from = now;
    loop {
        let next = server.get(api_path(["schedules", id, "next"]));
        let next = next.query("count", Some(OCCURRENCES_LISTED_MAX));
        let next = next.query("from", Some(from)).await?.json;
        let fires = next["fires"].as_array().map_or(&[][..], Vec::as_slice);
        let server_version = field_text(&next, "tz_version");
        let zone = PlanSpec::cron("@daily").in_zone(&field_text(&next, "zone"));
        // Skip a zone that this binary does not know: the schedule reports that when it fires.
        let Ok(clock) = Plan::parse("", &zone) else {
            return Ok((None, server_version));
        };
        let shifted = fires.iter().find_map(|fire| local_time_diff(&clock, fire));
        let last = fires.last().and_then(planned_time);
        let last = last.filter(|_| shifted.is_none() && fires.len() == OCCURRENCES_LISTED_MAX);
        from = match last {
            Some(last) if last < now.plus(HORIZON) => last.max(from.plus(STEP)),
            _ => {
                let shifted = shifted.map(|(server_time, local_time)| ShiftedOccurrence {
                    id: id.to_owned(),
                    server_time,
                    local_time,
                });
                return Ok((shifted, server_version));
            }
        };
    }
}

fn planned_time(fire: &Value) -> Option<Time> {
    Time::parse(fire["planned"].as_str()?).ok()
}

/// Returns an occurrence's local time on the server and in this binary, if they differ.
fn local_time_diff(clock: &Plan, fire: &Value) -> Option<(String, String)> {
    let (server_time, local_time) = (field_text(fire, "local"), clock.shown(planned_time(fire)?));
    (server_time != local_time).then_some((server_time, local_time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_occurrence_with_different_local_time() {
        let clock = Plan::parse("", &PlanSpec::cron("@daily").in_zone("Europe/Berlin")).unwrap();
        let at = |local: &str| json!({ "planned": "2027-07-01T07:00:00Z", "local": local });
        let same = at("2027-07-01T09:00:00+02:00[Europe/Berlin]");
        assert_eq!(local_time_diff(&clock, &same), None);
        let abolished = "2027-07-01T08:00:00+01:00[Europe/Berlin]";
        let (server_time, local_time) = local_time_diff(&clock, &at(abolished)).unwrap();
        assert_eq!(
            (server_time.as_str(), local_time),
            (abolished, field_text(&same, "local"))
        );
    }
}
