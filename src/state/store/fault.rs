//! The error of every store operation.

/// A storage failure. The node must stop.
#[derive(Debug, thiserror::Error)]
#[error("state store: {0}")]
pub struct StoreFault(pub String);

pub(crate) type StoreResult<T> = Result<T, StoreFault>;
