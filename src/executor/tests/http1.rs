//! Tests of HTTP/1.1 deliveries over real sockets: the request sent, and how each kind of response
//! is handled.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::fixture::*;
use crate::executor::*;
use crate::model::*;

/// How the test server responds to a request.
#[derive(Clone)]
pub enum Reply {
    Bytes(Vec<u8>),
    /// Sends these bytes and closes the connection.
    BytesThenClose(Vec<u8>),
    Hang,
}

pub struct Server {
    address: SocketAddr,
    pub requests: Arc<Mutex<Vec<String>>>,
    pub connections: Arc<Mutex<usize>>,
}

impl Server {
    pub async fn start(reply: impl Fn(&str) -> Reply + Send + Sync + 'static) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Server {
            address: listener.local_addr().unwrap(),
            requests: Arc::default(),
            connections: Arc::default(),
        };
        let requests = server.requests.clone();
        let connections = server.connections.clone();
        let reply = Arc::new(reply);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                *connections.lock().unwrap() += 1;
                tokio::spawn(serve(stream, requests.clone(), reply.clone()));
            }
        });
        server
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }
}

async fn serve(
    mut stream: TcpStream,
    requests: Arc<Mutex<Vec<String>>>,
    reply: Arc<impl Fn(&str) -> Reply>,
) {
    while let Some(request) = read_request(&mut stream).await {
        let path = request.split(' ').nth(1).unwrap_or_default().to_owned();
        requests.lock().unwrap().push(request);
        match reply(&path) {
            Reply::Bytes(bytes) => stream.write_all(&bytes).await.unwrap_or_default(),
            Reply::BytesThenClose(bytes) => {
                return stream.write_all(&bytes).await.unwrap_or_default();
            }
            Reply::Hang => std::future::pending().await,
        }
    }
}

pub async fn read_request(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    let mut bytes = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = header(head, "content-length").unwrap_or("0");
            if body.len() >= length.parse().unwrap() {
                return Some(text);
            }
        }
        if stream.read_buf(&mut bytes).await.ok()? == 0 {
            return None;
        }
    }
}

fn header<'a>(request: &'a str, name: &str) -> Option<&'a str> {
    let lines = request.lines().filter_map(|line| line.split_once(": "));
    lines
        .filter(|(key, _)| key.eq_ignore_ascii_case(name))
        .map(|(_, value)| value)
        .next()
}

pub fn response(head: &str, body: &str) -> Reply {
    let length = body.len();
    Reply::Bytes(format!("HTTP/1.1 {head}\r\ncontent-length: {length}\r\n\r\n{body}").into())
}

pub fn http(url: &str) -> Http {
    Http {
        url: url.into(),
        ..Http::default()
    }
}

pub fn call(http: Http) -> DeliveryRequest {
    DeliveryRequest {
        work: 0,
        node: 7,
        seq: Seq(17),
        fence: fence(3, 2),
        key: Key::new("shop", "order-17").unwrap(),
        due: Time(1_700_000_000_123),
        group: None,
        endpoint: None,
        started: Time(1_700_000_001_999),
        timeout: http.timeout.unwrap_or(Span::seconds(10)),
        http,
    }
}

async fn deliver(http: Http) -> DeliveryResult {
    HttpDelivery::new(&settings()).deliver(call(http)).await
}

fn failure(delivered: &DeliveryResult) -> (FailureKind, &str) {
    let failure = delivered.failure.as_ref().expect("a failure");
    (failure.kind, &failure.text)
}

#[tokio::test]
async fn sends_documented_headers_and_body() {
    let server = Server::start(|_| response("200 OK", "thanks")).await;
    let mut target = http(&server.url("/hook?x=1"));
    target.body = Body::Json("{\"a\":1}".into());
    target.headers.insert("X-Own".into(), "yes".into());
    let delivered = deliver(target).await;
    assert_eq!(
        (delivered.status, delivered.body.as_deref()),
        (200, Some("thanks"))
    );
    let request = server.requests.lock().unwrap()[0].clone();
    assert!(request.starts_with("POST /hook?x=1 HTTP/1.1\r\n"));
    assert!(request.ends_with("\r\n\r\n{\"a\":1}"));
    let host = server.address.to_string();
    for (name, value) in [
        ("host", host.as_str()),
        ("content-length", "7"),
        ("content-type", "application/json"),
        ("x-own", "yes"),
        // Receivers deduplicate by this value, so it must survive an upgrade.
        ("webhook-id", "task_2f559dbc0544a53d_17"),
        ("webhook-timestamp", "1700000001"),
        ("Horolog-App", "shop"),
        ("Horolog-Task", "order-17"),
        ("Horolog-Attempt", "2"),
        ("Horolog-Due", "2023-11-14T22:13:20.123Z"),
        ("Horolog-Fence", "12884901890"),
    ] {
        assert_eq!(header(&request, name), Some(value), "{name}");
    }
    assert!(
        header(&request, "user-agent")
            .unwrap()
            .starts_with("horolog/")
    );
}

