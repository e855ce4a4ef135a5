//! A sink that mirrors every task to a row of an SQL table, for reporting and for readers of a
//! legacy table.
//!
//! Writes are idempotent: each row carries a log index, and an older change never overwrites a
//! newer row.

use std::collections::{BTreeMap, BTreeSet};

use super::connection::{SqlConnection, SqlParam, text_at};
use super::dialect::Dialect;
use crate::bridge::claim::StopReason;
use crate::bridge::error::SqlError;
use crate::bridge::settings::SqlTable;
use crate::bridge::sink::{Sink, SinkEvent};
use crate::model::{Key, News, Spec, Task, Time};
use crate::raft::Cluster;

/// Maximum rows per statement. PostgreSQL allows 65,535 bind parameters, and SQLite 32,766 and an
/// expression depth of 1,000.
const ROWS_MAX: usize = 500;
/// Maximum number of tasks that are remembered as unwritable.
const SKIPPED_MAX: usize = 10_000;
/// The application of the rows that `check` writes and removes.
const CHECK_APP: &str = "horolog-check";

/// A sink that upserts one row per task.
pub struct TableMirror {
    database: SqlConnection,
    settings: SqlTable,
    /// The quoted names of the table, its two key columns and its log index column.
    names: [String; 4],
    /// Tasks that the table cannot hold. Their absence is no reason to rebuild it.
    skipped: BTreeSet<Key>,
}

/// Formats a time for the database. MySQL gets UTC without a zone.
fn format_time(at: Time, dialect: Dialect) -> String {
    let text = at.to_string();
    match dialect {
        Dialect::Mysql => text.replace('T', " ").trim_end_matches('Z').to_owned(),
        _ => text,
    }
}

fn log_index(index: u64) -> SqlParam {
    SqlParam::Int(i64::try_from(index).unwrap_or(i64::MAX))
}

/// Returns the values of a task's row. `encode` is applied to text that comes from users.
fn row_values(
    (task, index): (&Task, u64),
    dialect: Dialect,
    encode: fn(&str) -> String,
) -> [SqlParam; 11] {
    let labels: BTreeMap<&str, &str> = Spec::labels_of(&task.spec).into_iter().collect();
    [
        SqlParam::text(&task.key.app),
        SqlParam::text(&task.key.id),
        SqlParam::text(task.stage.name()),
        SqlParam::text(format_time(task.due, dialect)),
        SqlParam::text(format_time(task.created, dialect)),
        SqlParam::Text(task.finished.map(|at| format_time(at, dialect))),
        SqlParam::Int(task.fence.attempt.into()),
        SqlParam::Text(task.outcome.as_deref().map(encode)),
        SqlParam::Text(task.error.as_deref().map(encode)),
        SqlParam::text(encode(&serde_json::to_string(&labels).unwrap_or_default())),
        log_index(index),
    ]
}

/// Replaces NUL, which PostgreSQL's text cannot hold.
fn without_nul(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}

/// Writes everything but ASCII as JSON escapes, which any character set can hold.
fn to_ascii(text: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ 1..=127) => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map(escape).collect()
}

impl TableMirror {
    pub async fn open(settings: &SqlTable) -> Result<TableMirror, SqlError> {
        settings.check_columns()?;
        let database = SqlConnection::connect(&settings.database).await?;
        let table = database.dialect().quote_name(&settings.table);
        let columns = settings.names(database.dialect());
        let names = [
            table,
            columns[0].clone(),
            columns[1].clone(),
            columns[columns.len() - 1].clone(),
        ];
        Ok(TableMirror {
            database,
            settings: settings.clone(),
            names,
            skipped: BTreeSet::new(),
        })
    }

