//! Revoked worker leases: those whose attempt was ended by someone other than the worker, for
//! example by a cancel.
//!
//! The worker may still be running the task, so the lease counts against concurrency limits until
//! the worker reports or the lease expires.
//!
//! A revoked lease cannot be stored in the task's record, because the task may be rerun or replaced
//! meanwhile. The state machine stores it as a separate memo instead.

use serde::{Deserialize, Serialize};
use std::ops::Bound;
use std::sync::Arc;

use super::{Memo, Memos};
use crate::model::{Fence, Seq};

pub(super) const PREFIX: &str = "revoked-lease.";

/// A lease whose attempt has ended although its worker may still be running. The JSON form is
/// stored and hashed, so the field names and their order must not change.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RevokedLease {
    pub seq: u64,
    pub fence: u64,
    pub queue: Arc<str>,
    pub app: Arc<str>,
    pub key: Option<Arc<str>>,
}

impl RevokedLease {
    pub fn id(&self) -> (Seq, Fence) {
        (Seq(self.seq), Fence::from_number(self.fence))
    }

    pub fn parse(memo: &Memo) -> Option<RevokedLease> {
        serde_json::from_str(&memo.text).ok()
    }

    pub fn to_memo(&self, version: u64) -> Memo {
        // Serialisation cannot fail, because the struct contains only numbers and strings.
        let text = serde_json::to_string(self).unwrap_or_default().into();
        Memo { version, text }
    }
}

pub(crate) fn memo_name(seq: Seq, fence: Fence) -> String {
    format!("{PREFIX}{}.{}", seq.0, fence.number())
}

/// Returns the memos that store revoked leases.
pub(crate) fn entries(memos: &Memos) -> impl Iterator<Item = &Memo> {
    memos
        .range::<str, _>((Bound::Included(PREFIX), Bound::Unbounded))
        .take_while(|(name, _)| name.starts_with(PREFIX))
        .map(|(_, memo)| memo)
}
