//! Finds the work that `backup restore` has paused and nobody has resumed yet.
//!
//! The warnings follow a command that has succeeded, so they ignore errors.

use anyhow::Result;
use std::collections::BTreeMap;

use super::client::ApiClient;
use super::output::{plural, print_note};
use horolog::api::response_types::{Apps, ListedSchedule, SchedulePage};
use horolog::model::split_schedule_id;
use horolog::state::State;

/// Returns the ids of the schedules that a restore has paused, by application.
pub async fn schedules(
    server: &ApiClient,
    app: Option<&str>,
) -> Result<BTreeMap<String, Vec<String>>> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    let mut cursor = None;
    loop {
        let list = server.get("/v1/schedules").query("state", Some("paused"));
        let page: SchedulePage = list
            .query("group", app)
            .query("cursor", cursor)
            .await?
            .parse()?;
        for ListedSchedule { schedule, .. } in page.schedules {
            if schedule
                .paused
                .is_some_and(|pause| &*pause.by == State::RESTORE_ACTOR)
            {
                let id = schedule.definition.id.to_string();
                let app = split_schedule_id(&id).0.to_owned();
                found.entry(app).or_default().push(id);
            }
        }
        cursor = page.next;
        if cursor.is_none() {
            return Ok(found);
        }
    }
}

pub async fn warn_of_apps(server: &ApiClient) {
    let response = server.get("/v1/apps").query("read", Some("local")).await;
    let Ok(Apps { mut apps }) = response.and_then(|response| response.parse()) else {
        return;
    };
    apps.retain(|app| app.by.as_deref() == Some(State::RESTORE_ACTOR));
    if !apps.is_empty() {
        print_note(&format!(
            "warning: a restore still pauses {}; run `horolog backup resume`",
            plural(apps.len(), "application")
        ));
    }
}

pub async fn warn_of_schedules(server: &ApiClient, app: &str) {
    if let Some(ids) = schedules(server, Some(app))
        .await
        .unwrap_or_default()
        .get(app)
    {
        print_note(&format!(
            "warning: a restore still pauses {}; run `horolog backup resume {app}`",
            plural(ids.len(), "schedule")
        ));
    }
}
