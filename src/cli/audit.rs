//! `horolog audit`: compares recomputed schedule occurrences with the run history.

use anyhow::{Result, bail};
use clap::Args;

use super::client::{ApiClient, ClientArgs};
use super::output::{field_text, print_line, print_note, print_rows};
use crate::model::Time;

#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Check occurrences planned at or after this time. Default: all.
    #[arg(long, value_name = "TIME", value_parser = Time::parse)]
    from: Option<Time>,
    /// Check occurrences planned up to this time. Default: a few seconds ago.
    #[arg(long, value_name = "TIME", value_parser = Time::parse)]
    to: Option<Time>,
    /// Check only this schedule.
    #[arg(long, value_name = "ID")]
    schedule: Option<String>,
    #[command(flatten)]
    remote: ClientArgs,
}

/// Runs the audit on the server and prints the result.
///
/// # Errors
/// Fails if the audit finds differences or the request fails.
pub async fn run(args: AuditArgs) -> Result<()> {
    let server = ApiClient::new(&args.remote)?;
    let request = server
        .get("/v1/audit")
        .query("from", args.from.map(|at| at.0))
        .query("to", args.to.map(|at| at.0))
        .query("schedule", args.schedule);
    let response = request.await?;
    response.print(|audit| {
        for field in [
            "schedules",
            "expected",
            "outcomes",
            "by_count_only",
            "differences",
            "from",
            "to",
        ] {
            print_line(&format!("{field:<14} {}", field_text(audit, field)));
        }
        if audit["found"]
            .as_array()
            .is_some_and(|found| !found.is_empty())
        {
            let columns = ["schedule", "version", "planned", "what", "detail"];
            print_rows(&audit["found"], &columns);
        }
        for version in audit["unproven"].as_array().into_iter().flatten() {
            print_note(&format!(
                "{version} has too many occurrences to recompute; only its run history entries \
                 were checked"
            ));
        }
    });
    match response.json["differences"].as_u64() {
        Some(0) => Ok(()),
        Some(n) => bail!("{n} differences between the expected occurrences and the run history"),
        None => bail!("the server's response has no `differences` field"),
    }
}
