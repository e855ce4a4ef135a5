//! The records that a source reads, and how they become tasks.

pub(crate) mod id;
pub(crate) mod json;
pub(crate) mod mapping;
pub(crate) mod placeholder;
pub(crate) mod source;
pub(crate) mod template;
