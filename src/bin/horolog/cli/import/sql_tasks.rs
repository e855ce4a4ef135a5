//! `horolog import --sql`: imports the rows of a query as tasks.

use anyhow::{Context as _, Result, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use std::io::{BufWriter, Write as _};

use super::{ERROR_FIELD, ImportArgs, import, precheck};
use crate::cli::output::problem::without_json_position;
use crate::cli::output::{print_data, print_note};
use crate::cli::work_dir::WorkDir;
use horolog::api::{RawFields, check_submission};
use horolog::bridge::sql::{QuerySession, SqlRow};
use horolog::bridge::{TimeFormat, TimeUnit};
use horolog::model::Time;

/// Writes the query's rows to a temporary task file, and imports that file.
pub async fn run(args: &ImportArgs, url: &str, query: &str) -> Result<()> {
    let times = TimeFormat::new(args.tables.zone.as_deref(), TimeUnit::Ms)?;
    let mut database = QuerySession::open(url).await.map_err(anyhow::Error::msg)?;
    if args.tables.dry_run {
        let mut number = 0;
        let mut print = |row| {
            let task = row_to_task(row, &times);
            number += 1;
            print_data(&task);
            let invalid = || {
                check_submission(task.as_bytes())
                    .err()
                    .map(|problem| without_json_position(&problem.detail).to_owned())
            };
            if let Some(reason) = precheck(task.as_bytes()).or_else(invalid) {
                print_note(&format!("line {number} would be rejected: {reason}"));
            }
            Ok(())
        };
        return database
            .each_row(query, &mut print)
            .await
            .map_err(anyhow::Error::msg);
    }
    let work_dir = WorkDir::temporary(&std::env::temp_dir(), "import")?;
    let path = work_dir.path().join("tasks.ndjson");
    let file = std::fs::File::create(&path).with_context(|| path.display().to_string())?;
    let mut file = BufWriter::new(file);
    let mut write = |row| writeln!(file, "{}", row_to_task(row, &times));
    database
        .each_row(query, &mut write)
        .await
        .map_err(|error| anyhow!("{error}"))?;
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

fn raw(value: impl Serialize) -> Box<RawValue> {
    to_raw_value(&value).unwrap_or_default()
}

/// Keeps a JSON object or array as it is, apart from line breaks. Anything else becomes a string.
fn to_json(text: &str) -> Box<RawValue> {
    let is_json = text.trim_start().starts_with(['{', '['])
        && serde_json::from_str::<&RawValue>(text).is_ok();
    let json = is_json.then(|| RawValue::from_string(text.replace(['\n', '\r'], " ")).ok());
    json.flatten().unwrap_or_else(|| raw(text))
}

/// Converts a row to one line of JSON for `POST /v1/tasks`.
fn row_to_task(row: SqlRow, times: &TimeFormat) -> String {
    let mut task = RawFields::new();
    let mut http = RawFields::new();
    let mut error = None;
    let due_columns = ["due_at", "delay"];
    if due_columns.iter().any(|name| row.0.contains_key(*name))
        && due_columns.iter().all(|name| row.bytes(name).is_none())
    {
        error = Some("the due time is NULL, so the task would run at once".to_owned());
    }
    for (name, bytes) in row
        .0
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
    {
        let text = match String::from_utf8(bytes) {
            Ok(text) => text,
            Err(binary) if name == "body" => {
                http.insert(
                    "body_base64".into(),
                    raw(STANDARD.encode(binary.as_bytes())),
                );
                continue;
            }
            Err(binary) => {
                error = Some(format!("`{name}` is not UTF-8; here it is in base64"));
                STANDARD.encode(binary.as_bytes())
            }
        };
        match name.as_str() {
            "url" => http.insert(name, raw(text)),
            "method" | "body" | "headers" => http.insert(name, to_json(&text)),
            "due_at" | "expires_at" => {
                let time = times
                    .parse(&text)
                    .map_err(|reason| format!("`{name}`: {reason}"));
                let time = time.and_then(|time| match time {
                    Time(0) => Err(format!("`{name}` is a zero date")),
                    time => Ok(raw(time)),
                });
                task.insert(
                    name,
                    time.map_err(|reason| error = Some(reason))
                        .unwrap_or_else(|()| raw(text)),
                )
            }
            _ => task.insert(name, to_json(&text)),
        };
    }
    if !http.is_empty() {
        let fields = |json: Option<&RawValue>| {
            json.and_then(|json| serde_json::from_str::<RawFields>(json.get()).ok())
                .unwrap_or_default()
        };
        let mut target = fields(task.get("target").map(AsRef::as_ref));
        let mut merged = fields(target.get("http").map(AsRef::as_ref));
        merged.append(&mut http);
        target.insert("http".into(), raw(merged));
        task.insert("target".into(), raw(target));
    }
    task.extend(error.map(|reason| (ERROR_FIELD.to_owned(), raw(reason))));
    raw(task).get().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert(columns: &[(&str, Option<&[u8]>)], zone: Option<&str>) -> Result<String, String> {
        let columns = [("id", Some(&b"1"[..]))]
            .into_iter()
            .chain(columns.iter().copied());
        let row = SqlRow(
            columns
                .map(|(name, value)| (name.to_owned(), value.map(Vec::from)))
                .collect(),
        );
        let task = row_to_task(row, &TimeFormat::new(zone, TimeUnit::Ms).unwrap());
        precheck(task.as_bytes()).map_or(Ok(task), Err)
    }

    #[test]
    fn reads_timestamps_as_databases_print_them() {
        for (text, zone) in [
            ("2030-01-01 09:00:00+01", None),
            ("2030-01-01 13:30:00+05:30", Some("Asia/Tokyo")),
            ("2030-01-01 16:00:00.000", Some("Asia/Shanghai")),
            ("1893484800000.0000", None),
        ] {
            let task = convert(&[("due_at", Some(text.as_bytes()))], zone).unwrap();
            assert_eq!(
                task, r#"{"due_at":"2030-01-01T08:00:00.000Z","id":"1"}"#,
                "{text}"
            );
        }
    }

    #[test]
    fn rejects_rows_that_would_run_at_once() {
        for due in [
            None,
            Some("0"),
            Some("0000-00-00 00:00:00"),
            Some(""),
            Some("2030-01-01 09:00:00"),
        ] {
            assert!(
                convert(&[("due_at", due.map(str::as_bytes))], None).is_err(),
                "{due:?}"
            );
        }
        assert!(convert(&[("due_at", None), ("delay", Some(b"5m"))], None).is_ok());
        assert!(convert(&[], None).is_ok());
    }

    #[test]
    fn keeps_bodies() {
        let body = |body: &[u8]| {
            convert(&[("url", Some(b"http://a/")), ("body", Some(body))], None).unwrap()
        };
        assert!(
            body(br#"{"z": 10.10,"a":123456789012345678901}"#)
                .contains(r#""body":{"z": 10.10,"a":123456789012345678901}"#)
        );
        assert!(body(b"\xff\x00").contains(r#""body_base64":"/wA=""#));
        assert!(body(b"{broken\n").contains(r#""body":"{broken\n""#));
    }
}
