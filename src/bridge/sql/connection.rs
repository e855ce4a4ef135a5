//! A database connection that runs generated statements with a timeout.
//!
//! PostgreSQL may be behind a pooler such as PgBouncer, which lends a server connection for one
//! transaction at a time. Its statements are therefore unnamed, and are prepared and executed
//! within one transaction.

use sqlx::postgres::PgConnectOptions;
use sqlx::{
    AssertSqlSafe, ConnectOptions as _, Connection as _, MySqlConnection, PgConnection, Row as _,
    SqliteConnection,
};
use std::time::Duration;

use super::dialect::Dialect;
use crate::bridge::error::{ConfigError, SqlError};
use crate::bridge::settings::Database;

/// Timeout for connecting and for each statement.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection to any supported database.
pub enum SqlConnection {
    Postgres {
        connection: PgConnection,
        in_transaction: bool,
    },
    Mysql(MySqlConnection),
    Sqlite(SqliteConnection),
}

/// The value of a bind parameter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SqlParam {
    Text(Option<String>),
    Int(i64),
    Bytes(Vec<u8>),
}

impl SqlParam {
    pub fn text(text: impl ToString) -> SqlParam {
        SqlParam::Text(Some(text.to_string()))
    }
}

/// The values of a row whose columns are all text or binary.
pub type Row = Vec<Option<Vec<u8>>>;

/// Returns a row's value as text, which is empty for null.
pub fn text_at(row: &Row, column: usize) -> String {
    let bytes = row.get(column).and_then(Option::as_deref);
    String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned()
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

async fn with_timeout<T>(operation: impl Future<Output = sqlx::Result<T>>) -> Result<T, SqlError> {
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
        database.run(text).await?;
    }
    Ok(())
}

/// Evaluates `$body` with the connection of whichever driver is in use.
macro_rules! with_driver {
    ($database:expr, |$connection:ident| $body:expr) => {
        match $database {
            SqlConnection::Postgres {
                connection: $connection,
                ..
            } => $body,
            SqlConnection::Mysql($connection) => $body,
            SqlConnection::Sqlite($connection) => $body,
        }
    };
}

/// Builds a statement. Its text must not contain untrusted values.
macro_rules! statement {
    ($text:expr, $params:expr) => {
        $params.iter().fold(
            sqlx::query(AssertSqlSafe($text.to_owned())),
            |query, param| match param {
                SqlParam::Text(text) => query.bind(text.clone()),
                SqlParam::Int(number) => query.bind(*number),
                SqlParam::Bytes(bytes) => query.bind(bytes.clone()),
            },
        )
    };
}

impl SqlConnection {
    /// Connects with a session in UTC.
    pub async fn connect(settings: &Database) -> Result<SqlConnection, SqlError> {
        SqlConnection::open(&settings.resolve_url()?).await
    }

    pub(super) async fn open(url: &str) -> Result<SqlConnection, SqlError> {
        Ok(match Dialect::of(url)? {
            Dialect::Postgres => {
                // PgBouncer refuses this parameter, and PostgreSQL has not needed it since version 12.
                let options = url.parse::<PgConnectOptions>()?.extra_float_digits(None);
                SqlConnection::Postgres {
                    connection: with_timeout(options.connect()).await?,
                    in_transaction: false,
                }
            }
            Dialect::Mysql => {
                SqlConnection::Mysql(with_timeout(MySqlConnection::connect(url)).await?)
            }
            Dialect::Sqlite => {
                SqlConnection::Sqlite(with_timeout(SqliteConnection::connect(url)).await?)
            }
        })
    }

    pub fn dialect(&self) -> Dialect {
        match self {
            SqlConnection::Postgres { .. } => Dialect::Postgres,
            SqlConnection::Mysql(_) => Dialect::Mysql,
            SqlConnection::Sqlite(_) => Dialect::Sqlite,
        }
    }

    /// Executes a statement without preparing it.
    pub async fn run(&mut self, text: &str) -> Result<(), SqlError> {
        with_driver!(self, |connection| {
            let executed =
                sqlx::Executor::execute(connection, sqlx::raw_sql(AssertSqlSafe(text.to_owned())));
            with_timeout(executed).await.map(drop)
        })
    }

    /// Begins a transaction that writes. Dropping the connection rolls it back.
    pub async fn begin(&mut self) -> Result<(), SqlError> {
        match self.dialect() {
            Dialect::Sqlite => self.transition("BEGIN IMMEDIATE", true).await,
            _ => self.transition("BEGIN", true).await,
        }
    }

