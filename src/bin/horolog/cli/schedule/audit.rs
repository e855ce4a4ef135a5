//! `horolog audit`: compares recomputed schedule occurrences with the run history.

use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;

use super::zone::fetch_zone;
use crate::cli::client::{ApiClient, ClientArgs, SCAN_TIMEOUT};
use crate::cli::flags::time::{TimeFlag, resolve_optional};
use crate::cli::output::{cell, plural, print_fields, print_note, print_rows};
use horolog::api::response_types::AuditView;

#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Check occurrences planned at or after this time. Default: all.
    #[arg(long, value_name = "TIME", value_parser = TimeFlag::parse)]
    from: Option<TimeFlag>,
    /// Check occurrences planned up to this time. Default: a few seconds ago.
    #[arg(long, value_name = "TIME", value_parser = TimeFlag::parse)]
    to: Option<TimeFlag>,
    /// Check only this schedule. --from and --to may then be local times in its zone.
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
    let zone = match &args.schedule {
        Some(id) => fetch_zone(&server, id, args.from.into_iter().chain(args.to)).await?,
        None => None,
    };
    let from = resolve_optional(args.from, "--from", zone.as_deref())?;
    let to = resolve_optional(args.to, "--to", zone.as_deref())?;
    let request = server
        .get("/v1/audit")
        .query("from", from.map(|at| at.0))
        .query("to", to.map(|at| at.0))
        .query("schedule", args.schedule)
        .extend_timeout(SCAN_TIMEOUT);
    match request.await?.print_and_parse(print_audit)?.audit.count {
        0 => Ok(()),
        n => bail!(
            "{} between the expected occurrences and the run history",
            plural(n, "difference")
        ),
    }
}

fn print_audit(view: &AuditView) {
    let audit = &view.audit;
    let fields = [
        ("schedules", cell(&audit.schedules)),
        ("expected", cell(&audit.expected)),
        ("outcomes", cell(&audit.outcomes)),
        ("by_count_only", cell(&audit.by_count_only)),
        ("differences", cell(&audit.count)),
        ("from", cell(&view.from)),
        ("to", cell(&view.to)),
    ];
    print_fields(14, &fields);
    if !audit.found.is_empty() {
        print_rows(
            &audit.found,
            &[
                ("schedule", |finding| cell(&finding.schedule)),
                ("version", |finding| cell(&finding.version)),
                ("planned", |finding| cell(&finding.planned)),
                ("what", |finding| cell(&finding.what)),
                ("detail", |finding| cell(&finding.detail)),
            ],
        );
    }
    for version in &audit.unproven {
        print_note(&format!(
            "{} has too many occurrences to recompute; only its run history entries were checked",
            json!(version)
        ));
    }
}
