//! Tests code that enqueues or handles tasks, without a server.

mod attempt;
mod fake;

pub use self::attempt::{Attempt, Finished};
pub use self::fake::{Enqueued, Fake};
use crate::{Json, Target};

/// What a worker's handler gets as the payload.
fn payload_of(target: &Target) -> Json {
    let payload = target.params.as_ref().or(target.payload.as_ref());
    payload.cloned().unwrap_or_default()
}
