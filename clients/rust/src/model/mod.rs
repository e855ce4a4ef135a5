//! The objects of the HTTP API.
//!
//! A type that you send has a constructor for its required fields, and a method that sets each of
//! the others. A field that is not set takes the server's default. Times and durations are rounded
//! up to whole milliseconds.

#[macro_use]
mod settings;

mod endpoint;
pub(crate) mod json;
mod notification;
mod schedule;
mod submission;
mod task;
mod values;
pub(crate) mod wire;

pub use self::endpoint::*;
pub use self::json::Json;
pub use self::notification::*;
pub use self::schedule::*;
pub use self::submission::*;
pub use self::task::*;
pub use self::values::{Secret, Update};
