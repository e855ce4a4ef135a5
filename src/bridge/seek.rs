//! The position from which an operator has asked a bridge to continue.

use crate::api::bridges::BridgeStatus;

/// A pending `horolog bridge seek`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seek {
    Oldest,
    Newest,
    /// A time for a source, or a change feed position for a sink. The bridge parses it.
    To(String),
}

impl Seek {
    /// Returns the seek that is stored in a bridge's status, if any.
    pub fn pending(status: &BridgeStatus) -> Option<Seek> {
        Some(match status.from.as_deref()? {
            "oldest" => Seek::Oldest,
            "newest" => Seek::Newest,
            position => Seek::To(position.to_owned()),
        })
    }
}
