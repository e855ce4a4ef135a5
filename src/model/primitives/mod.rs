//! Basic value types (ids, timestamps, durations), their parsers and their binary encoding.

pub(crate) mod clock;
pub(crate) mod codec;
pub(crate) mod duration;
pub(crate) mod ids;
pub(crate) mod input_file_cleanup;
pub(crate) mod json_line;
pub mod limits;
pub(crate) mod name_kind;
pub(crate) mod rate;
pub(crate) mod time;
