//! A database connection that runs generated statements with a timeout.

use sqlx::any::{AnyArguments, install_default_drivers};
use sqlx::query::Query;
use sqlx::{Any, AnyConnection, AssertSqlSafe, Connection as _};
use std::time::Duration;

use super::dialect::Dialect;
use crate::bridge::error::{ConfigError, SqlError};
use crate::bridge::settings::Database;

/// Timeout for connecting and for each statement.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// A database connection and its dialect.
pub struct SqlConnection {
    pub connection: AnyConnection,
    pub dialect: Dialect,
}

impl Database {
    /// Returns the database URL, reading it from `url_file` if necessary.
    ///
    /// # Errors
    /// Neither or both of `url` and `url_file` are set, or the file cannot be read.
    pub fn url(&self) -> Result<String, String> {
        self.resolve_url().map_err(|error| error.to_string())
    }

    pub(in crate::bridge) fn dialect(&self) -> Result<Dialect, ConfigError> {
        Dialect::of(&self.resolve_url()?)
    }

    fn resolve_url(&self) -> Result<String, ConfigError> {
        match (&self.url, &self.url_file) {
            (Some(url), None) => Ok(url.to_string()),
            (None, Some(path)) => match std::fs::read_to_string(path) {
                Ok(url) => Ok(url.trim().to_owned()),
                Err(source) => Err(ConfigError::ReadFile {
                    setting: "url".to_owned(),
                    path: path.clone(),
                    source,
                }),
            },
            _ => Err(ConfigError::MissingOrAmbiguousUrl),
        }
    }
}

type Statement<'a> = Query<'a, Any, AnyArguments>;

/// Wraps generated SQL. The text must not contain untrusted values.
pub fn statement(text: String) -> Statement<'static> {
    sqlx::query(AssertSqlSafe(text))
}

pub async fn with_timeout<T>(
    operation: impl Future<Output = sqlx::Result<T>>,
) -> Result<T, SqlError> {
    match tokio::time::timeout(STATEMENT_TIMEOUT, operation).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(SqlError::Timeout(STATEMENT_TIMEOUT)),
    }
}

/// Executes generated statements in order.
///
/// # Errors
/// The database rejects a statement.
pub async fn run_all(settings: &Database, statements: &[String]) -> Result<(), SqlError> {
    let mut database = SqlConnection::connect(settings).await?;
    for text in statements {
        database.execute(statement(text.clone())).await?;
    }
    Ok(())
}

impl SqlConnection {
    pub async fn connect(settings: &Database) -> Result<SqlConnection, SqlError> {
        install_default_drivers();
        let url = settings.resolve_url()?;
        let connection = with_timeout(AnyConnection::connect(&url)).await?;
        Ok(SqlConnection {
            connection,
            dialect: Dialect::of(&url)?,
        })
    }

    /// Executes a statement and returns the number of affected rows.
    pub async fn execute(&mut self, statement: Statement<'_>) -> Result<u64, SqlError> {
        let result = with_timeout(statement.execute(&mut self.connection)).await?;
        Ok(result.rows_affected())
    }
}
