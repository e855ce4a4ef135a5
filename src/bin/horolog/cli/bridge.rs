//! `horolog bridge`: checks bridge settings, creates bridge tables, and lists, pauses and seeks
//! running bridges.

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Subcommand;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::client::{ApiClient, RemoteCommand, api_path};
use super::flags::time::normalize_time;
use super::output::problem::without_json_position;
use super::output::{cell, print_line, print_rows};
use horolog::api::response_types::{Bridges, NamedBridge};
use horolog::api::{Compat, check_submission};
use horolog::bridge::{
    ConfigError, MappedRequest, SinkSettings, SourceOptions, SourceSettings, TargetSettings,
    earlier_consumer,
};

#[derive(Debug, Subcommand)]
pub enum BridgeCommand {
    /// Lists the bridges with their node, progress and errors.
    List,
    /// Pauses a bridge, keeping its offset.
    Pause {
        /// Name of the bridge.
        name: String,
        /// Reason for the pause, shown by `horolog bridge list --json`.
        #[arg(long)]
        reason: Option<String>,
    },
    /// Resumes a paused bridge.
    Resume {
        /// Name of the bridge.
        name: String,
    },
    /// Moves a bridge to another offset.
    #[command(alias = "from")]
    Seek {
        /// Name of the bridge.
        name: String,
        /// `newest`, `oldest`, a time (for a source), or a change feed position (for a sink).
        /// `oldest` rebuilds a mirror.
        #[arg(value_name = "POSITION", value_parser = normalize_time)]
        place: String,
    },
    /// Deletes the stored offset of a bridge that is no longer configured.
    #[command(alias = "forget")]
    DeleteOffset {
        /// Name of the bridge.
        name: String,
    },
    /// Tests the permissions, topics, keys and tables that the bridges of a settings file need, and
    /// shows how a record would be handled.
    ///
    /// Consumes no records and changes nothing.
    Check {
        /// Settings file with `[sources]`, `[sinks]` or `[targets]`.
        file: PathBuf,
    },
    /// Creates the database tables and dead-letter topics that the bridges of a settings file need.
    Create {
        /// Settings file with `[sources]`, `[sinks]` or `[targets]`.
        file: PathBuf,
        /// Print the SQL statements without running them.
        #[arg(long)]
        print: bool,
    },
}

/// The bridge sections of a settings file.
#[derive(Default, Deserialize)]
#[serde(default)]
struct BridgeSections {
    sources: BTreeMap<String, SourceSettings>,
    sinks: BTreeMap<String, SinkSettings>,
    targets: BTreeMap<String, TargetSettings>,
    compat: Compat,
    #[serde(skip)]
    options: BTreeMap<String, SourceOptions>,
}

/// Runs a `bridge` subcommand.
pub async fn run(args: RemoteCommand<BridgeCommand>) -> Result<()> {
    let bridge_path = |name: &str, verb: &str| api_path(["bridges", name, verb]);
    let server = ApiClient::new(&args.remote)?;
    let request = match args.verb {
        BridgeCommand::Check { file } => return check(&read_settings(&file)?).await,
        BridgeCommand::Create { file, print } => {
            return create_tables(&read_settings(&file)?, print).await;
        }
        BridgeCommand::List => return server.get("/v1/bridges").await?.print(print_bridges),
        BridgeCommand::Pause { name, reason } => {
            let body = reason.map_or(json!({}), |reason| json!({ "reason": reason }));
            server.post(bridge_path(&name, "pause")).json(&body)
        }
        BridgeCommand::Resume { name } => server.post(bridge_path(&name, "resume")),
        BridgeCommand::Seek { name, place } => server
            .post(bridge_path(&name, "from"))
            .json(&json!({ "from": place })),
        BridgeCommand::DeleteOffset { name } => {
            server.request(http::Method::DELETE, api_path(["bridges", &name]))
        }
    };
    request.await?.print(|bridge: &NamedBridge| {
        let state = match bridge.standing.paused {
            Some(_) => "paused",
            None => "not paused",
        };
        print_line(&format!("{} is {state}", cell(&bridge.name)));
    })
}

