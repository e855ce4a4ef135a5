//! Redis bridges, for one server or a cluster: list and stream sources, a stage mirror, an event
//! stream sink and a list target.

mod connection;
mod list;
mod sinks;
mod stream;

pub use connection::ping;
pub use list::{ListSource, ListTarget};
pub use sinks::{StageMirror, StreamSink};
pub use stream::StreamSource;
