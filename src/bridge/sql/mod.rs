//! SQL bridges: an outbox source, and a sink that mirrors tasks to a table.
//!
//! PostgreSQL, MySQL (or MariaDB) and SQLite use the same statements, except where `Dialect`
//! differs. All values are bound as text or integers and cast in the statement.

mod outbox;
mod query;
mod table_mirror;

use sqlx::any::{AnyArguments, install_default_drivers};
use sqlx::query::Query;
use sqlx::{Any, AnyConnection, AssertSqlSafe, Connection as _};
use std::time::Duration;

use super::settings::Database;

pub use outbox::OutboxSource;
pub use query::{SqlRow, all_rows, each_row};
pub use table_mirror::TableMirror;

/// Timeout for connecting and for each statement.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The SQL dialect of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    Postgres,
    Mysql,
    Sqlite,
}

impl Dialect {
    pub fn of(url: &str) -> Result<Dialect, String> {
        match url.split(':').next().unwrap_or_default() {
            "postgres" | "postgresql" => Ok(Dialect::Postgres),
            "mysql" | "mariadb" => Ok(Dialect::Mysql),
            "sqlite" => Ok(Dialect::Sqlite),
            _ => Err("the URL must start with postgres://, mysql:// or sqlite:".to_owned()),
        }
    }

    /// Quotes a table or column name, which may be qualified with dots.
    fn quote_name(self, name: &str) -> String {
        let quote = if self == Dialect::Mysql { '`' } else { '"' };
        let parts = name.split('.').map(|part| {
            let part = part.replace(quote, &format!("{quote}{quote}"));
            format!("{quote}{part}{quote}")
        });
        parts.collect::<Vec<_>>().join(".")
    }

    /// Returns the placeholder for a bind parameter, numbered from 1.
    fn placeholder(self, number: usize) -> String {
        match self {
            Dialect::Postgres => format!("${number}"),
            _ => "?".to_owned(),
        }
    }

    /// Returns the table options that make ids case-sensitive and allow any character, whatever the
    /// server's defaults are.
    fn charset_clause(self) -> &'static str {
        match self {
            Dialect::Mysql => " CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
            _ => "",
        }
    }

    fn cast_to_text(self, expression: &str) -> String {
        match self {
            Dialect::Mysql => format!("CAST({expression} AS CHAR)"),
            _ => format!("CAST({expression} AS TEXT)"),
        }
    }
}

/// A database connection and its dialect.
struct SqlConnection {
    connection: AnyConnection,
    dialect: Dialect,
}

impl Database {
    /// Returns the database URL, reading it from `url_file` if necessary.
    ///
    /// # Errors
    /// Neither or both of `url` and `url_file` are set, or the file cannot be read.
    pub fn url(&self) -> Result<String, String> {
        match (&self.url, &self.url_file) {
            (Some(url), None) => Ok(url.to_string()),
            (None, Some(path)) => match std::fs::read_to_string(path) {
                Ok(url) => Ok(url.trim().to_owned()),
                Err(error) => Err(format!("url_file: {}: {error}", path.display())),
            },
            _ => Err("database: set one of url and url_file".to_owned()),
        }
    }
}

type Statement<'a> = Query<'a, Any, AnyArguments>;

/// Wraps generated SQL. The text must not contain untrusted values.
fn statement(text: String) -> Statement<'static> {
    sqlx::query(AssertSqlSafe(text))
}

async fn with_timeout<T>(operation: impl Future<Output = sqlx::Result<T>>) -> Result<T, String> {
    match tokio::time::timeout(STATEMENT_TIMEOUT, operation).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!(
            "the database did not answer within {STATEMENT_TIMEOUT:?}"
        )),
    }
}

/// Executes generated statements in order.
///
/// # Errors
/// The database rejects a statement.
pub async fn run_all(settings: &Database, statements: &[String]) -> Result<(), String> {
    let mut database = SqlConnection::connect(settings).await?;
    for text in statements {
        database.execute(statement(text.clone())).await?;
    }
    Ok(())
}

impl SqlConnection {
    async fn connect(settings: &Database) -> Result<SqlConnection, String> {
        install_default_drivers();
        let url = settings.url()?;
        let connection = with_timeout(AnyConnection::connect(&url)).await?;
        Ok(SqlConnection {
            connection,
            dialect: Dialect::of(&url)?,
        })
    }

    /// Executes a statement and returns the number of affected rows.
    async fn execute(&mut self, statement: Statement<'_>) -> Result<u64, String> {
        let result = with_timeout(statement.execute(&mut self.connection)).await?;
        Ok(result.rows_affected())
    }
}
