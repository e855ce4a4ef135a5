//! A minimal incremental HTTP/1.1 response parser. Parsing competes for CPU with the server under
//! test, so it does only what the load generator needs and accepts input in chunks of any size.

use anyhow::{Result, bail};
use bytes::{Buf, BytesMut};

/// Maximum size of a response head.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// In the response to a batch submit, the line for a successfully created task starts with these
/// bytes.
const CREATED: &[u8] = b"{\"status\":201";

/// The parts of a response that the load generator needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ParsedResponse {
    pub status: u16,
    /// For a batch submit, the number of tasks created: the body has one line per task, and these
    /// lines report status 201.
    pub created: u64,
}

/// Parses the responses of one connection, in order.
pub struct ResponseParser {
    buffer: BytesMut,
    state: ParseState,
    response: ParsedResponse,
    lines: CreatedCounter,
}

/// The part of the response that the next byte belongs to.
#[derive(Clone, Copy, Debug)]
enum ParseState {
    Head,
    Body(usize),
    ChunkSize,
    Chunk(usize),
    /// The line break after a chunk.
    ChunkEnd,
    /// The line break after the last chunk.
    LastEnd,
}

impl Default for ResponseParser {
    fn default() -> ResponseParser {
        ResponseParser {
            buffer: BytesMut::with_capacity(16 << 10),
            state: ParseState::Head,
            response: ParsedResponse::default(),
            lines: CreatedCounter::default(),
        }
    }
}

impl ResponseParser {
    /// Returns the buffer to read the connection's bytes into.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Returns the next response, or `None` if it is incomplete.
    ///
    /// # Errors
    /// Fails if the response is malformed or unsupported.
    pub fn next(&mut self) -> Result<Option<ParsedResponse>> {
        loop {
            let more = match self.state {
                ParseState::Head => self.head()?,
                ParseState::Body(0) => return Ok(Some(self.end())),
                ParseState::Body(remaining) => self.data(remaining, ParseState::Body),
                ParseState::ChunkSize => self.chunk_size()?,
                ParseState::Chunk(0) => self.skip_line(ParseState::ChunkEnd, ParseState::ChunkSize),
                ParseState::Chunk(remaining) => self.data(remaining, ParseState::Chunk),
                ParseState::ChunkEnd => self.skip_line(ParseState::ChunkEnd, ParseState::ChunkSize),
                ParseState::LastEnd => {
                    if self.skip_line(ParseState::LastEnd, ParseState::Body(0)) {
                        return Ok(Some(self.end()));
                    } else {
                        false
                    }
                }
            };
            if !more {
                return Ok(None);
            }
        }
    }

    fn end(&mut self) -> ParsedResponse {
        self.state = ParseState::Head;
        self.lines = CreatedCounter::default();
        std::mem::take(&mut self.response)
    }

    fn head(&mut self) -> Result<bool> {
        let Some(end) = head_end(&self.buffer) else {
            if self.buffer.len() > HEAD_BYTES_MAX {
                bail!("the response head is longer than {HEAD_BYTES_MAX} bytes");
            }
            return Ok(false);
        };
        let head = &self.buffer[..end];
        self.response.status = status(head)?;
        let chunked = header(head, b"transfer-encoding").is_some_and(|v| v == b"chunked");
        self.state = match header(head, b"content-length").map(parse_decimal) {
            _ if chunked => ParseState::ChunkSize,
            Some(Some(length)) => ParseState::Body(length),
            _ => bail!("the response has neither a content-length nor chunked encoding"),
        };
        self.buffer.advance(end);
        Ok(true)
    }

    fn data(&mut self, remaining: usize, state: fn(usize) -> ParseState) -> bool {
        let available = remaining.min(self.buffer.len());
        self.response.created += self.lines.count(&self.buffer[..available]);
        self.buffer.advance(available);
        self.state = state(remaining - available);
        available > 0
    }

    fn chunk_size(&mut self) -> Result<bool> {
        let Some(end) = self.buffer.iter().position(|b| *b == b'\n') else {
            return Ok(false);
        };
        let line = std::str::from_utf8(&self.buffer[..end]).unwrap_or_default();
        let digits = line.trim_end().split(';').next().unwrap_or_default();
        let Ok(size) = usize::from_str_radix(digits, 16) else {
            bail!("invalid chunk size {line:?}");
        };
        self.buffer.advance(end + 1);
        self.state = if size == 0 {
            ParseState::LastEnd
        } else {
            ParseState::Chunk(size)
        };
        Ok(true)
    }