fn print_bridges(list: &Bridges) {
    print_rows(
        &list.bridges,
        &[
            ("name", |bridge| cell(&bridge.name)),
            ("kind", |bridge| cell(&bridge.standing.kind)),
            ("type", |bridge| cell(&bridge.standing.r#type)),
            ("node", |bridge| cell(&bridge.standing.node)),
            ("passed", |bridge| cell(&bridge.standing.passed)),
            ("rejected", |bridge| cell(&bridge.standing.rejected)),
            ("lag", |bridge| cell(&bridge.standing.lag)),
            ("paused", pause_reason),
            ("error", |bridge| cell(&bridge.standing.error)),
        ],
    );
}

fn pause_reason(bridge: &NamedBridge) -> String {
    let pause = bridge.standing.paused.as_ref();
    cell(&pause.map(|pause| pause.reason.as_deref().unwrap_or("yes")))
}

fn read_settings(file: &Path) -> Result<BridgeSections> {
    let text = std::fs::read_to_string(file).with_context(|| file.display().to_string())?;
    let parse = || -> Result<BridgeSections> {
        let mut table: toml::Table = text.parse()?;
        let options = SourceOptions::take_all(&mut table).map_err(anyhow::Error::msg)?;
        Ok(BridgeSections {
            options,
            ..table.try_into()?
        })
    };
    let bridges = parse().with_context(|| file.display().to_string())?;
    if bridges.sources.is_empty() && bridges.sinks.is_empty() && bridges.targets.is_empty() {
        bail!(
            "{}: no [sources], [sinks] or [targets] section",
            file.display()
        );
    }
    Ok(bridges)
}

async fn check(bridges: &BridgeSections) -> Result<()> {
    let mut failures = 0;
    let mut results = Vec::new();
    for (name, source) in &bridges.sources {
        match check_source(bridges, name, source).await {
            Ok(preview) => print_line(&format!("{name}: {preview}")),
            Err(error) => results.push((name, Err(error.to_string()))),
        }
    }
    for (name, sink) in &bridges.sinks {
        results.push((name, sink.check().await));
    }
    for (name, target) in &bridges.targets {
        results.push((name, target.check().await));
    }
    for (name, result) in results {
        failures += usize::from(result.is_err());
        let message = result.err().unwrap_or_else(|| "connected".to_owned());
        print_line(&format!("{name}: {message}"));
    }
    match failures {
        0 => Ok(()),
        failures => bail!("{failures} of the bridges failed the check"),
    }
}

/// Checks a source, and describes what it would do with one of its records.
async fn check_source(
    bridges: &BridgeSections,
    name: &str,
    source: &SourceSettings,
) -> Result<String> {
    if let Some(other) = earlier_consumer(&bridges.sources, name).cloned() {
        bail!(ConfigError::SharedOrigin { other });
    }
    let Some(record) = source.preview(name).await? else {
        return Ok("connected; no records yet".to_owned());
    };
    let due_from = bridges
        .options
        .get(name)
        .and_then(|options| options.due_from);
    let action = match source.records.request(&record, &bridges.compat, due_from) {
        Ok(MappedRequest::Submit(fields)) => {
            let body = serde_json::to_string_pretty(&fields)?;
            match check_submission(body.as_bytes()) {
                Ok(()) => format!("be submitted as\n{body}"),
                Err(problem) => format!(
                    "be dead-lettered: {}",
                    without_json_position(&problem.detail)
                ),
            }
        }
        Ok(MappedRequest::Run(run)) => format!("run the schedule {}", run.job),
        Ok(MappedRequest::Skip(reason)) => format!("be skipped: {reason}"),
        Err(reason) => format!("be dead-lettered: {reason}"),
    };
    Ok(format!("record {} would {action}", record.data.name))
}

async fn create_tables(bridges: &BridgeSections, print: bool) -> Result<()> {
    let failed = |name: &String, reason: String| anyhow!("{name}: {reason}");
    let mut statements = Vec::new();
    for (name, source) in &bridges.sources {
        statements.extend(source.schema().map_err(|reason| failed(name, reason))?);
        if !print {
            source
                .create()
                .await
                .map_err(|reason| failed(name, reason))?;
        }
    }
    for (name, sink) in &bridges.sinks {
        statements.extend(sink.schema().map_err(|reason| failed(name, reason))?);
        if !print {
            sink.create().await.map_err(|reason| failed(name, reason))?;
        }
    }
    for statement in &statements {
        print_line(&format!("{statement};"));
    }
    Ok(())
}
