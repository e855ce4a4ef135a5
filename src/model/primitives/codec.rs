//! Binary encoding for the log, peer messages and snapshots (bincode's legacy format).

use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use bincode::{BorrowDecode, Decode, Encode};

use super::limits::{CHECKPOINT_HEADER_BYTES_MAX, DECODE_BYTES_MAX};

/// An error from decoding binary data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    #[error("unknown event kind {0}, written by a newer version; upgrade this node")]
    UnknownKind(u16),
    #[error("unknown batch schema {0}, written by a newer version; upgrade this node")]
    UnknownSchema(u8),
    #[error("malformed record: {0}")]
    Malformed(String),
}

/// Returns the bincode configuration, with a limit on the memory that decoding may allocate. The
/// limit does not affect the encoding. It stops a corrupt length prefix from causing a huge
/// allocation, which would abort the process.
fn config() -> impl bincode::config::Config {
    bincode::config::legacy().with_limit::<DECODE_BYTES_MAX>()
}

/// A bincode writer that appends to a `Vec`. Needs half the instructions of going through
/// [`std::io::Write`].
struct VecWriter<'a>(&'a mut Vec<u8>);

impl Writer for VecWriter<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Appends the encoding of `value` to `out`.
pub(crate) fn encode_into<T: Encode>(value: &T, out: &mut Vec<u8>) {
    #[allow(clippy::expect_used)] // Writing to a `Vec` cannot fail.
    bincode::encode_into_writer(value, VecWriter(out), config()).expect("encoding to memory");
}

/// Encodes `value` in the format used by the log, peer messages and snapshots.
pub fn encode<T: Encode>(value: &T) -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    encode_into(value, &mut out);
    out
}

/// Decodes the output of [`encode`]. Fails if there are trailing bytes.
pub fn decode<T: Decode<()>>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_with(bytes, config())
}

/// Like [`decode`], for a checkpoint's header of up to [`CHECKPOINT_HEADER_BYTES_MAX`]. The caller must have
/// verified its checksum.
pub(crate) fn decode_large<T: Decode<()>>(bytes: &[u8]) -> Result<T, CodecError> {
    // Decoded values are larger than their encoding.
    const LIMIT: usize = CHECKPOINT_HEADER_BYTES_MAX.saturating_mul(4);
    decode_with(bytes, bincode::config::legacy().with_limit::<LIMIT>())
}

fn decode_with<T: Decode<()>>(
    bytes: &[u8],
    config: impl bincode::config::Config,
) -> Result<T, CodecError> {
    let malformed = |e: bincode::error::DecodeError| CodecError::Malformed(e.to_string());
    let (value, used) = bincode::decode_from_slice(bytes, config).map_err(malformed)?;
    if used != bytes.len() {
        return Err(CodecError::Malformed(format!(
            "{} bytes too many",
            bytes.len() - used
        )));
    }
    Ok(value)
}

/// Like [`decode`], but borrows from the input where possible.
pub(crate) fn decode_borrowed<'a, T: BorrowDecode<'a, ()>>(bytes: &'a [u8]) -> Option<T> {
    let (value, used) = bincode::borrow_decode_from_slice(bytes, config()).ok()?;
    (used == bytes.len()).then_some(value)
}

/// Decodes one value from the start of `bytes`, borrowing from the input where possible.
pub(crate) fn decode_prefix_borrowed<'a, T: BorrowDecode<'a, ()>>(bytes: &'a [u8]) -> Option<T> {
    let decoded = bincode::borrow_decode_from_slice(bytes, config()).ok();
    decoded.map(|(value, _)| value)
}

/// Decodes one value from the start of `bytes`. Returns the value and the number of bytes consumed.
pub fn decode_first<T: Decode<()>>(bytes: &[u8]) -> Result<(T, usize), CodecError> {
    bincode::decode_from_slice(bytes, config()).map_err(|e| CodecError::Malformed(e.to_string()))
}
