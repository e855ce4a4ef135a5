//! A change-feed client that reads from a dedicated connection.

use serde_json::Value;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};

use super::deadline;

/// An iterator over the events of one feed connection, in NDJSON or server-sent events format. Ends
/// when the connection closes.
pub struct FeedStream {
    connection: BufReader<TcpStream>,
    pub status: u16,
    pub headers: String,
}

impl FeedStream {
    /// Opens the feed at `path`. Each line of `extra_headers` must end in CRLF.
    pub fn open(
        address: SocketAddr,
        path: &str,
        extra_headers: &str,
    ) -> std::io::Result<FeedStream> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(deadline()))?;
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n{extra_headers}\r\n"
        )?;
        let mut connection = BufReader::new(stream);
        let mut headers = String::new();
        while !headers.ends_with("\r\n\r\n") {
            if connection.read_line(&mut headers)? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        }
        let status = headers.split(' ').nth(1).and_then(|s| s.parse().ok());
        Ok(FeedStream {
            connection,
            status: status.unwrap_or(0),
            headers: headers.to_lowercase(),
        })
    }

    /// Returns the next line, skipping blank lines and chunk sizes.
    fn line(&mut self) -> Option<String> {
        loop {
            let mut line = String::new();
            if self.connection.read_line(&mut line).ok()? == 0 {
                return None;
            }
            let line = line.trim_end();
            let is_size = !line.is_empty() && line.chars().all(|c| c.is_ascii_hexdigit());
            if !line.is_empty() && !is_size {
                return Some(line.to_owned());
            }
        }
    }
}

/// Yields each event as JSON, including bookmarks, which only report the feed's position.
impl Iterator for FeedStream {
    type Item = Value;

    fn next(&mut self) -> Option<Value> {
        loop {
            let line = self.line()?;
            let json = line.strip_prefix("data: ").unwrap_or(&line);
            if let Ok(event) = serde_json::from_str(json) {
                return Some(event);
            }
        }
    }
}

/// Returns an event's position in the feed.
pub fn sequence(event: &Value) -> String {
    event["sequence"].as_str().unwrap().to_owned()
}

/// Returns whether the event is a bookmark, which only reports the feed's position.
pub fn is_bookmark(event: &Value) -> bool {
    event["type"] == "horolog.feed.bookmark.v1"
}
