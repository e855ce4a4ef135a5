//! SQL bridges: an outbox source, and a sink that mirrors tasks to a table.
//!
//! PostgreSQL, MySQL (or MariaDB) and SQLite use the same statements, except where `Dialect`
//! differs. All values are bound as text or integers and cast in the statement.

mod ad_hoc_query;
mod connection;
mod dialect;
mod outbox;
mod table_mirror;

pub use super::error::SqlError;
pub use ad_hoc_query::{SqlRow, all_rows, each_row};
pub use connection::run_all;
pub use dialect::Dialect;
pub use outbox::OutboxSource;
pub use table_mirror::TableMirror;
