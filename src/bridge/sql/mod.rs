//! SQL bridges: an outbox source, and a sink that mirrors tasks to a table.
//!
//! PostgreSQL, MySQL (or MariaDB) and SQLite use the same statements, except where `Dialect`
//! differs.  Values are read as text or bytes, and bound as text, bytes or integers.

mod connection;
mod dead_letters;
mod dialect;
mod mirror_schema;
mod outbox;
mod outbox_table;
mod query;
mod table_mirror;

pub use super::error::SqlError;
pub use connection::run_all;
pub use dialect::Dialect;
pub use outbox::OutboxSource;
pub use query::{QuerySession, SqlRow};
pub use table_mirror::TableMirror;
