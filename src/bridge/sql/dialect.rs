//! The differences between PostgreSQL, MySQL and SQLite that generated statements depend on.

use crate::bridge::error::ConfigError;

/// The SQL dialect of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    Postgres,
    Mysql,
    Sqlite,
}

impl Dialect {
    pub fn of(url: &str) -> Result<Dialect, ConfigError> {
        match url.split(':').next().unwrap_or_default() {
            "postgres" | "postgresql" => Ok(Dialect::Postgres),
            "mysql" | "mariadb" => Ok(Dialect::Mysql),
            "sqlite" => Ok(Dialect::Sqlite),
            _ => Err(ConfigError::UnknownUrlScheme),
        }
    }

    /// Quotes a table or column name, which may be qualified with dots.
    pub(super) fn quote_name(self, name: &str) -> String {
        let quote = if self == Dialect::Mysql { '`' } else { '"' };
        let parts = name.split('.').map(|part| {
            let part = part.replace(quote, &format!("{quote}{quote}"));
            format!("{quote}{part}{quote}")
        });
        parts.collect::<Vec<_>>().join(".")
    }

    /// Returns the placeholder for a bind parameter, numbered from 1.
    pub(super) fn placeholder(self, number: usize) -> String {
        match self {
            Dialect::Postgres => format!("${number}"),
            _ => "?".to_owned(),
        }
    }

    /// Returns `count` placeholders from number `first` on, separated by commas.
    pub(super) fn placeholders(self, first: usize, count: usize) -> String {
        let all: Vec<String> = (first..first + count)
            .map(|number| self.placeholder(number))
            .collect();
        all.join(", ")
    }

    /// Returns the type for text of any length. MySQL's `TEXT` holds only 64 KiB.
    pub(super) fn long_text(self) -> &'static str {
        match self {
            Dialect::Mysql => "LONGTEXT",
            _ => "TEXT",
        }
    }

    /// Returns the table options that make ids case-sensitive and allow any character, whatever the
    /// server's defaults are.
    pub(super) fn charset_clause(self) -> &'static str {
        match self {
            Dialect::Mysql => " CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
            _ => "",
        }
    }

    pub(super) fn cast_to_text(self, expression: &str) -> String {
        match self {
            Dialect::Mysql => format!("CAST({expression} AS CHAR)"),
            _ => format!("CAST({expression} AS TEXT)"),
        }
    }
}