    /// Writes, reads and deletes two rows in a transaction that is rolled back.
    pub async fn check(&mut self) -> Result<(), SqlError> {
        let keys = ["Ab", "aB"].map(|id| Key {
            app: CHECK_APP.into(),
            id: id.into(),
        });
        let dialect = self.database.dialect();
        let text = |text: &str| SqlParam::text(text);
        self.database.begin().await?;
        for key in &keys {
            let time = || SqlParam::text(format_time(Time(1_000_000_000_000), dialect));
            let row = [
                text(&key.app),
                text(&key.id),
                text("done"),
                time(),
                time(),
                time(),
                SqlParam::Int(0),
                SqlParam::Text(None),
                SqlParam::Text(None),
                text("{}"),
                SqlParam::Int(0),
            ];
            let written = self
                .database
                .execute(&self.settings.upsert(dialect, 1), &row)
                .await;
            written.map_err(|error| SqlError::TableCheck(Box::new(error)))?;
        }
        let found = self.present(&keys.each_ref()).await?;
        self.remove(&keys.each_ref().map(|key| (key, 0))).await?;
        self.database.rollback().await?;
        if found.len() == keys.len() {
            Ok(())
        } else {
            Err(SqlError::CaseInsensitiveKey {
                table: self.settings.table.clone(),
            })
        }
    }

    async fn upsert(
        &mut self,
        tasks: &[(&Task, u64)],
        encode: fn(&str) -> String,
    ) -> Result<(), SqlError> {
        let dialect = self.database.dialect();
        let values: Vec<SqlParam> = tasks
            .iter()
            .flat_map(|task| row_values(*task, dialect, encode))
            .collect();
        self.database
            .execute(&self.settings.upsert(dialect, tasks.len()), &values)
            .await
            .map(drop)
    }

    /// Writes the tasks' rows, and returns how many were skipped because the table cannot hold them.
    async fn put(&mut self, tasks: &[(&Task, u64)]) -> Result<u64, SqlError> {
        let mut skipped = 0;
        for tasks in tasks.chunks(ROWS_MAX) {
            match self.upsert(tasks, without_nul).await {
                Err(error) if error.is_about_data() => {}
                result => {
                    result?;
                    continue;
                }
            }
            for task in tasks {
                skipped += u64::from(!self.put_one(*task).await?);
            }
        }
        Ok(skipped)
    }

