//! Runs the user's own SQL queries, and returns every value as the database prints it.

use futures::TryStreamExt as _;
use sqlx::mysql::MySqlConnectOptions;
use sqlx::{
    AssertSqlSafe, Column as _, ColumnIndex, ConnectOptions as _, Database, Decode, Executor,
    Row as _, TypeInfo as _,
};
use std::collections::BTreeMap;
use std::io;

use super::connection::SqlConnection;
use super::dialect::Dialect;
use crate::bridge::error::SqlError;

/// A row's values by lower-case column name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SqlRow(pub BTreeMap<String, Option<Vec<u8>>>);

impl SqlRow {
    /// Returns `None` if the column is missing or null.
    pub fn bytes(&self, column: &str) -> Option<&[u8]> {
        self.0.get(column)?.as_deref()
    }

    /// Returns `None` if the column is missing, null, empty or not UTF-8.
    pub fn get(&self, column: &str) -> Option<&str> {
        std::str::from_utf8(self.bytes(column)?)
            .ok()
            .filter(|text| !text.is_empty())
    }

    pub fn text(&self, column: &str) -> &str {
        self.get(column).unwrap_or_default()
    }

    pub fn number(&self, column: &str) -> Option<i64> {
        self.get(column)?.trim().parse().ok()
    }

    /// Parses a boolean, whose representation differs between databases.
    pub fn is_true(&self, column: &str) -> bool {
        matches!(self.text(column), "t" | "true" | "1" | "Y" | "y" | "\u{1}")
    }
}

/// A connection for the user's own queries. They have no timeout.
pub struct QuerySession(SqlConnection);

impl QuerySession {
    /// Connects. A MySQL session has the server's time zone, as in the user's own client, unless the
    /// URL sets one.
    ///
    /// # Errors
    /// The URL is invalid, or the database is unreachable.
    pub async fn open(url: &str) -> Result<QuerySession, SqlError> {
        if Dialect::of(url)? != Dialect::Mysql
            || url.contains("timezone=")
            || url.contains("time-zone=")
        {
            return Ok(QuerySession(SqlConnection::open(url).await?));
        }
        let options = url.parse::<MySqlConnectOptions>()?.timezone(None);
        Ok(QuerySession(SqlConnection::Mysql(options.connect().await?)))
    }

    pub fn dialect(&self) -> Dialect {
        self.0.dialect()
    }

    /// Streams the rows of a query to `each`.
    ///
    /// # Errors
    /// The query fails, or `each` does.
    pub async fn each_row(
        &mut self,
        query: &str,
        each: &mut dyn FnMut(SqlRow) -> io::Result<()>,
    ) -> Result<(), SqlError> {
        match &mut self.0 {
            SqlConnection::Postgres { connection, .. } => read(connection, query, each).await,
            SqlConnection::Mysql(database) => read(database, query, each).await,
            SqlConnection::Sqlite(database) => read(database, query, each).await,
        }
    }

    /// Collects all rows of a query.
    ///
    /// # Errors
    /// The query fails.
    pub async fn all_rows(&mut self, query: &str) -> Result<Vec<SqlRow>, SqlError> {
        let mut rows = Vec::new();
        let mut collect = |row| {
            rows.push(row);
            Ok(())
        };
        self.each_row(query, &mut collect).await?;
        Ok(rows)
    }
}

async fn read<'c, D: Database>(
    database: impl Executor<'c, Database = D>,
    query: &str,
    each: &mut dyn FnMut(SqlRow) -> io::Result<()>,
) -> Result<(), SqlError>
where
    usize: ColumnIndex<D::Row>,
    for<'r> Option<String>: Decode<'r, D>,
    for<'r> Option<Vec<u8>>: Decode<'r, D>,
{
    // Without bind parameters, the database returns every value as text.
    let query = sqlx::raw_sql(AssertSqlSafe(query.to_owned()));
    let mut rows = database.fetch(query);
    while let Some(row) = rows.try_next().await? {
        let value = |(at, column): (usize, &D::Column)| {
            // Decoded as text, PostgreSQL's binary type would be hex digits.
            let text = (column.type_info().name() != "BYTEA")
                .then(|| row.try_get_unchecked::<Option<String>, _>(at).ok());
            let value = match text.flatten() {
                Some(text) => text.map(String::into_bytes),
                None => row.try_get_unchecked(at)?,
            };
            Ok((column.name().to_lowercase(), value))
        };
        let values: sqlx::Result<_> = row.columns().iter().enumerate().map(value).collect();
        each(SqlRow(values?)).map_err(SqlError::Output)?;
    }
    Ok(())
}
