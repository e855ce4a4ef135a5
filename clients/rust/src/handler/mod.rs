//! Runs the application's handlers. Nothing here does I/O, so tests can run them without a server.

mod failure;
mod job;
mod panic;
mod result;
mod router;

pub use self::failure::{Failure, FailureKind};
pub(crate) use self::job::{Invocation, LeasedTask};
pub use self::job::{Job, StopReason};
pub(crate) use self::panic::catch_panic;
pub(crate) use self::result::stored_result;
pub use self::router::Next;
pub(crate) use self::router::{Handler, Router, erase};
use crate::Json;

/// How a handler has ended, as middleware sees it: with the task's result, if any, or a failure.
pub type Outcome = Result<Option<Json>, Failure>;
