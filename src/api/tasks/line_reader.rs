//! Splits a streaming body into size-limited lines, buffering at most one line.

use axum::body::Body;
use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt;

use crate::api::types::body;
use crate::api::types::body::drain;
use crate::api::types::problem::{Kind, Problem};
use crate::model::limits::{BATCH_BODY_BYTES_MAX, TASK_BYTES_MAX};
use crate::model::unmarked;

/// Lines that consist only of these bytes are skipped: blank lines, and the brackets of a JSON
/// array that has one item per line.
const BLANK: &[u8] = b" \t\r\x0c[],";

/// The next item read from a body.
pub enum LineItem {
    /// A non-blank line, without its newline.
    Line(Bytes),
    /// An error for one line, or for the rest of the body.
    Invalid(Problem),
    /// No complete line is available yet.
    Pending,
    End,
}

/// Reads lines from a body.
pub struct LineReader {
    body: Body,
    buffer: BytesMut,
    delimiter: u8,
    /// Length of the buffer prefix that is known to contain no newline.
    searched: usize,
    bytes_read: usize,
    /// Whether the first line has been read.
    has_started: bool,
    /// Whether the current line is too long and is being discarded.
    skipping: bool,
    ended: bool,
}

impl LineReader {
    pub fn new(body: Body) -> LineReader {
        LineReader {
            body,
            buffer: BytesMut::new(),
            delimiter: b'\n',
            searched: 0,
            bytes_read: 0,
            has_started: false,
            skipping: false,
            ended: false,
        }
    }

    /// Makes lines end at `delimiter` instead of at a newline.
    pub fn delimited_by(self, delimiter: u8) -> LineReader {
        LineReader { delimiter, ..self }
    }

    /// Returns the next line. Only waits for more data if `wait` is true.
    pub async fn next(&mut self, wait: bool) -> LineItem {
        loop {
            if let Some(item) = self.take_line() {
                let first = !std::mem::replace(&mut self.has_started, true);
                let is_pretty_printed = |line: &Bytes| first && line.trim_ascii() == b"{";
                if !matches!(&item, LineItem::Line(line) if is_pretty_printed(line)) {
                    return item;
                }
                drain(&mut self.body).await;
                let detail = "tasks must not span several lines; write each task on a single line";
                return self.abort(Problem::malformed(detail));
            }
            if self.ended {
                return LineItem::End;
            }
            match next_frame(&mut self.body, wait).await {
                None => return LineItem::Pending,
                Some(None) => self.ended = true,
                Some(Some(Err(problem))) => return self.abort(problem),
                Some(Some(Ok(data))) => {
                    // Check the text encoding only at the start of the body, so that a wrong
                    // encoding is reported once and not for every line.
                    let text = match self.bytes_read {
                        0 => unmarked(&data).map_err(Problem::malformed),
                        _ => Ok(&data[..]),
                    };
                    self.bytes_read += data.len();
                    let fits = self.bytes_read <= BATCH_BODY_BYTES_MAX;
                    match text.and_then(|text| fits.then_some(text).ok_or_else(too_large)) {
                        Ok(text) => self.buffer.extend_from_slice(text),
                        Err(problem) => {
                            drain(&mut self.body).await;
                            return self.abort(problem);
                        }
                    }
                }
            }
        }
    }

    fn abort(&mut self, problem: Problem) -> LineItem {
        self.ended = true;
        self.buffer.clear();
        self.searched = 0;
        LineItem::Invalid(problem)
    }

    /// Removes the next complete line from the buffer, if there is one.
    fn take_line(&mut self) -> Option<LineItem> {
        loop {
            let end = memchr::memchr(self.delimiter, &self.buffer[self.searched..]);
            let line = match end {
                Some(end) => {
                    let line = self.buffer.split_to(self.searched + end).freeze();
                    self.buffer.advance(1);
                    line
                }
                None if self.ended && !self.buffer.is_empty() => self.buffer.split().freeze(),
                None => return self.handle_partial_line(),
            };
            self.searched = 0;
            if std::mem::take(&mut self.skipping) {
                continue;
            }
            if line.len() > TASK_BYTES_MAX {
                return Some(LineItem::Invalid(line_too_long()));
            }
            if !line.iter().all(|byte| BLANK.contains(byte)) {
                return Some(LineItem::Line(line));
            }
        }
    }

