//! The wire framing of peer RPC: length, checksum or signature, request id, kind and body.

use bytes::{Bytes, BytesMut};
use std::io;
use subtle::ConstantTimeEq;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Maximum size of a frame body. Entries are at most a few MiB, and snapshots are chunked.
pub(crate) const BODY_BYTES_MAX: usize = 128 << 20;
const LENGTH_BYTES: usize = 4;
const ID_AND_KIND_BYTES: usize = 8 + 1;
/// The frame kind of an error response, whose body is the message.
pub(crate) const FAILED: u8 = 254;

/// The integrity check for frames. Each direction of a connection has its own.
pub(crate) enum FrameMac {
    /// A checksum, which detects corruption but not tampering. Used during the handshake, and for
    /// all frames in version 1 of the peer protocol.
    Checksum,
    /// A keyed hash of the frame and its sequence number, so that an intermediary cannot forge,
    /// alter, drop or replay frames.
    Signed { key: [u8; 32], count: u64 },
}

/// Signature length in bytes. A forgery succeeds with probability 2^-128.
const SIGNATURE_BYTES: usize = 16;

impl FrameMac {
    fn length(&self) -> usize {
        match self {
            FrameMac::Checksum => 4,
            FrameMac::Signed { .. } => SIGNATURE_BYTES,
        }
    }

    /// Computes the signature or checksum of `frame`, the next frame in this direction of the
    /// connection. A checksum fills only the first four bytes of the result.
    fn next_tag(&mut self, frame: &Frame) -> [u8; SIGNATURE_BYTES] {
        let mut head = [0; ID_AND_KIND_BYTES];
        head[..8].copy_from_slice(&frame.id.to_le_bytes());
        head[8] = frame.kind;
        let mut tag = [0; SIGNATURE_BYTES];
        match self {
            FrameMac::Checksum => {
                let sum = crc32c::crc32c_append(crc32c::crc32c(&head), &frame.body);
                tag[..4].copy_from_slice(&sum.to_le_bytes());
            }
            FrameMac::Signed { key, count } => {
                let mut hasher = blake3::Hasher::new_keyed(key);
                hasher.update(&count.to_le_bytes());
                hasher.update(&head).update(&frame.body);
                tag.copy_from_slice(&hasher.finalize().as_bytes()[..SIGNATURE_BYTES]);
                *count += 1;
            }
        }
        tag
    }
}

/// One request or response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) id: u64,
    pub(crate) kind: u8,
    pub(crate) body: Bytes,
}

impl Frame {
    /// Writes the frame without flushing.
    pub(crate) async fn write(
        &self,
        out: &mut (impl AsyncWrite + Unpin),
        mac: &mut FrameMac,
    ) -> io::Result<()> {
        let tag_end = LENGTH_BYTES + mac.length();
        let mut head = [0; LENGTH_BYTES + SIGNATURE_BYTES + ID_AND_KIND_BYTES];
        head[..LENGTH_BYTES].copy_from_slice(&(self.body.len() as u32).to_le_bytes());
        head[LENGTH_BYTES..tag_end].copy_from_slice(&mac.next_tag(self)[..tag_end - LENGTH_BYTES]);
        head[tag_end..tag_end + 8].copy_from_slice(&self.id.to_le_bytes());
        head[tag_end + 8] = self.kind;
        out.write_all(&head[..tag_end + ID_AND_KIND_BYTES]).await?;
        out.write_all(&self.body).await
    }

    /// Reads and verifies a frame. After an error the connection is unusable. A body longer than
    /// `max_body` is rejected without being read.
    pub(crate) async fn read(
        input: &mut (impl AsyncRead + Unpin),
        mac: &mut FrameMac,
        max_body: usize,
    ) -> io::Result<Frame> {
        let tag_end = LENGTH_BYTES + mac.length();
        let mut head = [0; LENGTH_BYTES + SIGNATURE_BYTES + ID_AND_KIND_BYTES];
        let head = &mut head[..tag_end + ID_AND_KIND_BYTES];
        input.read_exact(head).await?;
        let number = |bytes: &[u8]| bytes.iter().rev().fold(0, |n, b| n << 8 | u64::from(*b));
        let length = number(&head[..LENGTH_BYTES]) as usize;
        if length > max_body {
            return Err(io::Error::other("the frame is larger than the limit"));
        }
        let mut body = BytesMut::zeroed(length);
        input.read_exact(&mut body).await?;
        let frame = Frame {
            id: number(&head[tag_end..tag_end + 8]),
            kind: head[tag_end + 8],
            body: body.freeze(),
        };
        let expected = mac.next_tag(&frame);
        let found = &head[LENGTH_BYTES..tag_end];
        if bool::from(expected[..found.len()].ct_eq(found)) {
            Ok(frame)
        } else {
            Err(io::Error::other("the frame failed its integrity check"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signed() -> FrameMac {
        FrameMac::Signed {
            key: [7; 32],
            count: 0,
        }
    }

    fn frame(id: u64) -> Frame {
        Frame {
            id,
            kind: 3,
            body: Bytes::from_static(b"hello"),
        }
    }

    async fn read(mut bytes: &[u8], mac: &mut FrameMac) -> io::Result<Frame> {
        Frame::read(&mut bytes, mac, 5).await
    }

    #[tokio::test]
    async fn detects_flipped_bit_in_any_byte() {
        for mac in [|| FrameMac::Checksum, signed] {
            let mut bytes = Vec::new();
            frame(7).write(&mut bytes, &mut mac()).await.unwrap();
            assert_eq!(read(&bytes, &mut mac()).await.unwrap(), frame(7));
            for at in 0..bytes.len() {
                let mut corrupted = bytes.clone();
                corrupted[at] ^= 1;
                assert!(read(&corrupted, &mut mac()).await.is_err(), "byte {at}");
            }
        }
    }

    /// An intermediary cannot replay or reorder signed frames.
    #[tokio::test]
    async fn rejects_replayed_or_reordered_frames() {
        let mut sender = signed();
        let mut sent = Vec::new();
        for id in 0..3 {
            let mut bytes = Vec::new();
            frame(id).write(&mut bytes, &mut sender).await.unwrap();
            sent.push(bytes);
        }
        for order in [[0, 1, 2], [0, 0, 1], [0, 2, 1], [1, 0, 2]] {
            let mut receiver = signed();
            let mut all_valid = true;
            for n in order {
                all_valid &= read(&sent[n], &mut receiver).await.is_ok();
            }
            assert_eq!(all_valid, order == [0, 1, 2], "{order:?}");
        }
        let other = &mut FrameMac::Signed {
            key: [8; 32],
            count: 0,
        };
        assert!(read(&sent[0], other).await.is_err(), "another key");
    }

    #[tokio::test]
    async fn rejects_oversized_body_without_reading_it() {
        let mut bytes = Vec::new();
        frame(1)
            .write(&mut bytes, &mut FrameMac::Checksum)
            .await
            .unwrap();
        let read = Frame::read(&mut &bytes[..20], &mut FrameMac::Checksum, 4).await;
        let message = read.unwrap_err().to_string();
        assert!(message.contains("larger"), "{message}");
    }
}
