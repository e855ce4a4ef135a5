//! `horolog schedule tz-diff`: finds the schedules that this binary's time zone data would shift.
//!
//! The server reports the local time of each occurrence. If this binary computes a different local
//! time for the same timestamp, the occurrence will shift after an upgrade.

use anyhow::Result;
use serde_json::{Value, json};

use crate::cli::client::{ApiClient, api_path};
use crate::cli::output::{plural, print_data, print_note, print_table};
use horolog::api::response_types::{NextOccurrence, NextOccurrences, SchedulePage};
use horolog::calendar::{Plan, PlanSpec, tz_version};
use horolog::model::limits::OCCURRENCES_LISTED_MAX;
use horolog::model::{Clock as _, Span, Time};
use horolog::node::SystemClock;

/// How far ahead to compare. DST rules repeat yearly.
const HORIZON: Span = Span::days(366);
/// When paging through a frequent schedule's occurrences, each page starts at least this much later
/// than the previous one. The occurrences skipped cannot hide a change, because no DST period is
/// shorter than this.
const STEP: Span = Span::days(7);

/// An occurrence whose time will change after an upgrade to this binary's time zone data.
struct ShiftedOccurrence {
    id: String,
    /// Local time according to the server's time zone data.
    server_time: String,
    /// Local time according to this binary's time zone data.
    local_time: String,
}

pub async fn tz_diff(server: &ApiClient) -> Result<()> {
    let mut checked = 0;
    let mut shifted = Vec::new();
    let mut cursor = None;
    let now = SystemClock::default().wall();
    let mut server_version = None;
    loop {
        let request = server.get("/v1/schedules").query("cursor", cursor);
        let page: SchedulePage = request.await?.parse()?;
        let all = page.schedules.iter().map(|row| &row.schedule.definition);
        for schedule in all.filter(|schedule| uses_local_time(&schedule.plan_spec())) {
            checked += 1;
            let (first, data) = first_shifted(server, &schedule.id, now).await?;
            shifted.extend(first);
            server_version = Some(data);
        }
        cursor = page.next;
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
        "{count} of {} using local time will shift within a year",
        plural(checked, "schedule")
    ));
    if let Some(server_version) = server_version {
        print_note(&format!(
            "time zone data: server {server_version}, this binary {local_version}"
        ));
    }
    Ok(())
}

/// Returns true if the schedule depends on local time. Fixed intervals do not.
fn uses_local_time(plan: &PlanSpec) -> bool {
    plan.crons.iter().any(|cron| !cron.starts_with("@every")) || plan.at.is_some()
}

/// Returns the first occurrence of a schedule whose local time differs between the server's time
/// zone data and this binary's, and the version of the server's data.
async fn first_shifted(
    server: &ApiClient,
    id: &str,
    now: Time,
) -> Result<(Option<ShiftedOccurrence>, String)> {
    let mut from = now;
    loop {
        let next = server.get(api_path(["schedules", id, "next"]));
        let next = next.query("count", Some(OCCURRENCES_LISTED_MAX));
        let next: NextOccurrences = next.query("from", Some(from)).await?.parse()?;
        let occurrences = next.fires;
        let server_version = next.tz_version.into_owned();
        let zone = PlanSpec::cron("@daily").in_zone(&next.zone);
        // Skip a zone that this binary does not know. The schedule itself reports that error when
        // it fires.
        let Ok(clock) = Plan::parse("", &zone) else {
            return Ok((None, server_version));
        };
        let shifted = occurrences
            .iter()
            .find_map(|occurrence| local_time_diff(&clock, occurrence));
        let last = occurrences.last().map(|occurrence| occurrence.planned);
        let last =
            last.filter(|_| shifted.is_none() && occurrences.len() == OCCURRENCES_LISTED_MAX);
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

/// Returns an occurrence's local time on the server and in this binary, if they differ.
fn local_time_diff(clock: &Plan, occurrence: &NextOccurrence) -> Option<(String, String)> {
    let server_time = occurrence.local.clone();
    let local_time = clock.shown(occurrence.planned);
    (server_time != local_time).then_some((server_time, local_time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_occurrence_with_different_local_time() {
        let clock = Plan::parse("", &PlanSpec::cron("@daily").in_zone("Europe/Berlin")).unwrap();
        let planned = Time::parse("2027-07-01T07:00:00Z").unwrap();
        let at = |local: &str| NextOccurrence {
            planned,
            fires_at: planned,
            local: local.to_owned(),
            weekday: "THU".into(),
            calendar: None,
        };
        let same = at("2027-07-01T09:00:00+02:00[Europe/Berlin]");
        assert_eq!(local_time_diff(&clock, &same), None);
        let abolished = "2027-07-01T08:00:00+01:00[Europe/Berlin]";
        let (server_time, local_time) = local_time_diff(&clock, &at(abolished)).unwrap();
        assert_eq!((server_time.as_str(), local_time), (abolished, same.local));
    }
}
