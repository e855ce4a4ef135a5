//! Creates the schedules of converted jobs, or checks that this would succeed.
//!
//! An existing schedule is never changed, so a repeated import undoes nothing that was done since.

use anyhow::{Result, anyhow, bail};
use http::StatusCode;
use serde_json::Value;
use std::collections::BTreeMap;

use super::job::{ImportedSchedule, JobOptions, SourceJob};
use super::report::{JobReport, ReportedOutcome};
use super::soft_delete::DeletedRow;
use crate::cli::client::{ApiClient, RequestRejected, api_path};
use crate::cli::output::{plural, print_line, print_note};
use horolog::api::check_new_schedule;
use horolog::api::response_types::ScheduleView;
use horolog::model::split_schedule_id;

struct Importer<'a> {
    server: &'a ApiClient,
    options: &'a JobOptions,
    is_dry_run: bool,
    /// Whether a dry run has found the server unavailable, and checks only what it can alone.
    is_offline: bool,
    /// The job that each schedule id belongs to.
    taken: BTreeMap<&'a str, &'a str>,
}

pub async fn run(
    server: &ApiClient,
    jobs: &[SourceJob],
    options: &JobOptions,
    is_dry_run: bool,
) -> Result<()> {
    let mut importer = Importer {
        server,
        options,
        is_dry_run,
        is_offline: false,
        taken: BTreeMap::new(),
    };
    let mut existed = 0;
    let mut rejected = 0;
    let mut skipped = 0;
    for job in jobs {
        let mut report = JobReport::new(job);
        match &job.schedule {
            Ok(schedule) => {
                let outcome = importer.import(job, schedule, &mut report).await;
                report.set_outcome(outcome.as_ref().copied());
            }
            Err(reason) => {
                report.set_outcome(Err(reason));
                if let Some(row) = reason.downcast_ref::<DeletedRow>() {
                    importer.warn_if_imported_earlier(row).await;
                }
            }
        }
        skipped += usize::from(report.outcome == ReportedOutcome::Skipped);
        existed += usize::from(report.outcome == ReportedOutcome::Exists);
        rejected += usize::from(report.outcome == ReportedOutcome::NotImported);
        report.print(server.as_json, is_dry_run)?;
    }
    let verb = if is_dry_run {
        "would be imported"
    } else {
        "imported"
    };
    let existed = if existed > 0 {
        format!("; {existed} existed and stayed unchanged")
    } else {
        String::new()
    };
    let mut summary = format!(
        "{} {verb}, {rejected} rejected or unsupported{existed}",
        plural(jobs.len() - rejected - skipped, "schedule")
    );
    if skipped > 0 {
        summary += &format!("; {} skipped", plural(skipped, "deleted job"));
    }
    if server.as_json {
        print_note(&summary)
    } else {
        print_line(&summary)
    }
    if rejected > 0 && !is_dry_run {
        bail!("not everything was imported");
    }
    Ok(())
}

fn status_of(error: &anyhow::Error) -> Option<StatusCode> {
    error
        .downcast_ref::<RequestRejected>()
        .map(|rejected| rejected.status)
}

impl<'a> Importer<'a> {
    async fn import(
        &mut self,
        job: &'a SourceJob,
        schedule: &'a ImportedSchedule,
        report: &mut JobReport<'_>,
    ) -> Result<ReportedOutcome> {
        if let Some(other) = self.taken.insert(schedule.id(), &job.name) {
            bail!("{other} has the same schedule id, {}", schedule.id());
        }
        let request = schedule.request(self.options)?;
        let plan = check_new_schedule(request.to_string().as_bytes(), self.options.now);
        report.describe(
            &request,
            &plan.map_err(|problem| anyhow!(problem.detail))?,
            self.options.now,
        );
        if self.is_offline {
            return Ok(ReportedOutcome::Created);
        }
        let checked = match self.check(schedule.id(), request.clone()).await {
            Err(error)
                if self.is_dry_run
                    && status_of(&error)
                        .is_none_or(|status| status == StatusCode::UNAUTHORIZED) =>
            {
                print_note(&format!(
                    "not checked against the server, which may reject more: {error}"
                ));
                self.is_offline = true;
                ReportedOutcome::Created
            }
            checked => checked?,
        };
        if checked == ReportedOutcome::Exists {
            let existing: ScheduleView = self
                .server
                .get(api_path(["schedules", schedule.id()]))
                .await?
                .parse()?;
            let wanted = if request["paused"] == true {
                "paused"
            } else {
                "active"
            };
            if existing.paused.is_some() != (wanted == "paused") {
                print_note(&format!(
                    "{} exists and stays {}; a new import would make it {wanted}",
                    schedule.id(),
                    existing.state
                ));
            }
        }
        if checked == ReportedOutcome::Created && self.options.app.is_some() && !self.is_offline {
            self.warn_if_imported_without_app(schedule.id(), request.clone())
                .await;
        }
        if checked == ReportedOutcome::Created && !self.is_dry_run {
            self.server.post("/v1/schedules").json(&request).await?;
        }
        Ok(checked)
    }

    async fn warn_if_imported_without_app(&self, id: &str, mut request: Value) {
        let (_, plain_id) = split_schedule_id(id);
        request["id"] = plain_id.into();
        if let Ok(ReportedOutcome::Exists) = self.check(plain_id, request).await {
            print_note(&format!(
                "warning: {plain_id} has the same definition as {id}; if both are this job, delete one, or it runs twice"
            ));
        }
    }

    async fn warn_if_imported_earlier(&self, row: &DeletedRow) {
        if self.is_offline {
            return;
        }
        let id = &row.schedule_id;
        let response = self.server.get(api_path(["schedules", id])).await;
        if let Ok(existing) = response.and_then(|response| response.parse::<ScheduleView>())
            && existing.deleted.is_none()
        {
            print_note(&format!(
                "warning: {id} exists and stays {}, although its job is deleted; remove it with `horolog schedule delete {id}`",
                existing.state
            ));
        }
    }

    /// Asks the server what creating the schedule would do.
    async fn check(&self, id: &str, mut request: Value) -> Result<ReportedOutcome> {
        let conflict = match self.dry_run(&request).await {
            Err(error) if status_of(&error) == Some(StatusCode::CONFLICT) => error,
            checked => return checked,
        };
        // These fields derive from the next fire time, which moves while the old scheduler runs.
        let existing: Value = self
            .server
            .get(api_path(["schedules", id]))
            .await?
            .parse()?;
        for name in ["start", "end"] {
            request[name] = existing[name].clone();
        }
        let flag = match self.options.app {
            Some(_) => "another --app",
            None => "--app",
        };
        self.dry_run(&request).await.map_err(|_| {
            conflict.context(format!(
                "{id} exists with another definition, and stays unchanged; if it belongs to another application, pass {flag}"
            ))
        })
    }

    async fn dry_run(&self, request: &Value) -> Result<ReportedOutcome> {
        let response = self
            .server
            .post("/v1/schedules")
            .query("dry_run", Some(true))
            .json(request)
            .await?;
        let exists = response.parse::<Value>()?["exists"] == true;
        Ok(if exists {
            ReportedOutcome::Exists
        } else {
            ReportedOutcome::Created
        })
    }
}