    fn skip_line(&mut self, current: ParseState, next_state: ParseState) -> bool {
        let complete = self.buffer.len() >= 2;
        if complete {
            self.buffer.advance(2);
        }
        self.state = if complete { next_state } else { current };
        complete
    }
}

/// Counts the lines that start with [`CREATED`], across chunks of any size.
#[derive(Default)]
struct CreatedCounter {
    column: usize,
    differs: bool,
}

impl CreatedCounter {
    fn count(&mut self, mut data: &[u8]) -> u64 {
        let mut created = 0;
        while !data.is_empty() {
            let wanted = &CREATED[self.column.min(CREATED.len())..];
            let compared = wanted.len().min(data.len());
            self.differs |= data[..compared] != wanted[..compared];
            self.column += compared;
            match data.iter().position(|byte| *byte == b'\n') {
                None => break,
                Some(end) => {
                    created += u64::from(!self.differs && self.column >= CREATED.len());
                    *self = CreatedCounter::default();
                    data = &data[end + 1..];
                }
            }
        }
        created
    }
}

/// Returns the length of an HTTP head including its blank line, or `None` if it is incomplete.
pub fn head_end(bytes: &[u8]) -> Option<usize> {
    let found = bytes.windows(4).position(|four| four == b"\r\n\r\n");
    found.map(|at| at + 4)
}

/// Returns the value of a header. `name` must be in lower case.
pub fn header<'a>(head: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    head.split(|byte| *byte == b'\n').find_map(|line| {
        let (key, value) = line.split_at_checked(name.len())?;
        let value = value.strip_prefix(b":")?;
        key.eq_ignore_ascii_case(name).then(|| value.trim_ascii())
    })
}

pub fn parse_decimal(text: &[u8]) -> Option<usize> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn status(head: &[u8]) -> Result<u16> {
    let digits = head.strip_prefix(b"HTTP/1.1 ").and_then(|h| h.get(..3));
    match digits.and_then(parse_decimal) {
        Some(status) => Ok(status as u16),
        None => bail!("the response is not HTTP/1.1"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "HTTP/1.1 201 Created\r\nContent-Length: 5\r\nx: y\r\n\r\nhello";
    const EMPTY: &str = "HTTP/1.1 204 No Content\r\ncontent-length: 0\r\n\r\n";
    const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n\
        1b\r\n{\"status\":201,\"id\":\"a\"}\n{\"s\r\n\
        3a\r\ntatus\":201,\"id\":\"b\"}\n{\"status\":409}\n{\"status\":201,\"id\":1}\n\r\n0\r\n\r\n";

    fn read(text: &str, chunk: usize) -> Vec<ParsedResponse> {
        let mut parser = ResponseParser::default();
        let mut read = Vec::new();
        for chunk in text.as_bytes().chunks(chunk) {
            parser.buffer().extend_from_slice(chunk);
            while let Some(response) = parser.next().unwrap() {
                read.push(response);
            }
        }
        assert!(parser.buffer().is_empty());
        read
    }

    fn response(status: u16, created: u64) -> ParsedResponse {
        ParsedResponse { status, created }
    }

    #[test]
    fn parses_responses_split_at_any_size() {
        let all = format!("{PLAIN}{EMPTY}{CHUNKED}{PLAIN}");
        for chunk in 1..=all.len() {
            let want = [(201, 0), (204, 0), (200, 3), (201, 0)];
            let want = want.map(|(status, created)| response(status, created));
            assert_eq!(read(&all, chunk), want, "in pieces of {chunk}");
        }
    }

    #[test]
    fn rejects_malformed_responses() {
        for bad in [
            "HTTP/2 200\r\n\r\n",
            "HTTP/1.1 200 OK\r\n\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: x\r\n\r\n",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nzz\r\n",
        ] {
            let mut parser = ResponseParser::default();
            parser.buffer().extend_from_slice(bad.as_bytes());
            assert!(parser.next().is_err(), "{bad}");
        }
    }

    #[test]
    fn headers_are_found_by_name() {
        let head = b"POST / HTTP/1.1\r\nHorolog-Task:  t-1 \r\nhorolog-task-x: 2\r\n\r\n";
        assert_eq!(header(head, b"horolog-task"), Some(&b"t-1"[..]));
        assert_eq!(header(head, b"horolog"), None);
    }
}
