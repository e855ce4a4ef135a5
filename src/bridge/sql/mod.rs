//! SQL bridges: an outbox source, and a sink that mirrors tasks to a table.
//!
//! PostgreSQL, MySQL (or MariaDB) and SQLite use the same statements, except where `Dialect`
//! differs.  Values are read as text or bytes, and bound as text, bytes or integers.

mod ad_hoc_query;
mod connection;
mod dialect;
mod outbox;
mod outbox_dead_letters;
mod outbox_table;
mod table_mirror;
mod table_mirror_schema;

pub use super::error::SqlError;
pub use ad_hoc_query::{QuerySession, SqlRow};
pub use connection::run_all;
pub use dialect::Dialect;
pub use outbox::OutboxSource;
pub use table_mirror::TableMirror;