#[tokio::test]
async fn content_length_follows_method_and_task_headers_win() {
    let server = Server::start(|_| response("200 OK", "")).await;
    for (method, length) in [
        ("GET", None),
        ("HEAD", None),
        ("DELETE", None),
        ("OPTIONS", None),
        ("POST", Some("0")),
        ("PUT", Some("0")),
        ("PATCH", Some("0")),
    ] {
        let mut target = http(&server.url("/"));
        target.method = Some(method.into());
        assert_eq!(deliver(target).await.status, 200);
        let request = server.requests.lock().unwrap().pop().unwrap();
        assert!(request.starts_with(method));
        assert_eq!(header(&request, "content-length"), length, "{method}");
    }
    let mut target = http(&server.url("/"));
    target.body = Body::Json("1".into());
    target
        .headers
        .insert("content-type".into(), "application/x+json".into());
    target.headers.insert("user-agent".into(), "mine".into());
    deliver(target).await;
    let request = server.requests.lock().unwrap().pop().unwrap();
    assert_eq!(header(&request, "content-type"), Some("application/x+json"));
    assert_eq!(header(&request, "user-agent"), Some("mine"));
    assert_eq!(request.matches("user-agent").count(), 1);
}

#[tokio::test]
async fn does_not_follow_redirects() {
    let server =
        Server::start(|_| response("302 Found\r\nlocation: //u:secret@new/in?token=1", "")).await;
    let delivered = deliver(http(&server.url("/"))).await;
    assert_eq!(
        (delivered.status, delivered.location.as_deref()),
        (302, Some("//new/in"))
    );
    assert_eq!(server.requests.lock().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn timeout_covers_response_body() {
    // Tokio's paused clock jumps to the next timer even while I/O is pending. Keep a short timer
    // running, so that time advances in small steps.
    tokio::spawn(async {
        loop {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });

    let server = Server::start(|path| match path {
        "/silent" => Reply::Hang,
        _ => Reply::Bytes(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf".into()),
    })
    .await;
    for (path, status) in [("/silent", 0), ("/half", 200)] {
        let mut target = http(&server.url(path));
        target.timeout = Some(Span::seconds(5));
        let start = tokio::time::Instant::now();
        let delivered = deliver(target).await;
        assert!((5_000..5_010).contains(&start.elapsed().as_millis()));
        assert_eq!(
            failure(&delivered),
            (FailureKind::Timeout, "timed out after 5s")
        );
        assert_eq!(delivered.status, status);
    }
}

#[tokio::test]
async fn truncated_response_is_a_failure() {
    let server = Server::start(|path| match path {
        "/none" => Reply::BytesThenClose(Vec::new()),
        "/rubbish" => Reply::BytesThenClose(b"SSH-2.0-x\r\n\r\n".into()),
        _ => Reply::BytesThenClose(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf".into()),
    })
    .await;
    let delivered = deliver(http(&server.url("/half"))).await;
    assert_eq!(
        (delivered.status, delivered.body.as_deref()),
        (200, Some("half"))
    );
    assert_eq!(failure(&delivered).0, FailureKind::Broken);
    for path in ["/none", "/rubbish"] {
        let delivered = deliver(http(&server.url(path))).await;
        assert_eq!(
            (delivered.status, failure(&delivered).0),
            (0, FailureKind::Broken)
        );
    }
}

#[tokio::test]
async fn huge_response_is_truncated_without_error() {
    let huge = format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{}",
        2 << 20,
        "ä".repeat(1 << 20)
    );
    let server = Server::start(move |_| Reply::Bytes(huge.clone().into())).await;
    let delivered = deliver(http(&server.url("/"))).await;
    assert_eq!((delivered.status, &delivered.failure), (200, &None));
    let answer = delivered.body.unwrap();
    assert_eq!(answer.len(), 1024);
    assert!(answer.chars().all(|c| c == 'ä'));
}

#[tokio::test]
async fn connect_errors_name_the_cause() {
    let free = TcpListener::bind("127.0.0.1:0")
        .await
        .unwrap()
        .local_addr()
        .unwrap();
    let delivered = deliver(http(&format!("http://{free}/"))).await;
    let refused = format!("connection refused by {free}");
    assert_eq!(
        failure(&delivered),
        (FailureKind::Connect, refused.as_str())
    );

    let server = Server::start(|_| response("200 OK", "")).await;
    let plain = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let https = format!("https://{}/", plain.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = plain.accept().await {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        }
    });
    let delivered = deliver(http(&https)).await;
    assert_eq!(failure(&delivered).0, FailureKind::Connect);
    assert!(
        failure(&delivered)
            .1
            .starts_with("TLS with 127.0.0.1 failed")
    );
    drop(server);
}

#[tokio::test]
async fn guard_checks_addresses_at_connect_time() {
    let server = Server::start(|_| response("200 OK", "")).await;
    let mut settings = settings();
    settings.guard = Guard::default();
    let delivery = HttpDelivery::new(&settings);
    let port = server.address.port();
    for host in [
        "127.0.0.1",
        "localhost",
        "2130706433",
        "0x7f.1",
        "[::ffff:127.0.0.1]",
    ] {
        let delivered = delivery
            .deliver(call(http(&format!("http://{host}:{port}/"))))
            .await;
        let (kind, text) = failure(&delivered);
        assert_eq!(kind, FailureKind::Denied, "{host}: {text}");
        assert!(text.contains("callbacks.allow"), "{host}: {text}");
    }
    settings.guard.allow = vec![Rule::parse("127.0.0.0/8").unwrap()];
    let delivery = HttpDelivery::new(&settings);
    for host in ["127.0.0.1", "localhost"] {
        let delivered = delivery
            .deliver(call(http(&format!("http://{host}:{port}/"))))
            .await;
        assert_eq!(delivered.status, 200, "{host} {delivered:?}");
    }
    assert_eq!(server.requests.lock().unwrap().len(), 2);
}

/// Checks end to end, over a real socket, that each HTTP status from the receiver leads to the
/// right outcome event.
#[tokio::test(flavor = "multi_thread")]
async fn maps_statuses_to_outcome_events() {
    let server = Server::start(|path| match path {
        "/429" => response("429 Slow\r\nretry-after: 7", ""),
        _ => response(&format!("{} Said", &path[1..]), "because"),
    })
    .await;
    let clock = ManualClock::new();
    let log = Arc::new(FakeState::default());
    let (sender, mut outcomes) = tokio::sync::mpsc::channel(16);
    let delivery = Arc::new(HttpDelivery::new(&settings()));
    let executor = Executor::start(settings(), clock.clone(), log.source(), delivery, sender);
    executor.renew_lease(clock.steady() + LEASE);
    let statuses = [200, 204, 202, 301, 404, 410, 429, 489, 500, 503];
    for status in statuses {
        let url = server.url(&format!("/{status}"));
        executor.on_changes(&[log.trigger(status, fence(1, 1), START, &spec(&url))]);
    }
    let mut results_by_status = HashMap::new();
    for _ in statuses {
        let (seq, text, end) = match outcomes.recv().await.unwrap() {
            LogEvent::Done(e) => (e.seq.0, "done".to_owned(), e.end),
            LogEvent::Accepted(e) => (e.seq.0, "accepted".to_owned(), e.end),
            LogEvent::Failed(e) => (e.seq.0, format!("{:?}", e.verdict), e.end),
            other => panic!("{other:?}"),
        };
        assert_eq!(u64::from(end.status), seq);
        assert_eq!(
            end.error.is_some(),
            text.contains(char::is_uppercase),
            "{end:?}"
        );
        results_by_status.insert(seq, text);
    }
    let retry = |ms| format!("Retry {{ not_before: Span({ms}) }}");
    for (status, text) in [
        (200, "done".into()),
        (204, "done".into()),
        (202, "accepted".into()),
        (301, retry(0)),
        (404, retry(0)),
        (410, "Final".into()),
        (429, retry(7_000)),
        (489, "Final".into()),
        (500, retry(0)),
        (503, retry(0)),
    ] {
        assert_eq!(results_by_status[&status], text, "{status}");
    }
    let results = [
        AttemptResult::Done,
        AttemptResult::Accepted,
        AttemptResult::FailedStatus,
    ];
    assert_eq!(results.map(|r| executor.result_count(r)), [2, 1, 7]);
    executor.stop(STOP_GRACE).await;
}

#[tokio::test]
async fn accepts_untidy_headers_up_to_their_limit() {
    // `response` adds one more header.
    for (headers, status) in [
        ("\r\nx-policy: a;\n    b".to_owned(), 200),
        ("\r\nx-policy: a;\nb c".to_owned(), 200),
        ("\r\nx-name : a".to_owned(), 200),
        ("\r\nset-cookie: a".repeat(999), 200),
        ("\r\nset-cookie: a".repeat(1_000), 0),
    ] {
        let server = Server::start(move |_| response(&format!("200 OK{headers}"), "")).await;
        let delivered = deliver(http(&server.url("/"))).await;
        assert_eq!(delivered.status, status, "{delivered:?}");
    }
}

#[tokio::test]
async fn keeps_the_start_of_a_compressed_error() {
    use flate2::Compression;
    use flate2::read::{DeflateEncoder, GzEncoder, ZlibEncoder};

    let text: String = (0..5_000).map(|line| format!("at line {line}\n")).collect();
    let level = Compression::default();
    let encoders: [(&str, &mut dyn std::io::Read); 3] = [
        ("gzip", &mut GzEncoder::new(text.as_bytes(), level)),
        ("Deflate", &mut ZlibEncoder::new(text.as_bytes(), level)),
        ("deflate", &mut DeflateEncoder::new(text.as_bytes(), level)),
    ];
    for (name, encoder) in encoders {
        let mut bytes =
            format!("HTTP/1.1 500 Oops\r\ncontent-encoding: {name}\r\n\r\n").into_bytes();
        encoder.read_to_end(&mut bytes).unwrap();
        let server = Server::start(move |_| Reply::BytesThenClose(bytes.clone())).await;

        let delivered = deliver(http(&server.url("/"))).await;
        assert_eq!(
            delivered.body.as_deref(),
            Some(&text[..limits::ANSWER_KEPT_BYTES])
        );
    }
}
