//! Reads another scheduler's tables, however their names are capitalised.

use anyhow::{Result, anyhow};

use horolog::bridge::sql::{Dialect, QuerySession, SqlRow};

pub struct JobTables(QuerySession);

/// A table's rows, and its name as statements must spell it.
#[derive(Default)]
pub struct JobTable {
    pub name: String,
    pub rows: Vec<SqlRow>,
}

impl JobTables {
    pub async fn open(url: &str) -> Result<JobTables> {
        QuerySession::open(url)
            .await
            .map(JobTables)
            .map_err(anyhow::Error::msg)
    }

    pub fn dialect(&self) -> Dialect {
        self.0.dialect()
    }

    /// Reads a whole table. Names are case-sensitive in MySQL on Linux, and in PostgreSQL if they were
    /// created in quotes, so several spellings are tried.
    pub async fn read(&mut self, name: &str) -> Result<JobTable> {
        let (schema, table) = name.split_at(name.rfind('.').map_or(0, |dot| dot + 1));
        let mut spellings = vec![table.to_owned(), table.to_lowercase(), table.to_uppercase()];
        if self.dialect() == Dialect::Postgres {
            spellings.push(format!("\"{table}\""));
        }
        let mut first_error = None;
        for name in spellings.iter().map(|table| format!("{schema}{table}")) {
            match self.0.all_rows(&format!("SELECT * FROM {name}")).await {
                Ok(rows) => return Ok(JobTable { name, rows }),
                Err(error) => drop(first_error.get_or_insert(error.to_string())),
            }
        }
        Err(anyhow!(
            "cannot read {name}: {}",
            first_error.unwrap_or_default()
        ))
    }

    pub async fn query(&mut self, query: &str) -> Result<Vec<SqlRow>> {
        self.0.all_rows(query).await.map_err(anyhow::Error::msg)
    }

    /// Returns the comment on a column of a table that was read, if there is one.
    pub async fn column_comment(&mut self, table: &str, column: &str) -> Option<String> {
        let query = match self.dialect() {
            Dialect::Mysql => format!("SHOW FULL COLUMNS FROM {table} LIKE '{column}'"),
            Dialect::Postgres => format!(
                "SELECT col_description(attrelid, attnum) AS comment FROM pg_attribute WHERE attrelid = '{table}'::regclass AND attname = '{column}'"
            ),
            Dialect::Sqlite => return None,
        };
        Some(
            self.0
                .all_rows(&query)
                .await
                .ok()?
                .first()?
                .get("comment")?
                .to_owned(),
        )
    }
}