    async fn put_one(&mut self, task: (&Task, u64)) -> Result<bool, SqlError> {
        let result = match self.upsert(&[task], without_nul).await {
            Err(error) if error.is_about_data() => self.upsert(&[task], to_ascii).await,
            result => result,
        };
        match result {
            Err(error) if error.is_about_data() => {
                tracing::error!(task = %task.0.key, "skipping a task that {} cannot hold: {error}", self.settings.table);
                if self.skipped.len() < SKIPPED_MAX {
                    self.skipped.insert(task.0.key.clone());
                }
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }

    /// Deletes the rows of tasks, unless they changed after the given log index.
    async fn remove(&mut self, keys: &[(&Key, u64)]) -> Result<(), SqlError> {
        let dialect = self.database.dialect();
        let [table, app, id, index] = &self.names;
        for keys in keys.chunks(ROWS_MAX) {
            let row = |row: usize| {
                let [a, b, c] = [1, 2, 3].map(|n| dialect.placeholder(row * 3 + n));
                format!("({app} = {a} AND {id} = {b} AND {index} <= {c})")
            };
            let rows: Vec<String> = (0..keys.len()).map(row).collect();
            let params = keys.iter().flat_map(|(key, at)| {
                [
                    SqlParam::text(&key.app),
                    SqlParam::text(&key.id),
                    log_index(*at),
                ]
            });
            let params: Vec<SqlParam> = params.collect();
            self.database
                .execute(
                    &format!("DELETE FROM {table} WHERE {}", rows.join(" OR ")),
                    &params,
                )
                .await?;
        }
        Ok(())
    }

    /// Returns the keys of the rows that match `condition`, in order.
    async fn keys_where(
        &mut self,
        condition: &str,
        params: &[SqlParam],
    ) -> Result<Vec<Key>, SqlError> {
        let dialect = self.database.dialect();
        let [table, app, id, _] = &self.names;
        let columns = [app, id]
            .map(|column| dialect.cast_to_text(column))
            .join(", ");
        let query = format!(
            "SELECT {columns} FROM {table} WHERE {condition} ORDER BY {table}.{app}, {table}.{id} LIMIT {ROWS_MAX}"
        );
        let rows = self.database.query(&query, params).await?;
        Ok(rows
            .iter()
            .map(|row| Key {
                app: text_at(row, 0).into(),
                id: text_at(row, 1).into(),
            })
            .collect())
    }

    async fn present(&mut self, keys: &[&Key]) -> Result<Vec<Key>, SqlError> {
        let dialect = self.database.dialect();
        let [_, app, id, _] = &self.names;
        let row = |row: usize| {
            format!(
                " OR ({app} = {} AND {id} = {})",
                dialect.placeholder(row * 2 + 1),
                dialect.placeholder(row * 2 + 2)
            )
        };
        let condition = format!("1 = 0{}", (0..keys.len()).map(row).collect::<String>());
        let params: Vec<SqlParam> = keys
            .iter()
            .flat_map(|key| [SqlParam::text(&key.app), SqlParam::text(&key.id)])
            .collect();
        self.keys_where(&condition, &params).await
    }
}

impl Sink for TableMirror {
    type Error = SqlError;
    const MIRRORS_TASKS: bool = true;

    async fn send(&mut self, events: &[SinkEvent]) -> Result<u64, SqlError> {
        // Keep only the last event of each task: it supersedes the earlier ones, and one upsert
        // statement may not change a row twice.
        let mut last = BTreeMap::new();
        for event in events {
            match &event.news {
                News::Task(change) => last.insert(&change.0.key, (Some(&change.0), event.index)),
                News::Retired(change) => last.insert(&change.0.key, (None, event.index)),
                News::Notice(_) => None,
            };
        }
        let mut put = Vec::new();
        let mut removed = Vec::new();
        for (key, (task, index)) in last {
            match task {
                Some(task) => put.push((task, index)),
                None => removed.push((key, index)),
            }
        }
        let skipped = self.put(&put).await?;
        self.remove(&removed).await?;
        Ok(skipped)
    }

    async fn copy_page(&mut self, tasks: &[Task], index: u64) -> Result<(), SqlError> {
        let tasks: Vec<_> = tasks.iter().map(|task| (task, index)).collect();
        self.put(&tasks).await.map(drop)
    }

    /// Deletes only the rows of purged tasks, because other sinks may share the table.
    async fn finish_copy(
        &mut self,
        cluster: &Cluster,
        own_app: Option<&str>,
        copied: u64,
    ) -> Result<(), StopReason> {
        let dialect = self.database.dialect();
        let [_, app, id, index] = &self.names;
        let [a, b, c, d] = [1, 2, 3, 4].map(|number| dialect.placeholder(number));
        let condition = format!(
            "{index} < {a} AND ({app}, {id}) > ({b}, {c}) AND {app} = COALESCE({d}, {app})"
        );
        let mut after = Key {
            app: "".into(),
            id: "".into(),
        };
        loop {
            let params = [
                log_index(copied),
                SqlParam::text(&after.app),
                SqlParam::text(&after.id),
                SqlParam::Text(own_app.map(str::to_owned)),
            ];
            let stale = self.keys_where(&condition, &params).await?;
            let mut purged = Vec::new();
            for key in &stale {
                if cluster.read(|state| state.task(key))?.is_none() {
                    purged.push((key, copied));
                }
            }
            self.remove(&purged).await?;
            match stale.last() {
                Some(last) => after = last.clone(),
                None => return Ok(()),
            }
        }
    }

    async fn missing<'a>(&mut self, tasks: &'a [Task]) -> Result<Vec<&'a Task>, SqlError> {
        let keys: Vec<&Key> = tasks.iter().map(|task| &task.key).collect();
        // A table that ignores case returns another spelling.
        let fold = |key: &Key| key.to_string().to_lowercase();
        let present: BTreeSet<String> = self.present(&keys).await?.iter().map(fold).collect();
        let is_missing =
            |task: &&Task| !present.contains(&fold(&task.key)) && !self.skipped.contains(&task.key);
        Ok(tasks.iter().filter(is_missing).collect())
    }
}
