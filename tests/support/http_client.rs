//! A minimal blocking HTTP/1.1 client. It is written from the specification so that it cannot share
//! a bug with the server's HTTP library.

use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use super::{deadline, wait_for};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The host name that a `Client` expects in a node's certificate.
pub const TLS_NAME: &str = "horolog.test";

trait Stream: Read + Write + Send + Sync {}

impl<T: Read + Write + Send + Sync> Stream for T {}

/// A keep-alive connection to one node.
pub struct Client {
    address: SocketAddr,
    connection: Option<BufReader<Box<dyn Stream>>>,
    timeout: Duration,
    /// Sent with every request, if set.
    pub idempotency_key: Option<String>,
    /// The bearer token of every request.
    pub token: Option<String>,
    /// If set, new connections use TLS.
    pub tls: Option<Arc<ClientConfig>>,
}

/// An HTTP response. Header names are lower case.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    pub status: u16,
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl HttpResponse {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses the body as JSON. Returns null if it is not JSON, but panics if its content type
    /// claims that it is.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| {
            let is_json = self.header("content-type") == Some("application/json");
            assert!(!is_json, "{error}: {} {}", self.status, self.text());
            Value::Null
        })
    }

    /// Returns the first value of a header. `name` must be lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    /// Asserts the status code and returns the response.
    #[track_caller]
    pub fn expect(self, status: u16) -> HttpResponse {
        assert_eq!(self.status, status, "{}", self.text());
        self
    }

    /// Asserts that the response is a well-formed `application/problem+json` error with this
    /// status. Returns its `detail`.
    #[track_caller]
    pub fn problem(&self, status: u16) -> String {
        assert_eq!(self.status, status, "{}", self.text());
        assert_eq!(
            self.header("content-type"),
            Some("application/problem+json")
        );
        let json = self.json();
        assert_eq!(json["status"], status, "{json}");
        for field in ["type", "title", "detail"] {
            assert!(json[field].is_string(), "{field} in {json}");
        }
        let seconds = json["retry_after"].as_u64().map(|s| s.to_string());
        assert_eq!(self.header("retry-after"), seconds.as_deref());
        json["detail"].as_str().unwrap_or_default().to_owned()
    }

    /// Returns the log index at which a write was committed.
    #[track_caller]
    pub fn index(&self) -> u64 {
        let index = self.header("horolog-index");
        let index = index.unwrap_or_else(|| panic!("no Horolog-Index: {self:?}"));
        index.parse().unwrap()
    }

    /// Parses the body as NDJSON. An invalid line becomes null.
    pub fn lines(&self) -> Vec<Value> {
        let text = self.text();
        let lines = text.lines().filter(|line| !line.is_empty());
        lines
            .map(|line| serde_json::from_str(line).unwrap_or(Value::Null))
            .collect()
    }

    /// Returns false for 503 (unavailable) and 504 (outcome unknown), which any election can cause.
    pub fn is_definite(&self) -> bool {
        !matches!(self.status, 503 | 504)
    }

    pub fn is_ok(&self) -> bool {
        (200..300).contains(&self.status)
    }
}

impl Client {
    pub fn new(address: SocketAddr) -> Client {
        Client::with_timeout(address, deadline())
    }

    /// Creates a client with the given read and write timeout.
    pub fn with_timeout(address: SocketAddr, timeout: Duration) -> Client {
        Client {
            address,
            connection: None,
            timeout,
            idempotency_key: None,
            token: None,
            tls: None,
        }
    }

    /// Sends a GET. Retries once on a new connection, because the server may have closed an idle
    /// one.
    pub fn get(&mut self, path: &str) -> io::Result<HttpResponse> {
        let reused = self.connection.is_some();
        match self.send("GET", path, "", b"") {
            Err(_) if reused => self.send("GET", path, "", b""),
            response => response,
        }
    }

    /// Sends a GET until the cluster can serve it, for example after an election.
    #[track_caller]
    pub fn query(&mut self, path: &str) -> HttpResponse {
        wait_for(path, || {
            self.get(path).ok().filter(HttpResponse::is_definite)
        })
    }

    pub fn post(&mut self, path: &str, body: &Value) -> io::Result<HttpResponse> {
        let body = body.to_string();
        self.send("POST", path, "application/json", body.as_bytes())
    }

    pub fn delete(&mut self, path: &str) -> io::Result<HttpResponse> {
        self.send("DELETE", path, "", b"")
    }

