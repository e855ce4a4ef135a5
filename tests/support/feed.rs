//! A reader of the change feed, on a connection of its own.

use serde_json::Value;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};

use super::deadline;

/// The events of one connection, in the form of lines or of an event stream. It ends when the
/// connection does.
pub struct Events {
    connection: BufReader<TcpStream>,
    pub status: u16,
    pub headers: String,
}

impl Events {
    /// `more` are header lines, each with its end.
    pub fn ask(address: SocketAddr, path: &str, more: &str) -> std::io::Result<Events> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(deadline()))?;
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n{more}\r\n"
        )?;
        let mut connection = BufReader::new(stream);
        let mut headers = String::new();
        while !headers.ends_with("\r\n\r\n") {
            if connection.read_line(&mut headers)? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        }
        let status = headers.split(' ').nth(1).and_then(|s| s.parse().ok());
        Ok(Events {
            connection,
            status: status.unwrap_or(0),
            headers: headers.to_lowercase(),
        })
    }

    /// The next line that is no part of the transfer itself.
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

/// The JSON of each event, bookmarks included.
impl Iterator for Events {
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

/// Where an event stands.
pub fn sequence(event: &Value) -> String {
    event["sequence"].as_str().unwrap().to_owned()
}

/// Whether it only says how far the feed has come.
pub fn is_bookmark(event: &Value) -> bool {
    event["type"] == "horolog.feed.bookmark.v1"
}
