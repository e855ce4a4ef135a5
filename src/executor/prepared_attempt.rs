//! An attempt that has been read from the replicated state.

use std::sync::Arc;

use super::flow::{AttemptRef, FlowKey};
use crate::model::{CodecError, Spec};
use crate::state::Dispatch;

/// A due attempt with its task's decoded definition. It is large, so it is passed around boxed.
pub(super) struct PreparedAttempt {
    pub key: Arc<FlowKey>,
    pub reference: AttemptRef,
    pub dispatch: Dispatch,
    /// The definition without its labels.
    pub spec: Result<Spec, CodecError>,
}

impl PreparedAttempt {
    /// Returns the handler name, if the target is a handler.
    pub fn handler(&self) -> Option<&str> {
        self.spec.as_ref().ok()?.target.handler()
    }
}
