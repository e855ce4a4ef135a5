//! Basic value types (ids, timestamps, durations), their parsers and their binary encoding.

pub(crate) mod clock;
pub(crate) mod codec;
pub(crate) mod ids;
pub(crate) mod json_line;
pub mod limits;
pub(crate) mod name_kind;
pub(crate) mod rate;
pub(crate) mod span;
pub(crate) mod text_input;
pub(crate) mod time;
