//! Learns how many requests a server takes on one connection, which hyper's client does not reveal.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The most requests on one HTTP/2 connection. hyper assumes this until the server has stated its limit.
const STREAMS_MAX: usize = 100;

// From RFC 9113, 4.1 and 6.5.
const FRAME_HEADER_BYTES: usize = 9;
const SETTING_BYTES: usize = 6;
const SETTINGS_FRAME: u8 = 4;
const MAX_CONCURRENT_STREAMS: u8 = 3;

/// How many requests may share one client of an origin. It is 1 until a connection has shown more.
#[derive(Clone, Debug, Default)]
pub(super) struct StreamLimit(Arc<AtomicUsize>);

impl StreamLimit {
    pub fn get(&self) -> usize {
        self.0.load(Relaxed).max(1)
    }

    /// Over HTTP/1.1, a client opens another connection by itself.
    pub fn on_http1(&self) {
        self.0.store(usize::MAX, Relaxed);
    }

    /// Returns the reader for the bytes that the server sends on a new connection.
    pub fn on_http2(&self) -> SettingsReader {
        SettingsReader {
            limit: self.clone(),
            streams: STREAMS_MAX,
            field: Vec::new(),
            payload_left: 0,
            is_settings: false,
        }
    }
}

/// Finds the SETTINGS frames in a connection's input. hyper validates the frames.
pub struct SettingsReader {
    limit: StreamLimit,
    streams: usize,
    /// The frame header or setting that has been read in part.
    field: Vec<u8>,
    payload_left: usize,
    is_settings: bool,
}

impl SettingsReader {
    pub(super) fn read(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let count = if self.payload_left == 0 {
                self.read_header(bytes)
            } else {
                self.read_payload(&bytes[..self.payload_left.min(bytes.len())])
            };
            bytes = &bytes[count..];

            if self.is_settings && self.payload_left == 0 {
                self.limit.0.store(self.streams, Relaxed);
                self.is_settings = false;
                self.field.clear();
            }
        }
    }

    /// Extends the field towards `length` bytes, and returns how many it has taken.
    fn fill_field(&mut self, bytes: &[u8], length: usize) -> usize {
        let count = bytes.len().min(length - self.field.len());
        self.field.extend_from_slice(&bytes[..count]);
        count
    }

    fn read_header(&mut self, bytes: &[u8]) -> usize {
        let count = self.fill_field(bytes, FRAME_HEADER_BYTES);
        if let [a, b, c, kind, _flags, _, _, _, _] = self.field[..] {
            self.payload_left = u32::from_be_bytes([0, a, b, c]) as usize;
            self.is_settings = kind == SETTINGS_FRAME;
            self.field.clear();
        }
        count
    }

    fn read_payload(&mut self, bytes: &[u8]) -> usize {
        let count = if self.is_settings {
            self.fill_field(bytes, SETTING_BYTES)
        } else {
            bytes.len()
        };
        self.payload_left -= count;

        if let [0, MAX_CONCURRENT_STREAMS, a, b, c, d] = self.field[..] {
            self.streams = STREAMS_MAX.min(u32::from_be_bytes([a, b, c, d]) as usize);
        }
        if self.field.len() == SETTING_BYTES {
            self.field.clear();
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_later_limit_however_the_input_is_split() {
        let empty_settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
        let settings = [
            0, 0, 12, 4, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 9, 0, 3, 0, 0, 0, 7,
        ];
        let data_like_a_setting = [0, 0, 6, 0, 0, 0, 0, 0, 1, 0, 3, 0, 0, 0, 2];
        let input = [
            &empty_settings[..],
            &settings,
            &data_like_a_setting,
            &empty_settings,
        ]
        .concat();

        for size in 1..=input.len() {
            let limit = StreamLimit::default();
            let mut reader = limit.on_http2();
            input.chunks(size).for_each(|chunk| reader.read(chunk));
            assert_eq!(limit.get(), 7, "in chunks of {size}");
        }
    }
}
