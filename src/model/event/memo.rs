//! The event that writes a memo, and the names of the memos that the model knows.

use bincode::{Decode, Encode};
use serde::ser::SerializeStruct as _;
use serde::{Serialize, Serializer};
use std::sync::Arc;

use crate::model::spec::redaction::{MASK, mask_credentials, mask_signing_secrets};

/// Writes or deletes a memo by compare-and-swap.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct KeepMemoV1 {
    pub name: Arc<str>,
    /// The version that the writer read, or 0 if the memo did not exist.
    pub if_version: u64,
    /// The new text, or `None` to delete the memo.
    pub text: Option<Arc<str>>,
}

impl Serialize for KeepMemoV1 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let redact = |text: &Arc<str>| match &*self.name {
            name if name.starts_with(ENDPOINT_MEMO_PREFIX) => mask_credentials(text),
            name if name.starts_with(MEMOS_HIDDEN) => MASK.to_owned(),
            _ => mask_signing_secrets(text),
        };
        let mut fields = serializer.serialize_struct("KeepMemoV1", 3)?;
        fields.serialize_field("name", &self.name)?;
        fields.serialize_field("if_version", &self.if_version)?;
        fields.serialize_field("text", &self.text.as_ref().map(redact))?;
        fields.end()
    }
}

/// Name prefix of memos whose text is masked when events are displayed.
pub const MEMOS_HIDDEN: &str = "secret.";

/// Name prefix of the memos that hold endpoints. It starts with [`MEMOS_HIDDEN`], so that older
/// versions mask them entirely.
pub(crate) const ENDPOINT_MEMO_PREFIX: &str = "secret.endpoint.";

/// The memo that holds the name of the cluster's timing profile, from feature level 9.
pub(crate) const TIMING_MEMO: &str = "cluster.timing";
