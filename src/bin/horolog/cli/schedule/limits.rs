//! `horolog cluster schedule-limits`: shows or changes the limits on the number of schedules.

use anyhow::Result;
use clap::Args;
use http::Method;
use serde_json::json;
use std::collections::BTreeMap;

use crate::cli::client::ApiClient;
use crate::cli::input::reject_conflicts;
use crate::cli::output::{cell, print_fields};
use horolog::api::response_types::ScheduleLimitsView;

const PATH: &str = "/v1/cluster/schedule-limits";

#[derive(Debug, Args)]
pub struct ScheduleLimitsArgs {
    /// Set the limit for the cluster.
    #[arg(long, value_name = "N")]
    total: Option<u64>,
    /// Set the limit for each application that has none of its own.
    #[arg(long, value_name = "N")]
    per_app: Option<u64>,
    /// Set an application's own limit, or remove it with APP=default; may be repeated.
    #[arg(long, value_name = "APP=N", value_parser = parse_app_limit)]
    app: Vec<(String, Option<u64>)>,
}

fn parse_app_limit(text: &str) -> Result<(String, Option<u64>), &'static str> {
    let invalid = "expected APP=N or APP=default";
    match text.split_once('=').ok_or(invalid)? {
        (app, "default") => Ok((app.to_owned(), None)),
        (app, limit) => Ok((app.to_owned(), Some(limit.parse().map_err(|_| invalid)?))),
    }
}

pub async fn run(server: &ApiClient, args: ScheduleLimitsArgs) -> Result<()> {
    if args.total.is_none() && args.per_app.is_none() && args.app.is_empty() {
        return server.get(PATH).await?.print(print_limits);
    }
    reject_conflicts("--app", args.app.iter().cloned())?;
    let apps = BTreeMap::from_iter(args.app);
    let change = json!({ "total": args.total, "per_app": args.per_app, "apps": apps });
    let request = server.request(Method::PATCH, PATH).json(&change);
    request.await?.print(print_limits)
}

fn print_limits(limits: &ScheduleLimitsView) {
    let mut fields = vec![
        ("schedules", cell(&limits.schedules)),
        ("total", cell(&limits.total)),
        ("per_app", cell(&limits.per_app)),
    ];
    let apps = limits.apps.iter();
    fields.extend(apps.map(|(app, limit)| ("app", format!("{app}={limit}"))));
    print_fields(10, &fields);
}