    /// Sends one request. After an error the outcome is unknown and the connection is dropped.
    pub fn send(
        &mut self,
        method: &str,
        path: &str,
        media_type: &str,
        body: &[u8],
    ) -> io::Result<HttpResponse> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => BufReader::new(self.connect()?),
        };
        let bearer = self.token.as_ref().map(|token| format!("Bearer {token}"));
        let mut headers = Vec::new();
        headers.extend(bearer.as_deref().map(|bearer| ("authorization", bearer)));
        headers.extend(
            self.idempotency_key
                .as_deref()
                .map(|key| ("idempotency-key", key)),
        );
        if !media_type.is_empty() {
            headers.push(("content-type", media_type));
        }
        let request = encode(self.address, method, path, &headers, body);
        connection.get_mut().write_all(&request)?;
        connection.get_mut().flush()?;
        let response = decode(&mut connection)?;
        let closes = response
            .headers
            .get("connection")
            .is_some_and(|c| c == "close");
        self.connection = (!closes).then_some(connection);
        Ok(response)
    }

    fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let stream = open(self.address, self.timeout)?;
        let Some(config) = self.tls.clone() else {
            return Ok(Box::new(stream));
        };
        let session = ClientConnection::new(config, TLS_NAME.try_into().unwrap()).unwrap();
        Ok(Box::new(StreamOwned::new(session, stream)))
    }
}

/// Sends one request with exactly these headers on a new connection. Panics without a response.
pub fn send(
    to: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> HttpResponse {
    let headers = [&[("connection", "close")], headers].concat();
    let mut stream = connect(to);
    // A server that rejects the request early may close before all of it is sent.
    let _ = stream.write_all(&encode(to, method, path, &headers, body));
    read(&mut stream).unwrap_or_else(|| panic!("no response to {method} {path}"))
}

/// Opens a connection for a hand-written request.
pub fn connect(to: SocketAddr) -> TcpStream {
    open(to, deadline()).unwrap()
}

/// Reads until the connection closes and returns the first response, if there is a complete one.
pub fn read(stream: &mut impl Read) -> Option<HttpResponse> {
    let mut bytes = Vec::new();
    // Ignore a read error: a TCP reset after a complete response is as good as a clean close.
    let _ = stream.read_to_end(&mut bytes);
    decode(&mut bytes.as_slice()).ok()
}

fn open(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    // On loopback, only a full listen backlog delays a connection, so allow the full timeout.
    // Elsewhere a partition may be the cause, so use the connect timeout.
    let connect_timeout = if address.ip().is_loopback() {
        timeout
    } else {
        CONNECT_TIMEOUT
    };
    let stream = TcpStream::connect_timeout(&address, connect_timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn encode(
    to: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Vec<u8> {
    let mut head = format!("{method} {path} HTTP/1.1\r\nhost: {to}\r\n");
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    head.push_str(&format!("content-length: {}\r\n\r\n", body.len()));
    [head.as_bytes(), body].concat()
}

fn decode(connection: &mut impl BufRead) -> io::Result<HttpResponse> {
    let first = line(connection)?;
    let status = first.split(' ').nth(1).and_then(|s| s.parse().ok());
    let status = status.ok_or_else(|| invalid_data("no status line"))?;
    let mut headers = BTreeMap::new();
    loop {
        let text = line(connection)?;
        if text.is_empty() {
            break;
        }
        let (name, value) = text
            .split_once(':')
            .ok_or_else(|| invalid_data("no header"))?;
        headers
            .entry(name.to_ascii_lowercase())
            .or_insert_with(|| value.trim().to_owned());
    }
    let mut body = Vec::new();
    if headers
        .get("transfer-encoding")
        .is_some_and(|e| e == "chunked")
    {
        loop {
            let size = line(connection)?;
            let size =
                usize::from_str_radix(&size, 16).map_err(|_| invalid_data("no chunk size"))?;
            let at = body.len();
            body.resize(at + size, 0);
            connection.read_exact(&mut body[at..])?;
            line(connection)?;
            if size == 0 {
                break;
            }
        }
    } else if let Some(length) = headers.get("content-length") {
        let length = length.parse().map_err(|_| invalid_data("no length"))?;
        body.resize(length, 0);
        connection.read_exact(&mut body)?;
    }
    Ok(HttpResponse {
        status,
        headers,
        body,
    })
}

fn line(connection: &mut impl BufRead) -> io::Result<String> {
    let mut text = String::new();
    if connection.read_line(&mut text)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(text.trim_end().to_owned())
}

fn invalid_data(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
