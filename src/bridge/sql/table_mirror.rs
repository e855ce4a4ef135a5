//! A sink that mirrors every task to a row of an SQL table, for reporting and for readers of a
//! legacy table.
//!
//! Writes are idempotent: each row carries a log index, and an older change never overwrites a
//! newer row.

use std::collections::BTreeMap;

use super::connection::{SqlConnection, statement};
use super::dialect::Dialect;
use crate::bridge::error::{ConfigError, SqlError};
use crate::bridge::settings::SqlTable;
use crate::bridge::sink_loop::{self, SinkEvent};
use crate::model::{Key, News, Spec, Task, Time};

/// Maximum rows per statement. PostgreSQL allows 65,535 bind parameters, and SQLite 32,766.
const ROWS_MAX: usize = 500;

/// A column's name, type and nullability.
struct Column(&'static str, ColumnType, bool);

#[derive(Clone, Copy, PartialEq, Eq)]
enum ColumnType {
    /// A string of at most this many characters.
    Text(u16),
    LongText,
    Number,
    Timestamp,
}

/// The table's columns. The primary key comes first. The last column is the Raft log index of the
/// row's latest change, which keeps older changes from overwriting it.
const COLUMNS: [Column; 11] = [
    Column("app_id", ColumnType::Text(64), false),
    Column("task_id", ColumnType::Text(128), false),
    Column("stage", ColumnType::Text(16), false),
    Column("due_at", ColumnType::Timestamp, false),
    Column("created_at", ColumnType::Timestamp, false),
    Column("finished_at", ColumnType::Timestamp, true),
    Column("attempt", ColumnType::Number, false),
    Column("outcome", ColumnType::LongText, true),
    Column("error", ColumnType::LongText, true),
    Column("labels", ColumnType::LongText, false),
    Column("log_index", ColumnType::Number, false),
];
const KEY_COLUMNS: usize = 2;

/// A sink that upserts one row per task.
pub struct TableMirror {
    database: SqlConnection,
    settings: SqlTable,
}

/// A change that has yet to be written to a task's row, with the Raft log index at which it
/// happened.
enum RowChange<'a> {
    Put(&'a Task, u64),
    Remove(u64),
}

impl ColumnType {
    fn sql(self, dialect: Dialect) -> String {
        match (self, dialect) {
            (ColumnType::Text(length), _) => format!("VARCHAR({length})"),
            (ColumnType::LongText, _) => "TEXT".to_owned(),
            (ColumnType::Number, _) => "BIGINT".to_owned(),
            (ColumnType::Timestamp, Dialect::Postgres) => "TIMESTAMPTZ".to_owned(),
            (ColumnType::Timestamp, Dialect::Mysql) => "DATETIME(3)".to_owned(),
            (ColumnType::Timestamp, Dialect::Sqlite) => "TEXT".to_owned(),
        }
    }
}

/// Formats a time for the database. MySQL gets UTC without a zone.
fn format_time(at: Time, dialect: Dialect) -> String {
    let text = at.to_string();
    match dialect {
        Dialect::Mysql => text.replace('T', " ").trim_end_matches('Z').to_owned(),
        _ => text,
    }
}

impl SqlTable {
    fn column(&self, column: &Column, dialect: Dialect) -> String {
        let name = self.columns.get(column.0);
        dialect.quote_name(name.map_or(column.0, String::as_str))
    }

    fn names(&self, dialect: Dialect) -> Vec<String> {
        COLUMNS
            .iter()
            .map(|column| self.column(column, dialect))
            .collect()
    }
}

impl TableMirror {
    pub async fn open(settings: &SqlTable) -> Result<TableMirror, SqlError> {
        let known = |name: &&String| COLUMNS.iter().any(|column| column.0 == **name);
        if let Some(name) = settings.columns.keys().find(|name| !known(name)) {
            let name = name.clone();
            let expected = COLUMNS.iter().map(|column| column.0).collect();
            return Err(ConfigError::UnknownColumn { name, expected }.into());
        }
        Ok(TableMirror {
            database: SqlConnection::connect(&settings.database).await?,
            settings: settings.clone(),
        })
    }

    /// Checks that the table and its columns exist.
    pub async fn check(&mut self) -> Result<(), SqlError> {
        let dialect = self.database.dialect;
        let (table, names) = (
            dialect.quote_name(&self.settings.table),
            self.settings.names(dialect),
        );
        let names: Vec<String> = names
            .iter()
            .map(|name| dialect.cast_to_text(name))
            .collect();
        let select = format!("SELECT {} FROM {table} LIMIT 1", names.join(", "));
        let found = self.database.execute(statement(select)).await;
        found
            .map(drop)
            .map_err(|error| SqlError::TableCheck(Box::new(error)))
    }

    /// Returns the statements that create the table and its index.
    pub fn schema(settings: &SqlTable, dialect: Dialect) -> Vec<String> {
        let columns = COLUMNS.iter().map(|column| {
            let (name, kind) = (settings.column(column, dialect), column.1.sql(dialect));
            format!("{name} {kind}{}", if column.2 { "" } else { " NOT NULL" })
        });
        let (mut columns, names) = (columns.collect::<Vec<_>>(), settings.names(dialect));
        let table = dialect.quote_name(&settings.table);
        let index = dialect.quote_name(&format!("{}_due", settings.table.replace('.', "_")));
        let (key, due) = (names[..KEY_COLUMNS].join(", "), names[2..4].join(", "));
        columns.push(format!("PRIMARY KEY ({key})"));
        let mut more = None;
        match dialect {
            Dialect::Mysql => columns.push(format!("INDEX {index} ({due})")),
            _ => {
                more = Some(format!(
                    "CREATE INDEX IF NOT EXISTS {index} ON {table} ({due})"
                ))
            }
        }
        let columns = columns.join(", ");
        let text = dialect.charset_clause();
        let create = format!("CREATE TABLE IF NOT EXISTS {table} ({columns}){text}");
        [create].into_iter().chain(more).collect()
    }

    /// Builds an upsert of `rows` rows that does not overwrite newer data.
    fn upsert(&self, rows: usize) -> String {
        let (dialect, names) = (
            self.database.dialect,
            self.settings.names(self.database.dialect),
        );
        let value = |number: usize| {
            let value = dialect.placeholder(number + 1);
            match (COLUMNS[number % COLUMNS.len()].1, dialect) {
                (ColumnType::Timestamp, Dialect::Postgres) => {
                    format!("CAST({value} AS TIMESTAMPTZ)")
                }
                _ => value,
            }
        };
        let row = |row: usize| {
            let values = (0..COLUMNS.len()).map(|column| value(row * COLUMNS.len() + column));
            format!("({})", values.collect::<Vec<_>>().join(", "))
        };
        let rows: Vec<String> = (0..rows).map(row).collect();
        let (table, index) = (
            dialect.quote_name(&self.settings.table),
            &names[COLUMNS.len() - 1],
        );
        let set = names[KEY_COLUMNS..].iter().map(|name| match dialect {
            // MySQL evaluates assignments in order, so the log index column must be assigned last:
            // the other assignments compare against its old value.
            Dialect::Mysql => {
                format!("{name} = IF(VALUES({index}) >= {index}, VALUES({name}), {name})")
            }
            _ => format!("{name} = excluded.{name}"),
        });
        let set = set.collect::<Vec<_>>().join(", ");
        let on_conflict = match dialect {
            Dialect::Mysql => format!("ON DUPLICATE KEY UPDATE {set}"),
            _ => format!(
                "ON CONFLICT ({}) DO UPDATE SET {set} WHERE {table}.{index} <= excluded.{index}",
                names[..KEY_COLUMNS].join(", ")
            ),
        };
        format!(
            "INSERT INTO {table} ({}) VALUES {} {on_conflict}",
            names.join(", "),
            rows.join(", ")
        )
    }

    async fn put(&mut self, tasks: &[(&Task, u64)]) -> Result<(), SqlError> {
        let dialect = self.database.dialect;
        for tasks in tasks.chunks(ROWS_MAX) {
            let mut upsert = statement(self.upsert(tasks.len()));
            for (task, index) in tasks {
                let labels: BTreeMap<&str, &str> =
                    Spec::labels_of(&task.spec).into_iter().collect();
                let text =
                    |text: &Option<std::sync::Arc<str>>| text.as_ref().map(|t| t.to_string());
                upsert = upsert
                    .bind(task.key.app.to_string())
                    .bind(task.key.id.to_string())
                    .bind(task.stage.name())
                    .bind(format_time(task.due, dialect))
                    .bind(format_time(task.created, dialect))
                    .bind(task.finished.map(|at| format_time(at, dialect)))
                    .bind(i64::from(task.fence.attempt))
                    .bind(text(&task.outcome))
                    .bind(text(&task.error))
                    .bind(serde_json::to_string(&labels).unwrap_or_default())
                    .bind(i64::try_from(*index).unwrap_or(i64::MAX));
            }
            self.database.execute(upsert).await?;
        }
        Ok(())
    }

    async fn remove(&mut self, keys: &[(&Key, u64)]) -> Result<(), SqlError> {
        let (dialect, names) = (
            self.database.dialect,
            self.settings.names(self.database.dialect),
        );
        let index = &names[COLUMNS.len() - 1];
        for keys in keys.chunks(ROWS_MAX) {
            let row = |row: usize| {
                let [app, id, at] = [1, 2, 3].map(|n| dialect.placeholder(row * 3 + n));
                format!(
                    "({} = {app} AND {} = {id} AND {index} <= {at})",
                    names[0], names[1]
                )
            };
            let rows: Vec<String> = (0..keys.len()).map(row).collect();
            let table = dialect.quote_name(&self.settings.table);
            let mut delete = statement(format!("DELETE FROM {table} WHERE {}", rows.join(" OR ")));
            for (key, index) in keys {
                delete = delete
                    .bind(key.app.to_string())
                    .bind(key.id.to_string())
                    .bind(i64::try_from(*index).unwrap_or(i64::MAX));
            }
            self.database.execute(delete).await?;
        }
        Ok(())
    }
}

impl sink_loop::Sink for TableMirror {
    type Error = SqlError;

    const MIRRORS_TASKS: bool = true;

    async fn send(&mut self, events: &[SinkEvent]) -> Result<(), SqlError> {
        // Keep only the last event of each task: it supersedes the earlier ones, and one upsert
        // statement may not change a row twice.
        let mut last = BTreeMap::new();
        for event in events {
            match &event.news {
                News::Task(payload) => {
                    last.insert(&payload.0.key, RowChange::Put(&payload.0, event.index))
                }
                News::Retired(payload) => {
                    last.insert(&payload.0.key, RowChange::Remove(event.index))
                }
                News::Notice(_) => None,
            };
        }
        let (mut put, mut removed) = (Vec::new(), Vec::new());
        for (key, change) in last {
            match change {
                RowChange::Put(task, index) => put.push((task, index)),
                RowChange::Remove(index) => removed.push((key, index)),
            }
        }
        self.put(&put).await?;
        self.remove(&removed).await
    }

    async fn copy_page(&mut self, tasks: &[Task], index: u64) -> Result<(), SqlError> {
        let tasks: Vec<_> = tasks.iter().map(|task| (task, index)).collect();
        self.put(&tasks).await
    }

    async fn finish_copy(&mut self, index: u64) -> Result<(), SqlError> {
        let dialect = self.database.dialect;
        let table = dialect.quote_name(&self.settings.table);
        let column = &self.settings.names(dialect)[COLUMNS.len() - 1];
        let delete = format!(
            "DELETE FROM {table} WHERE {column} < {}",
            dialect.placeholder(1)
        );
        let delete = statement(delete).bind(i64::try_from(index).unwrap_or(i64::MAX));
        self.database.execute(delete).await.map(drop)
    }
}
