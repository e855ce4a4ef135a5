//! Reads and deletes the rows of an outbox table, whatever the types of its columns.

use std::collections::{BTreeMap, BTreeSet};

use super::connection::{Row, SqlConnection, SqlParam, text_at};
use super::dialect::Dialect;
use crate::bridge::error::SqlError;
use crate::bridge::settings::SqlOutbox;

const NULL: SqlParam = SqlParam::Text(None);

/// What identifies a row. The id alone does not, because it may be reused or not be unique.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OutboxRow {
    pub id: SqlParam,
    pub payload: Option<Vec<u8>>,
}

/// A row, and the value of its key column.
pub type KeyedRow = (OutboxRow, Option<Vec<u8>>);

impl OutboxRow {
    pub fn id_text(&self) -> String {
        match &self.id {
            SqlParam::Text(text) => text.clone().unwrap_or_else(|| "null".to_owned()),
            SqlParam::Int(number) => number.to_string(),
            SqlParam::Bytes(bytes) => bytes.iter().map(|byte| format!("{byte:02x}")).collect(),
        }
    }
}

/// The parts of the statements for one table.
pub struct OutboxTable {
    dialect: Dialect,
    name: String,
    pub quoted: String,
    /// The id column, qualified so that `ORDER BY` cannot refer to its converted form.
    id: String,
    /// The id's type, to which PostgreSQL needs a cast.
    id_cast: Option<String>,
    /// An expression for the payload's bytes.
    payload: String,
    /// The id, its kind (`integer`, `blob` or `text`), the payload and the key.
    select: String,
    /// Like `select`, with null for the payload and the key.
    select_ids: String,
}

/// Returns an expression for a column's bytes: as they are if it is binary, else its text in UTF-8.
fn bytes_of(dialect: Dialect, column: &str, type_name: &str) -> String {
    match dialect {
        Dialect::Postgres if type_name == "bytea" => column.to_owned(),
        Dialect::Postgres => format!("convert_to(CAST({column} AS TEXT), 'UTF8')"),
        Dialect::Mysql if is_binary(type_name) => format!("CAST({column} AS BINARY)"),
        Dialect::Mysql => format!("CAST(CAST({column} AS CHAR) AS BINARY)"),
        Dialect::Sqlite => format!("CAST({column} AS BLOB)"),
    }
}

fn is_binary(type_name: &str) -> bool {
    type_name.ends_with("binary") || type_name.ends_with("blob") || type_name == "bytea"
}

impl OutboxTable {
    pub async fn describe(
        database: &mut SqlConnection,
        settings: &SqlOutbox,
    ) -> Result<OutboxTable, SqlError> {
        let dialect = database.dialect();
        let quoted = database.dialect().quote_name(&settings.table);
        let mut column = async |name: &str| -> Result<(String, String, String), SqlError> {
            let type_name = database
                .column_type(&settings.table, name)
                .await?
                .unwrap_or_default()
                .0;
            let column = format!("{quoted}.{}", dialect.quote_name(name));
            Ok((bytes_of(dialect, &column, &type_name), column, type_name))
        };
        let (id_bytes, id, id_type) = column(&settings.id).await?;
        let (payload, ..) = column(&settings.payload).await?;
        let key = match &settings.key {
            Some(key) => column(key).await?.0,
            None => "NULL".to_owned(),
        };
        let kind = match dialect {
            Dialect::Sqlite => format!("typeof({id})"),
            _ if is_binary(&id_type) => "'blob'".to_owned(),
            // MySQL would compare a large integer with text as floating-point numbers.
            Dialect::Mysql if id_type.ends_with("int") => "'integer'".to_owned(),
            _ => "'text'".to_owned(),
        };
        Ok(OutboxTable {
            select: format!("SELECT {id_bytes}, {kind}, {payload}, {key} FROM {quoted}"),
            select_ids: format!("SELECT {id_bytes}, {kind}, NULL, NULL FROM {quoted}"),
            id_cast: (dialect == Dialect::Postgres && !id_type.is_empty()).then_some(id_type),
            name: settings.table.clone(),
            dialect,
            quoted,
            id,
            payload,
        })
    }

    /// Returns the first rows in the order of their ids.
    pub async fn read(
        &self,
        database: &mut SqlConnection,
        limit: usize,
    ) -> Result<Vec<KeyedRow>, SqlError> {
        self.first(database, &self.select, limit).await
    }

    /// Returns the ids of the first rows, in order.
    pub async fn read_ids(
        &self,
        database: &mut SqlConnection,
        limit: usize,
    ) -> Result<Vec<SqlParam>, SqlError> {
        let rows = self.first(database, &self.select_ids, limit).await?;
        Ok(rows.into_iter().map(|(row, _)| row.id).collect())
    }

