//! Named resources that are stored as memos.

pub(crate) mod endpoint;
pub(crate) mod memo;
