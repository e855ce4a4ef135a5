//! Enqueues a task within the application's own database transaction.

use std::time::SystemTime;

use crate::model::Replace;
use crate::transport::encode;
use crate::{Error, Submission, new_id};

/// The longest id that the bridge stores unchanged.
const ID_BYTES_MAX: usize = 128;

/// The table that a `sql-outbox` bridge reads.
#[derive(Clone, Debug)]
pub struct Outbox {
    dialect: Dialect,
    table: String,
    payload_column: String,
}

/// The SQL dialect of an [`Outbox`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// PostgreSQL.
    Postgres,
    /// MySQL and MariaDB.
    MySql,
    /// SQLite.
    Sqlite,
}

/// A statement for the application to execute, with any database driver.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "the task is not enqueued unless the statement is executed"]
pub struct OutboxInsert {
    /// The `INSERT` statement, which has one placeholder.
    pub statement: String,
    /// The text to bind to it.
    pub parameter: String,
    /// The id that the task will have.
    pub id: String,
}

impl Outbox {
    /// Describes the table `outbox` with the column `payload`.
    pub fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            table: "outbox".to_owned(),
            payload_column: "payload".to_owned(),
        }
    }

    /// Sets the table's name, which may have a schema. Names are quoted as the bridge quotes them.
    #[must_use]
    pub fn table(mut self, name: impl Into<String>) -> Self {
        self.table = name.into();
        self
    }

    /// Sets the name of the column that holds the task.
    #[must_use]
    pub fn payload_column(mut self, name: impl Into<String>) -> Self {
        self.payload_column = name.into();
        self
    }

    /// Returns the statement that enqueues the task if its transaction commits. A delay counts from
    /// now, by this machine's clock.
    pub fn insert(&self, mut task: Submission) -> Result<OutboxInsert, Error> {
        if task.id.is_none() && task.replace == Some(Replace::Always) {
            return Err(Error::invalid("an upsert needs an id"));
        }
        let id = task.id.get_or_insert_with(new_id).clone();
        let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"._~:-".contains(&b);
        if !(1..=ID_BYTES_MAX).contains(&id.len()) || !id.bytes().all(is_plain) {
            return Err(Error::invalid(format!(
                "the id {id:?} must be 1 to {ID_BYTES_MAX} of the characters A-Z a-z 0-9 . _ ~ : -"
            )));
        }
        if let Some(delay) = task.delay.take() {
            if task.due_at.is_some() {
                return Err(Error::invalid("set `delay` or `due_at`, not both"));
            }
            let due_at = SystemTime::now().checked_add(delay);
            task.due_at = Some(due_at.ok_or_else(|| Error::invalid("the delay is too long"))?);
        }
        let placeholder = match self.dialect {
            // The cast lets a driver bind text, whether the column is `text`, `json` or `jsonb`.
            Dialect::Postgres => "$1::text::json",
            Dialect::MySql | Dialect::Sqlite => "?",
        };
        let table = self.quote(&self.table)?;
        let column = self.quote(&self.payload_column)?;
        Ok(OutboxInsert {
            statement: format!("INSERT INTO {table} ({column}) VALUES ({placeholder})"),
            parameter: encode(&task)?,
            id,
        })
    }

    /// Quotes each part of a dotted name.
    fn quote(&self, name: &str) -> Result<String, Error> {
        if name.split('.').any(str::is_empty) || name.contains('\0') {
            return Err(Error::invalid(format!("{name:?} is not a valid SQL name")));
        }
        let quote = if self.dialect == Dialect::MySql {
            "`"
        } else {
            "\""
        };
        let parts = name
            .replace(quote, &quote.repeat(2))
            .replace('.', &format!("{quote}.{quote}"));
        Ok(format!("{quote}{parts}{quote}"))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Target;

    fn task() -> Submission {
        Submission::new("shop", Target::for_queue("mail"))
    }

    #[test]
    fn names_are_quoted_for_each_dialect() {
        let statement = |dialect| {
            Outbox::new(dialect)
                .table("a.b\"`")
                .insert(task())
                .unwrap()
                .statement
        };
        assert_eq!(
            statement(Dialect::Postgres),
            r#"INSERT INTO "a"."b""`" ("payload") VALUES ($1::text::json)"#
        );
        assert_eq!(
            statement(Dialect::MySql),
            "INSERT INTO `a`.`b\"``` (`payload`) VALUES (?)"
        );
    }

    #[test]
    fn what_the_bridge_would_misread_is_rejected() {
        let outbox = Outbox::new(Dialect::Sqlite);
        assert!(outbox.insert(task().id("a".repeat(ID_BYTES_MAX))).is_ok());
        for invalid in [
            task().id("a".repeat(ID_BYTES_MAX + 1)),
            task().id("a b"),
            task().replace(Replace::Always),
            task().delay(Duration::MAX),
            task().delay(Duration::ZERO).due_at(SystemTime::now()),
        ] {
            assert!(outbox.insert(invalid.clone()).is_err(), "{invalid:?}");
        }
        assert!(outbox.table("a.").insert(task()).is_err());
    }
}
