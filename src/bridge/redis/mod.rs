//! Redis bridges, for one server, a cluster, or the master that Sentinels name:
//!
//! * sources that read tasks from a list or a stream;
//! * sinks that mirror each task's stage to a key, or append events to a stream;
//! * a target that pushes due tasks to a list.

mod connection;
mod list_source_and_target;
mod sentinel;
mod sinks;
mod stream_commands;
mod stream_source;

pub use list_source_and_target::{ListSource, ListTarget};
pub use sinks::{StageMirror, StreamSink};
pub use stream_source::StreamSource;
