//! Runs an arbitrary SQL query and returns every value as text.

use futures::TryStreamExt as _;
use sqlx::{
    AssertSqlSafe, Column as _, ColumnIndex, Connection as _, Database, Decode, Executor,
    MySqlConnection, PgConnection, Row as _, SqliteConnection,
};
use std::collections::BTreeMap;
use std::io;

use super::dialect::Dialect;
use crate::bridge::error::SqlError;

/// A row's values by lower-case column name. Null values are omitted.
pub type SqlRow = BTreeMap<String, String>;

/// Streams the rows of a query to `each`.
///
/// # Errors
/// The query fails, or `each` does.
pub async fn each_row(
    url: &str,
    query: &str,
    each: &mut dyn FnMut(SqlRow) -> io::Result<()>,
) -> Result<(), SqlError> {
    match Dialect::of(url)? {
        Dialect::Postgres => {
            let mut database = PgConnection::connect(url).await?;
            read(&mut database, query, each).await
        }
        Dialect::Mysql => {
            let mut database = MySqlConnection::connect(url).await?;
            read(&mut database, query, each).await
        }
        Dialect::Sqlite => {
            let mut database = SqliteConnection::connect(url).await?;
            read(&mut database, query, each).await
        }
    }
}

/// Collects all rows of a query.
///
/// # Errors
/// The query fails.
pub async fn all_rows(url: &str, query: &str) -> Result<Vec<SqlRow>, SqlError> {
    let mut rows = Vec::new();
    let mut collect = |row| {
        rows.push(row);
        Ok(())
    };
    each_row(url, query, &mut collect).await?;
    Ok(rows)
}

async fn read<'c, D: Database>(
    database: impl Executor<'c, Database = D>,
    query: &str,
    each: &mut dyn FnMut(SqlRow) -> io::Result<()>,
) -> Result<(), SqlError>
where
    usize: ColumnIndex<D::Row>,
    for<'r> Option<String>: Decode<'r, D>,
{
    // Use a raw query without bind parameters, so that the database returns every value as text.
    let query = sqlx::raw_sql(AssertSqlSafe(query.to_owned()));
    let mut rows = database.fetch(query);
    while let Some(row) = rows.try_next().await? {
        let value = |(at, column): (usize, &D::Column)| {
            let value = row.try_get_unchecked::<Option<String>, _>(at).ok()??;
            Some((column.name().to_lowercase(), value))
        };
        let values = row.columns().iter().enumerate().filter_map(value);
        each(values.collect()).map_err(SqlError::Output)?;
    }
    Ok(())
}
