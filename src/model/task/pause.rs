//! The pause state of an application.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::sync::Arc;

use crate::model::primitives::ids::By;
use crate::model::primitives::time::Time;

/// A pause of an application. No deliveries of its tasks start while it is paused.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Paused {
    /// The time at which the pause began.
    pub at: Time,
    /// The log index of the pause event.
    pub index: u64,
    pub reason: Option<Arc<str>>,
    pub by: By,
}
