//! Memos: small, versioned texts in the replicated state.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A replicated memo. Its version is the log index of its last change.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Memo {
    pub version: u64,
    pub text: Arc<str>,
}

/// All memos by name.
pub(crate) type Memos = BTreeMap<Arc<str>, Memo>;
