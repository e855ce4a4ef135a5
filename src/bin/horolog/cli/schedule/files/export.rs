//! `horolog schedule export`: prints definitions in the form that `apply` reads.

use anyhow::{Context as _, Result};
use clap::Args;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

use super::format::Scope;
use crate::cli::client::ApiClient;
use crate::cli::input::parse_label_filter;
use crate::cli::json_file::fields;
use crate::cli::output::{plural, print_note, try_print_data};
use crate::cli::read_back::{self, secret_headers};
use crate::cli::schedule::selection::PAGE_SIZE;
use horolog::model::{MASK, split_schedule_id};

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Only schedules of this group; may be repeated.
    #[arg(long)]
    group: Vec<String>,
    /// Only schedules with this label. Repeat to require several labels.
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
}

pub async fn export(server: &ApiClient, args: &ExportArgs) -> Result<()> {
    let mut scope = scope_of(&args.group, &args.label)?;
    let groups = Vec::from_iter(scope.groups.iter().cloned());
    let groups = groups.iter().map(|group| Some(group.as_str()));
    let mut with_secrets = 0;
    // The last lines of each schedule wait for the next one, which decides whether a comma follows.
    let mut pending = "{\n  \"schedules\": [".to_owned();
    let mut separator = "";
    for group in groups.chain(args.group.is_empty().then_some(None)) {
        for_each_schedule(server, group, &scope.labels, |id, text| {
            let definition = read_back::schedule(text)?.to_string();
            scope.groups.insert(split_schedule_id(id).0.to_owned());
            with_secrets += usize::from(!secret_headers(&definition).is_empty());
            try_print_data(&format!("{pending}{separator}"))?;
            pending = format_schedule(&definition);
            separator = ",";
            Ok(())
        })
        .await?;
    }
    try_print_data(&format!(
        "{pending}\n  ],\n  \"scope\": {}\n}}",
        json!(scope)
    ))?;
    if with_secrets > 0 {
        print_note(&format!(
            "secret headers are masked as {MASK} in {}; `apply` keeps their stored values",
            plural(with_secrets, "schedule")
        ));
    }
    Ok(())
}

/// Formats one field per line, the id first. Values stay verbatim, because a run sends them so.
fn format_schedule(definition: &str) -> String {
    let mut fields = Vec::from_iter(fields(definition));
    fields.sort_by_key(|(name, _)| name != "id");
    let lines = fields
        .iter()
        .map(|(name, value)| format!("      {}: {value}", json!(name)));
    format!("    {{\n{}\n    }}", Vec::from_iter(lines).join(",\n"))
}

pub fn scope_of(groups: &[String], labels: &[String]) -> Result<Scope> {
    let labels = parse_label_filter(labels)?.into_iter();
    Ok(Scope {
        groups: groups.iter().cloned().collect(),
        labels: labels
            .map(|(key, value)| (key.into(), value.into()))
            .collect(),
    })
}

/// Calls `visit` with the id and JSON text of each matching schedule.
pub async fn for_each_schedule(
    server: &ApiClient,
    group: Option<&str>,
    labels: &BTreeMap<String, String>,
    mut visit: impl FnMut(&str, &str) -> Result<()>,
) -> Result<()> {
    #[derive(Deserialize)]
    struct Page {
        schedules: Vec<Box<RawValue>>,
        next: Option<String>,
    }
    let mut cursor = None;
    loop {
        let mut request = (server.get("/v1/schedules"))
            .query("limit", Some(PAGE_SIZE))
            .query("group", group)
            .query("cursor", cursor);
        for (key, value) in labels {
            request = request.query(&format!("label.{key}"), Some(value));
        }
        let page: Page = request.await?.parse()?;
        for schedule in &page.schedules {
            let id = id_of(schedule.get()).context("the server listed a schedule without an id")?;
            visit(&id, schedule.get())?;
        }
        // A page may be short, or even empty, without being the last.
        cursor = page.next;
        if cursor.is_none() {
            return Ok(());
        }
    }
}

pub fn id_of(schedule: &str) -> Option<String> {
    serde_json::from_str(fields(schedule).get("id")?.get()).ok()
}
