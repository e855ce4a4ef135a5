//! Runs an arbitrary SQL query and returns every value as text.

use futures::TryStreamExt as _;
use sqlx::{
    AssertSqlSafe, Column as _, ColumnIndex, Connection as _, Database, Decode, Executor,
    MySqlConnection, PgConnection, Row as _, SqliteConnection,
};
use std::collections::BTreeMap;

use super::dialect::Dialect;

/// A row's values by lower-case column name. Null values are omitted.
pub type SqlRow = BTreeMap<String, String>;

/// Streams the rows of a query to `each`.
///
/// # Errors
/// The query fails, or `each` does.
pub async fn each_row(
    url: &str,
    query: &str,
    each: &mut dyn FnMut(SqlRow) -> Result<(), String>,
) -> Result<(), String> {
    let text = |error: sqlx::Error| error.to_string();
    match Dialect::of(url)? {
        Dialect::Postgres => {
            let mut database = PgConnection::connect(url).await.map_err(text)?;
            read(&mut database, query, each).await
        }
        Dialect::Mysql => {
            let mut database = MySqlConnection::connect(url).await.map_err(text)?;
            read(&mut database, query, each).await
        }
        Dialect::Sqlite => {
            let mut database = SqliteConnection::connect(url).await.map_err(text)?;
            read(&mut database, query, each).await
        }
    }
}

/// Collects all rows of a query.
///
/// # Errors
/// The query fails.
pub async fn all_rows(url: &str, query: &str) -> Result<Vec<SqlRow>, String> {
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
    each: &mut dyn FnMut(SqlRow) -> Result<(), String>,
) -> Result<(), String>
where
    usize: ColumnIndex<D::Row>,
    for<'r> Option<String>: Decode<'r, D>,
{
    // Without parameters the servers send every type as text.
    let query = sqlx::raw_sql(AssertSqlSafe(query.to_owned()));
    let mut rows = database.fetch(query);
    while let Some(row) = rows.try_next().await.map_err(|error| error.to_string())? {
        let value = |(at, column): (usize, &D::Column)| {
            let value = row.try_get_unchecked::<Option<String>, _>(at).ok()??;
            Some((column.name().to_lowercase(), value))
        };
        each(row.columns().iter().enumerate().filter_map(value).collect())?;
    }
    Ok(())
}
