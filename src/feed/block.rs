//! The on-disk format of the change feed: LZ4-compressed blocks of events.
//!
//! A block consists of:
//!
//! 1. The format version (one byte, currently 1).
//! 2. The `BlockHeader`: two feed positions (12 bytes each) and a timestamp (8 bytes).
//! 3. The uncompressed size of the events (`u32`).
//! 4. The LZ4-compressed list of (position, event) pairs.

use lz4_flex::block::DecompressError;
use std::io;

use crate::feed::position::FeedPosition;
use crate::model::{CodecError, News, Time, decode, encode};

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

/// Why a block cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum BlockError {
    #[error("it is empty")]
    Empty,
    #[error("it has format {0}, but this version supports only format {FORMAT}")]
    UnknownFormat(u8),
    /// The block does not start where the previous block ends. Holds the position at which the
    /// previous block ends.
    #[error("it is corrupt at position {0}")]
    Gap(FeedPosition),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Decompress(#[from] DecompressError),
    #[error(transparent)]
    Decode(#[from] CodecError),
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
pub(super) fn decode_header(bytes: &[u8]) -> Result<BlockHeader, BlockError> {
    match bytes {
        [FORMAT, header @ ..] if bytes.len() >= HEADER_BYTES => {
            let (from, upto, at) = decode(&header[..HEADER_BYTES - 1])?;
            Ok(BlockHeader { from, upto, at })
        }
        [format, ..] => Err(BlockError::UnknownFormat(*format)),
        [] => Err(BlockError::Empty),
    }
}

/// Decodes a block's header and events.
///
/// # Errors
/// Same as [`decode_header`], or the events are corrupt.
pub(super) fn decode_block(
    bytes: &[u8],
) -> Result<(BlockHeader, Vec<(FeedPosition, News)>), BlockError> {
    let header = decode_header(bytes)?;
    let events = lz4_flex::decompress_size_prepended(&bytes[HEADER_BYTES..])?;
    let events = decode(&events)?;
    Ok((header, events))
}
