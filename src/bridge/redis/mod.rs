//! Redis bridges, for one server, a cluster, or the master that Sentinels name:
//!
//! * sources that read tasks from a list or a stream;
//! * sinks that mirror each task's stage to a key, or append events to a stream;
//! * a target that pushes due tasks to a list.

mod connection;
mod list;
mod sentinel;
mod sinks;
mod stream;
mod stream_source;

pub use list::{ListSource, ListTarget};
pub use sinks::{StageMirror, StreamSink};
pub use stream_source::StreamSource;