    async fn first(
        &self,
        database: &mut SqlConnection,
        select: &str,
        limit: usize,
    ) -> Result<Vec<KeyedRow>, SqlError> {
        let placeholder = self.dialect.placeholder(1);
        let query = format!("{select} ORDER BY {} LIMIT {placeholder}", self.id);
        let rows = database
            .query(&query, &[SqlParam::Int(limit as i64)])
            .await?;
        Ok(rows.into_iter().map(parse_row).collect())
    }

    /// Returns the rows that have one of `ids`, in order.
    pub async fn read_by_ids(
        &self,
        database: &mut SqlConnection,
        ids: BTreeSet<&SqlParam>,
    ) -> Result<Vec<KeyedRow>, SqlError> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let (condition, params) = self.any_of(ids.into_iter());
        let query = format!("{} WHERE {condition} ORDER BY {}", self.select, self.id);
        let rows = database.query(&query, &params).await?;
        Ok(rows.into_iter().map(parse_row).collect())
    }

    fn id_placeholder(&self, number: usize) -> String {
        let placeholder = self.dialect.placeholder(number);
        match &self.id_cast {
            Some(type_name) => format!("CAST({placeholder} AS {type_name})"),
            None => placeholder,
        }
    }

    /// Returns a condition that matches any of `ids`, and its parameters.
    fn any_of<'a>(&self, ids: impl Iterator<Item = &'a SqlParam>) -> (String, Vec<SqlParam>) {
        let (null, params): (Vec<SqlParam>, Vec<SqlParam>) =
            ids.cloned().partition(|id| *id == NULL);
        let list: Vec<String> = (1..=params.len())
            .map(|number| self.id_placeholder(number))
            .collect();
        let listed = (!list.is_empty()).then(|| format!("{} IN ({})", self.id, list.join(", ")));
        let null = (!null.is_empty()).then(|| format!("{} IS NULL", self.id));
        let conditions: Vec<String> = listed.into_iter().chain(null).collect();
        (format!("({})", conditions.join(" OR ")), params)
    }

    /// Deletes exactly those of `rows` that still exist, and returns them. Must run in a
    /// transaction, whose lock keeps the table from being emptied and refilled meanwhile.
    pub async fn delete<'a>(
        &self,
        database: &mut SqlConnection,
        rows: &'a [OutboxRow],
    ) -> Result<BTreeSet<&'a OutboxRow>, SqlError> {
        let read: BTreeSet<&OutboxRow> = rows.iter().collect();
        let ids: BTreeSet<&SqlParam> = rows.iter().map(|row| &row.id).collect();
        let current = self.read_by_ids(database, ids).await?;
        let mut present = BTreeSet::new();
        let mut rows_by_id = BTreeMap::new();
        for (row, _) in current {
            present.extend(read.get(&row).copied());
            *rows_by_id.entry(row.id).or_insert(0) += 1;
        }
        let (unique, ambiguous): (Vec<&OutboxRow>, Vec<_>) = present
            .iter()
            .partition(|row| row.id != NULL && rows_by_id[&row.id] == 1);
        let mut deleted = 0;
        if !unique.is_empty() {
            let (condition, params) = self.any_of(unique.iter().map(|row| &row.id));
            deleted += database
                .execute(
                    &format!("DELETE FROM {} WHERE {condition}", self.quoted),
                    &params,
                )
                .await?;
        }
        for row in ambiguous {
            let (condition, mut params) = self.any_of([&row.id].into_iter());
            params.extend(row.payload.clone().map(SqlParam::Bytes));
            let comparison = match row.payload {
                Some(_) => format!("= {}", self.dialect.placeholder(params.len())),
                None => "IS NULL".to_owned(),
            };
            let delete = format!(
                "DELETE FROM {} WHERE {condition} AND {} {comparison}",
                self.quoted, self.payload
            );
            deleted += database.execute(&delete, &params).await?;
        }
        match present.len().saturating_sub(deleted as usize) {
            0 => Ok(present),
            count => Err(self.not_deleted(count)),
        }
    }

    pub fn not_deleted(&self, count: usize) -> SqlError {
        SqlError::NotDeleted {
            table: self.name.clone(),
            count,
        }
    }
}

fn parse_row(mut row: Row) -> KeyedRow {
    let text = text_at(&row, 0);
    let kind = text_at(&row, 1);
    let id = match (row[0].take(), kind.as_str(), text.parse()) {
        (None, ..) => NULL,
        (Some(bytes), "blob", _) => SqlParam::Bytes(bytes),
        (_, "integer", Ok(number)) => SqlParam::Int(number),
        _ => SqlParam::text(text),
    };
    (
        OutboxRow {
            id,
            payload: row[2].take(),
        },
        row[3].take(),
    )
}
