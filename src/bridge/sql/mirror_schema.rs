//! The columns of the table that mirrors tasks, and the statements that create and update it.

use super::dialect::Dialect;
use crate::bridge::error::ConfigError;
use crate::bridge::settings::SqlTable;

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

impl SqlTable {
    fn column(&self, column: &Column, dialect: Dialect) -> String {
        let name = self.columns.get(column.0);
        dialect.quote_name(name.map_or(column.0, String::as_str))
    }

    pub(super) fn names(&self, dialect: Dialect) -> Vec<String> {
        COLUMNS
            .iter()
            .map(|column| self.column(column, dialect))
            .collect()
    }

    pub(super) fn check_columns(&self) -> Result<(), ConfigError> {
        let expected: Vec<&str> = COLUMNS.iter().map(|column| column.0).collect();
        match self
            .columns
            .keys()
            .find(|name| !expected.contains(&name.as_str()))
        {
            Some(name) => Err(ConfigError::UnknownColumn {
                name: name.clone(),
                expected,
            }),
            None => Ok(()),
        }
    }

    /// Returns the statements that create the table and its index.
    pub(in crate::bridge) fn schema(&self, dialect: Dialect) -> Vec<String> {
        let columns = COLUMNS.iter().map(|column| {
            let name = self.column(column, dialect);
            let kind = column.1.sql(dialect);
            format!("{name} {kind}{}", if column.2 { "" } else { " NOT NULL" })
        });
        let mut columns = columns.collect::<Vec<_>>();
        let names = self.names(dialect);
        let table = dialect.quote_name(&self.table);
        let index = dialect.quote_name(&format!("{}_due", self.table.replace('.', "_")));
        let key = names[..KEY_COLUMNS].join(", ");
        let due = names[2..4].join(", ");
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
    pub(super) fn upsert(&self, dialect: Dialect, rows: usize) -> String {
        let names = self.names(dialect);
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
        let table = dialect.quote_name(&self.table);
        let index = &names[COLUMNS.len() - 1];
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
}