    pub async fn commit(&mut self) -> Result<(), SqlError> {
        self.transition("COMMIT", false).await
    }

    pub async fn rollback(&mut self) -> Result<(), SqlError> {
        self.transition("ROLLBACK", false).await
    }

    async fn transition(&mut self, statement: &str, begins: bool) -> Result<(), SqlError> {
        if let SqlConnection::Postgres { in_transaction, .. } = self {
            *in_transaction = begins;
        }
        self.run(statement).await
    }

    /// Begins a transaction for one statement if that needs one, and returns whether it did.
    async fn begin_statement(&mut self) -> Result<bool, SqlError> {
        let begins = matches!(
            self,
            SqlConnection::Postgres {
                in_transaction: false,
                ..
            }
        );
        if begins {
            self.begin().await?;
        }
        Ok(begins)
    }

    async fn end_statement<T>(
        &mut self,
        has_transaction: bool,
        result: Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        match &result {
            Ok(_) if has_transaction => self.commit().await?,
            // After any other error, the connection is dropped.
            Err(error) if has_transaction && error.is_about_data() => self.rollback().await?,
            _ => {}
        }
        result
    }

    /// Executes a statement and returns the number of affected rows.
    pub async fn execute(&mut self, text: &str, params: &[SqlParam]) -> Result<u64, SqlError> {
        let is_cached = self.dialect() != Dialect::Postgres;
        let has_transaction = self.begin_statement().await?;
        let result = with_driver!(&mut *self, |connection| {
            let statement = statement!(text, params).persistent(is_cached);
            let result = with_timeout(statement.execute(connection)).await;
            result.map(|result| result.rows_affected())
        });
        self.end_statement(has_transaction, result).await
    }

    pub async fn query(&mut self, text: &str, params: &[SqlParam]) -> Result<Vec<Row>, SqlError> {
        let is_cached = self.dialect() != Dialect::Postgres;
        let has_transaction = self.begin_statement().await?;
        let result = with_driver!(&mut *self, |connection| {
            let statement = statement!(text, params).persistent(is_cached);
            let rows = with_timeout(statement.fetch_all(connection)).await;
            rows.and_then(|rows| {
                let rows = rows.iter().map(|row| {
                    (0..row.len())
                        .map(|column| row.try_get_unchecked(column))
                        .collect()
                });
                Ok(rows.collect::<sqlx::Result<Vec<Row>>>()?)
            })
        });
        self.end_statement(has_transaction, result).await
    }

    /// Returns a column's type, and for MySQL its maximum length. `None` if the column does not
    /// exist, and always for SQLite, where each value has a type of its own.
    pub async fn column_type(
        &mut self,
        table: &str,
        column: &str,
    ) -> Result<Option<(String, Option<usize>)>, SqlError> {
        let dialect = self.dialect();
        let rows = match dialect {
            Dialect::Postgres => {
                let query = "SELECT format_type(atttypid, -1) FROM pg_attribute WHERE attrelid = to_regclass($1) AND attname = $2";
                self.query(
                    query,
                    &[
                        SqlParam::text(dialect.quote_name(table)),
                        SqlParam::text(column),
                    ],
                )
                .await?
            }
            Dialect::Mysql => {
                let query = "SELECT CAST(data_type AS CHAR), CAST(character_maximum_length AS CHAR) FROM information_schema.columns \
                     WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND column_name = ?";
                let (schema, table) = table
                    .split_once('.')
                    .map_or((None, table), |(schema, table)| {
                        (Some(schema.to_owned()), table)
                    });
                self.query(
                    query,
                    &[
                        SqlParam::Text(schema),
                        SqlParam::text(table),
                        SqlParam::text(column),
                    ],
                )
                .await?
            }
            Dialect::Sqlite => Vec::new(),
        };
        Ok(rows
            .first()
            .map(|row| (text_at(row, 0), text_at(row, 1).parse().ok())))
    }
}

impl SqlError {
    /// Returns whether the database rejected a value, so that other rows may succeed.
    pub(super) fn is_about_data(&self) -> bool {
        let SqlError::Database(sqlx::Error::Database(error)) = self else {
            return false;
        };
        // SQLSTATE class 22 is "data exception". MySQL reports an unsupported character as a general error.
        error
            .code()
            .is_some_and(|code| code.len() == 5 && code.starts_with("22"))
            || error.is_check_violation()
            || error.message().starts_with("Incorrect string value")
    }
}
