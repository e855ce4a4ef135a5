//! Redis bridges, for one server, a cluster, or the master that Sentinels name:
//!
//! * sources that read tasks from a list or a stream;
//! * sinks that mirror each task's stage to a key, or append events to a stream;
//! * a target that pushes due tasks to a list.

mod connection;
mod list_source;
mod list_target;
mod sentinel;
mod stage_mirror;
mod stream;
mod stream_sink;
mod stream_source;

pub use list_source::ListSource;
pub use list_target::ListTarget;
pub use stage_mirror::StageMirror;
pub use stream_sink::StreamSink;
pub use stream_source::StreamSource;
