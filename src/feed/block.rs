//! The on-disk format of the change feed: LZ4-compressed blocks of events.
//!
//! ```text
//! format u8 = 1 | from u64 u32 | upto u64 u32 | at u64 | LZ4: length u32, (position, event)…
//! ```

use crate::feed::position::FeedPosition;
use crate::model::{News, Time, decode, encode};

const FORMAT: u8 = 1;
/// Size of the uncompressed block header, in bytes.
pub(super) const HEADER_BYTES: usize = 33;

/// The header of a block. The block contains all events after `from`, up to and including `upto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockHeader {
    pub(super) from: FeedPosition,
    pub(super) upto: FeedPosition,
    /// The timestamp of the last event.
    pub(super) at: Time,
}

pub(super) fn encode_block(header: BlockHeader, events: &Vec<(FeedPosition, News)>) -> Vec<u8> {
    let mut bytes = vec![FORMAT];
    bytes.extend(encode(&(header.from, header.upto, header.at)));
    bytes.extend(lz4_flex::compress_prepend_size(&encode(events)));
    bytes
}

/// Decodes a block's header.
///
/// # Errors
/// The block is malformed or has an unknown format.
pub(super) fn decode_header(bytes: &[u8]) -> Result<BlockHeader, String> {
    match bytes {
        [FORMAT, header @ ..] if bytes.len() >= HEADER_BYTES => {
            let (from, upto, at) =
                decode(&header[..HEADER_BYTES - 1]).map_err(|error| error.to_string())?;
            Ok(BlockHeader { from, upto, at })
        }
        [format, ..] => Err(format!(
            "it has format {format}, but this version supports only format {FORMAT}"
        )),
        [] => Err("it is empty".to_owned()),
    }
}

/// Decodes a block's header and events.
///
/// # Errors
/// Same as [`decode_header`], or the events are corrupt.
pub(super) fn decode_block(
    bytes: &[u8],
) -> Result<(BlockHeader, Vec<(FeedPosition, News)>), String> {
    let header = decode_header(bytes)?;
    let events = lz4_flex::decompress_size_prepended(&bytes[HEADER_BYTES..]);
    let events = events.map_err(|error| error.to_string())?;
    let events = decode(&events).map_err(|error| error.to_string())?;
    Ok((header, events))
}
