//! An attempt that has been read from the replicated state.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::flow::{AttemptRef, FlowKey};
use crate::model::{CodecError, Spec, Target};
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

    /// Returns the hash of the URL without its query, or zero if the target has none.
    pub fn url_hash(&self) -> u64 {
        let Ok(Target::Http(http)) = self.spec.as_ref().map(|spec| &spec.target) else {
            return 0;
        };

        let end = http.url.find('?').unwrap_or(http.url.len());
        xxh3_64(&http.url.as_bytes()[..end])
    }
}
