//! Imports from a database: query results as tasks, or the tables of another scheduler as
//! schedules.

use anyhow::{Context as _, Result, anyhow};
use serde_json::{Value, json};
use std::io::{BufWriter, Write as _};

use super::create_schedules::{
    ImportedSchedule, JobRunner, SkippedJob, create_schedules, print_preview,
};
use super::{ImportArgs, import, quartz, xxl_job};
use crate::bridge::sql::{SqlRow, all_rows, each_row};
use crate::cli::api_client::ApiClient;
use crate::cli::dev_cluster::WorkDir;
use crate::cli::terminal_output::print_data;
use crate::model::{Clock as _, Time};
use crate::node::SystemClock;

/// Options for converting another scheduler's jobs.
pub struct ConvertOptions {
    /// Time zone for schedules whose rows have none.
    pub zone: Option<String>,
    pub runner: JobRunner,
    pub now: Time,
}

/// The conversion result of each row.
pub type ConversionResults = Vec<Result<ImportedSchedule, SkippedJob>>;

pub async fn run(args: ImportArgs) -> Result<()> {
    let tables = &args.tables;
    if let (Some(url), Some(query)) = (&tables.sql, &tables.query) {
        return import_query(&args, url, query).await;
    }
    let options = ConvertOptions {
        zone: tables.zone.clone(),
        runner: match (&tables.call, &tables.queue) {
            (Some(url), _) => JobRunner::Url(url.clone()),
            (None, Some(queue)) => JobRunner::Queue(queue.clone()),
            (None, None) => JobRunner::Handlers,
        },
        now: SystemClock::default().wall(),
    };
    let rows = async |url: &str, query: String| {
        let rows = all_rows(url, &query).await;
        rows.map_err(|reason| anyhow!("{query}: {reason}"))
    };
    let converted = match (&tables.quartz, &tables.xxl_job) {
        (Some(url), _) => {
            let queries = quartz::queries(&tables.prefix);
            let triggers = rows(url, queries.triggers).await?;
            let jobs = match &tables.jobs {
                Some(table) => rows(url, format!("SELECT * FROM {table} ORDER BY job_id")).await?,
                None => Vec::new(),
            };
            quartz::convert(&triggers, &jobs, &options)
        }
        (None, Some(url)) => {
            let jobs = rows(url, "SELECT * FROM xxl_job_info ORDER BY id".into()).await?;
            let groups = rows(url, "SELECT id, app_name FROM xxl_job_group".into()).await?;
            xxl_job::convert(&jobs, &groups, &options)
        }
        (None, None) => Vec::new(),
    };
    let (mut schedules, mut skipped) = (Vec::new(), Vec::new());
    for item in converted {
        match item {
            Ok(item) => schedules.push(item),
            Err(item) => skipped.push(item),
        }
    }
    if tables.dry_run {
        print_preview(&schedules, &skipped, options.now);
        return Ok(());
    }
    create_schedules(&ApiClient::new(&args.remote)?, &schedules, &skipped).await
}

/// Writes the query's rows to a temporary task file, and imports that file.
async fn import_query(args: &ImportArgs, url: &str, query: &str) -> Result<()> {
    if args.tables.dry_run {
        let mut print = |row| {
            print_data(&row_to_task(row).to_string());
            Ok(())
        };
        return each_row(url, query, &mut print)
            .await
            .map_err(anyhow::Error::msg);
    }
    let work_dir = WorkDir::temporary(&std::env::temp_dir(), "import")?;
    let path = work_dir.path().join("tasks.ndjson");
    let file = std::fs::File::create(&path).with_context(|| path.display().to_string())?;
    let mut file = BufWriter::new(file);
    let mut write = |row| writeln!(file, "{}", row_to_task(row));
    each_row(url, query, &mut write)
        .await
        .map_err(anyhow::Error::msg)?;
    file.flush()?;
    drop(file);
    import(
        &path,
        args.state.clone(),
        args.rejects.clone(),
        &args.remote,
    )
    .await
}

/// Converts a row to a submit request. JSON objects and arrays are parsed; all other values,
/// including numbers, stay strings.
fn row_to_task(row: SqlRow) -> Value {
    let mut task = json!({});
    for (name, text) in row {
        let json = text.trim_start().starts_with(['{', '[']);
        let value = json.then(|| serde_json::from_str(&text).ok()).flatten();
        match (name.as_str(), value) {
            ("url", _) => task["target"]["http"]["url"] = text.into(),
            ("method" | "body" | "headers", value) => {
                task["target"]["http"][name] = value.unwrap_or_else(|| text.into());
            }
            (_, value) => task[name] = value.unwrap_or_else(|| normalise_timestamp(&text).into()),
        }
    }
    task
}

/// Converts a SQL timestamp (space separator, offset such as `+00`) to RFC 3339. Returns other text
/// unchanged.
fn normalise_timestamp(text: &str) -> String {
    let Some((day, time)) = text.split_once(' ') else {
        return text.to_owned();
    };
    let time = match time.as_bytes() {
        [.., b'+' | b'-', _, _] => format!("{time}:00"),
        _ => time.to_owned(),
    };
    match Time::parse(&format!("{day}T{time}")) {
        Ok(at) => at.to_string(),
        Err(_) => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_row_to_submit_request() {
        let row = [
            ("app", "shop"),
            ("id", "17"),
            ("due_at", "2030-01-01 09:00:00.5+01"),
            ("url", "http://a/"),
            ("body", r#"{"order":17}"#),
            ("labels", r#"{"order":"17"}"#),
        ];
        let row = row.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(
            row_to_task(row.into()),
            json!({
                "app": "shop", "id": "17", "due_at": "2030-01-01T08:00:00.500Z",
                "target": { "http": { "url": "http://a/", "body": { "order": 17 } } },
                "labels": { "order": "17" },
            })
        );
        // A timestamp without an offset is ambiguous, so it is left for the server to reject.
        assert_eq!(
            normalise_timestamp("2030-01-01 09:00:00"),
            "2030-01-01 09:00:00"
        );
    }
}