    /// Handles a buffer without a newline: records the search position, and discards the line if it
    /// is already too long.
    fn handle_partial_line(&mut self) -> Option<LineItem> {
        self.searched = self.buffer.len();
        if self.skipping || self.searched > TASK_BYTES_MAX {
            self.buffer.clear();
            self.searched = 0;
            let first = !std::mem::replace(&mut self.skipping, true);
            return first.then(|| LineItem::Invalid(line_too_long()));
        }
        None
    }
}

fn line_too_long() -> Problem {
    let detail = format!("the line exceeds the limit of {TASK_BYTES_MAX} bytes");
    Problem::new(Kind::TooLarge, detail)
}

pub fn too_large() -> Problem {
    let detail = format!("the batch exceeds the limit of {BATCH_BODY_BYTES_MAX} bytes");
    Problem::new(Kind::TooLarge, detail)
}

/// Returns the next data frame of a body, or `Some(None)` at its end. Returns `None` if no frame is
/// ready and `wait` is false.
pub async fn next_frame(body: &mut Body, wait: bool) -> Option<Option<Result<Bytes, Problem>>> {
    loop {
        let frame = if wait {
            body.frame().await
        } else {
            futures::FutureExt::now_or_never(body.frame())?
        };
        match frame {
            None => return Some(None),
            Some(Err(error)) => return Some(Some(Err(body::read_error(error)))),
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    return Some(Some(Ok(data)));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read_all(frames: Vec<Vec<u8>>) -> Vec<String> {
        let frames = frames.into_iter().map(Ok::<_, std::io::Error>);
        let mut lines = LineReader::new(Body::from_stream(futures::stream::iter(frames)));
        let mut out = Vec::new();
        loop {
            match lines.next(true).await {
                LineItem::Line(line) => out.push(String::from_utf8_lossy(&line).into_owned()),
                LineItem::Invalid(problem) => out.push(problem.status().as_u16().to_string()),
                LineItem::Pending => {}
                LineItem::End => return out,
            }
        }
    }

    #[tokio::test]
    async fn joins_lines_across_frames() {
        let frames = vec![b"ab".to_vec(), b"c\n\r\n".to_vec(), b"d\ne".to_vec()];
        assert_eq!(read_all(frames).await, ["abc", "d", "e"]);
        assert_eq!(read_all(vec![]).await, Vec::<String>::new());
        let list = vec![b"[\na,\nb\n]\n".to_vec()];
        assert_eq!(read_all(list).await, ["a,", "b"]);
    }

    #[tokio::test]
    async fn rejects_utf16_and_pretty_printed_body_once() {
        let utf16 = "a\nb\n".encode_utf16().flat_map(u16::to_le_bytes);
        assert_eq!(read_all(vec![utf16.collect()]).await, ["400"]);
        let pretty = b"[\n  {\n    \"app\": \"a\"\n  }\n]\n".to_vec();
        assert_eq!(read_all(vec![pretty]).await, ["400"]);
    }

    #[tokio::test]
    async fn truncated_body_ends_with_error() {
        let broken = std::io::Error::from(std::io::ErrorKind::UnexpectedEof);
        let frames = [Ok(b"a\nhalf a li".to_vec()), Err(broken)];
        let mut lines = LineReader::new(Body::from_stream(futures::stream::iter(frames)));
        assert!(matches!(lines.next(true).await, LineItem::Line(_)));
        assert!(matches!(lines.next(true).await, LineItem::Invalid(_)));
        assert!(matches!(lines.next(true).await, LineItem::End));
    }

    #[tokio::test]
    async fn oversized_line_does_not_affect_others() {
        let mut frames = vec![b"a\n".to_vec()];
        frames.extend((0..5).map(|_| vec![b'x'; TASK_BYTES_MAX / 2]));
        frames.push(b"xx\nb\n".to_vec());
        assert_eq!(read_all(frames).await, ["a", "413", "b"]);
    }

    #[tokio::test]
    async fn oversized_body_ends_with_error() {
        let line = [vec![b'x'; TASK_BYTES_MAX - 1], b"\n".to_vec()].concat();
        let items = read_all((0..70).map(|_| line.clone()).collect()).await;
        assert_eq!(items.len(), 65);
        assert_eq!(items.last().map(String::as_str), Some("413"));
    }
}
