//! Fuzzing and misbehaving HTTP clients. No input may crash the node or exhaust its memory, and bad
//! input gets a well-formed rejection.

use serde_json::json;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use super::task_helpers::{task, with};
use crate::support::http_client::{self, HttpResponse, connect};
use crate::support::node_process::Node;
use crate::support::ports::closed_url;
use crate::support::{now_ms, wait_for};

/// Placeholder for the webhook URL. It is replaced by a reserved address only after a request has
/// been mutated, so that fuzzing cannot produce the name of another host.
const TARGET: &str = "@target";
const THREADS: u64 = 8;
/// How many bytes the node's resident memory may grow during fuzzing. This allows for accepted
/// tasks and for memory that the allocator retains.
const GROWTH_MAX: u64 = 160 << 20;

/// An xorshift64* RNG. The seed determines all generated requests.
struct FuzzRng(u64);

impl FuzzRng {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_F491_4F6C_DD1D)
    }
    fn below(&mut self, n: usize) -> usize {
        (self.next() >> 16) as usize % n
    }
    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }
    fn pick<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.below(all.len())]
    }
    fn bytes(&mut self, max: usize) -> Vec<u8> {
        let length = self.below(max + 1);
        (0..length).map(|_| self.next() as u8).collect()
    }
}

const METHODS: [&str; 9] = [
    "GET",
    "POST",
    "POST",
    "POST",
    "PATCH",
    "DELETE",
    "PUT",
    "OPTIONS",
    "FROBNICATE",
];

const PATHS: [&str; 25] = [
    "/v1/tasks",
    "/v1/tasks",
    "/v1/tasks",
    "/v1/tasks/fuzz/a",
    "/v1/tasks/fuzz/a/run",
    "/v1/tasks/fuzz/a/run?wait=1ms",
    "/v1/tasks/fuzz/a/done",
    "/v1/tasks/fuzz/a/events",
    "/v1/tasks/fuzz/a/explain",
    "/v1/tasks/fuzz/a/attempts",
    "/v1/tasks/batch",
    "/v1/tasks/submits",
    "/v1/tasks?limit=1&stage=done",
    "/v1/stats",
    "/v1/cluster",
    "/v1/cluster/nodes",
    "/submit",
    "/inner/submit",
    "/uuid",
    "/api/task/done",
    "/done",
    "/execute",
    "/metrics",
    "/openapi.json",
    "/readyz",
];

/// Returns a body that is valid for one of the routes.
fn valid_body(rng: &mut FuzzRng) -> String {
    let id = format!("f{}", rng.below(2_000));
    match rng.below(8) {
        0 => json!({ "appId": "fuzz", "uuid": id, "delay": 3_600_000, "url": TARGET, "headers": { "a": "b" },
            "body": "x", "timeout": 5, "retryCount": 2, "retryInterval": 7 }),
        1 => json!({ "appId": "fuzz", "uuid": id }),
        2 => json!({ "fence": 7, "ok": true, "error": "x", "result": { "a": [1] } }),
        3 => json!({ "again": true }),
        4 => json!({ "delay": "2h", "labels": { "k": null }, "retry": { "attempts": null },
            "target": { "http": { "headers": { "x": null } } } }),
        5 => json!({ "appId": "fuzz", "uuid": id, "delay": 3_600_000, "url": TARGET, "sync": false }),
        _ => json!({ "app": "fuzz", "id": id, "delay": "1h30m", "labels": { "order": "17" },
            "target": { "http": { "method": "PUT", "url": TARGET, "headers": { "x-a": "b" }, "body": { "n": [1, "two", null] },
            "timeout": "10s" } },
            "retry": { "attempts": 5, "backoff": { "exponential": { "first": "1s", "factor": 2, "max": "10m" } },
            "jitter": 0.1, "max_age": "1d" }, "accept_timeout": "1h", "expires_at": 4_102_444_800_000_u64 }),
    }
    .to_string()
}

/// Edge-case JSON values to substitute for numbers and strings.
const EDGE_VALUES: [&str; 22] = [
    "1e400",
    "-1",
    "18446744073709551615",
    "18446744073709551616",
    "1e308",
    "0",
    "0.1",
    "null",
    "true",
    "[]",
    "{}",
    "\"\"",
    "\"\\u0000\"",
    "\"\\ud800\"",
    "\"99999999999d\"",
    "\"9999-12-31T23:59:59Z\"",
    "\"-1s\"",
    "\"\u{202e}\"",
    "NaN",
    "'x'",
    "\"../../etc/passwd\"",
    "99999999999999999999999999999999999999999999999999",
];

fn mutated_body(rng: &mut FuzzRng) -> Vec<u8> {
    let mut body = valid_body(rng).into_bytes();
    for _ in 0..rng.below(4) {
        let at = rng
            .below(body.len().max(1))
            .min(body.len().saturating_sub(1));
        match rng.below(9) {
            0 if !body.is_empty() => body[at] = rng.next() as u8,
            1 if !body.is_empty() => drop(body.remove(at)),
            2 => body.truncate(at),
            3 => {
                let piece = body[at..].to_vec();
                body.extend_from_slice(&piece);
            }
            4 => body.splice(at..at, rng.bytes(20)).for_each(drop),
            5 => body
                .splice(at..at, b"\xff\xc0\x80".iter().copied())
                .for_each(drop),
            _ => replace_value(rng, &mut body),
        }
    }
    body
}

/// Replaces a random JSON value with an edge case.
fn replace_value(rng: &mut FuzzRng, body: &mut Vec<u8>) {
    let colons: Vec<usize> = (0..body.len()).filter(|n| body[*n] == b':').collect();
    if colons.is_empty() {
        return;
    }
    let from = *rng.pick(&colons) + 1;
    let length = body[from..]
        .iter()
        .position(|b| b",}]".contains(b))
        .unwrap_or(0);
    let edge_value = rng.pick(&EDGE_VALUES).bytes();
    body.splice(from..from + length, edge_value).for_each(drop);
}

fn body(rng: &mut FuzzRng, number: u64) -> Vec<u8> {
    let nested = |open: &str, depth: usize| open.repeat(depth).into_bytes();
    match number % 500 {
        0 => nested("[", 100_000),
        1 => nested("{\"a\":", 100_000),
        2 => [
            &br#"{"app":"fuzz","id":"deep","delay":"1h","target":{"http":{"url":"@target","body":"#
                [..],
            &nested("[", 100_000),
            &nested("]", 100_000),
            b"}}}",
        ]
        .concat(),
        3 => vec![b' '; 10 << 20],
        4 => [b"\"".as_slice(), &vec![b'9'; 10 << 20]].concat(),
        5 => vec![b'1'; 900_000],
        6 => rng.bytes(100_000),
        7..100 => Vec::new(),
        100..200 => valid_body(rng).into_bytes(),
        _ => mutated_body(rng),
    }
}

fn path(rng: &mut FuzzRng) -> Vec<u8> {
    let mut path = rng.pick(&PATHS).as_bytes().to_vec();
    for _ in 0..rng.below(6) / 3 {
        let at = 1 + rng.below(path.len());
        let piece: &[u8] = match rng.below(9) {
            0 => b"%00",
            1 => b"/../..",
            2 => b"%ff%fe",
            3 => b"?limit=999999999999999999999",
            4 => b"?cursor=AAAA",
            5 => b"&wait=\xc3\xbc",
            6 => b"//",
            7 => &[b'a'; 5_000],
            _ => b"%",
        };
        let at = at.min(path.len());
        path.splice(at..at, piece.iter().copied()).for_each(drop);
    }
    path
}

/// Generates a random raw HTTP request. Also returns whether its body may be shorter than its
/// headers declare.
fn request(rng: &mut FuzzRng, number: u64) -> (Vec<u8>, bool) {
    let mut body = body(rng, number);
    while let Some(at) = memchr::memmem::find(&body, TARGET.as_bytes()) {
        body.splice(at..at + TARGET.len(), closed_url().bytes())
            .for_each(drop);
    }
    let mut bytes = Vec::new();
    // Usually send the body to the route that accepts it, otherwise to a random route.
    let fitting = ["\"app\"", "\"url\"", "\"appId\"", "\"fence\"", "\"again\""];
    let head = &body[..body.len().min(1_000)];
    let holds = |part: &&str| head.windows(part.len()).any(|w| w == part.as_bytes());
    let route = match fitting.iter().position(holds) {
        _ if rng.one_in(3) => None,
        Some(0) => Some("POST /v1/tasks"),
        Some(1) if holds(&"\"appId\"") => Some("POST /submit"),
        Some(2) => Some("POST /api/task/done"),
        Some(3) => Some("POST /v1/tasks/fuzz/f1/done"),
        Some(4) => Some("POST /v1/tasks/fuzz/f2/run"),
        Some(_) => Some("PATCH /v1/tasks/fuzz/f3"),
        None => None,
    };
    match route {
        Some(route) => bytes.extend_from_slice(route.as_bytes()),
        None => {
            bytes.extend_from_slice(rng.pick(&METHODS).as_bytes());
            bytes.push(b' ');
            bytes.extend(path(rng));
        }
    }
    bytes.extend_from_slice(b" HTTP/1.1\r\nhost: fuzz\r\nconnection: close\r\n");
    let kinds = [
        "application/json",
        "application/json",
        "application/json",
        "application/x-ndjson",
        "text/plain",
        "\u{7f}",
    ];
    if !rng.one_in(4) {
        bytes.extend_from_slice(format!("content-type: {}\r\n", rng.pick(&kinds)).as_bytes());
    }
    match rng.below(12) {
        0 => bytes.extend_from_slice(b"if-match: \"1-1\"\r\n"),
        1 => bytes.extend_from_slice(b"authorization: Bearer \xff\xff\r\n"),
        2 => {
            bytes.extend_from_slice(b"x-junk: ");
            bytes.extend(rng.bytes(200));
            bytes.extend_from_slice(b"\r\n");
        }
        3 => (0..200).for_each(|n| bytes.extend_from_slice(format!("x-{n}: y\r\n").as_bytes())),
        4 => bytes.extend_from_slice(format!("x-long: {}\r\n", "z".repeat(200_000)).as_bytes()),
        _ => {}
    }
    let mut truncated = false;
    let length = match rng.below(60) {
        0 => "-1".to_owned(),
        1 => "99999999999999999999".to_owned(),
        // Declare more bytes than are sent.
        2 => {
            truncated = true;
            (body.len() + 10).to_string()
        }
        _ => body.len().to_string(),
    };
    if rng.one_in(30) {
        truncated = true;
        bytes.extend_from_slice(b"transfer-encoding: chunked\r\n\r\n");
        bytes.extend_from_slice(format!("{:x}\r\n", body.len().max(1)).as_bytes());
        bytes.extend_from_slice(&body);
        let ends = ["\r\n0\r\n\r\n", "zz\r\n"];
        bytes.extend_from_slice(rng.pick(&ends).as_bytes());
    } else {
        bytes.extend_from_slice(format!("content-length: {length}\r\n\r\n").as_bytes());
        bytes.extend_from_slice(&body);
    }
    (bytes, truncated)
}

/// Sends raw bytes and reads the response. With `truncated`, closes the write side first.
fn exchange(to: SocketAddr, bytes: &[u8], truncated: bool) -> Option<HttpResponse> {
    let mut stream = connect(to);
    // The node may reject the request before all of it is sent.
    let _ = stream.write_all(bytes);
    if truncated {
        let _ = stream.shutdown(std::net::Shutdown::Write);
    }
    http_client::read(&mut stream)
}

/// Asserts that the response is a success or a well-formed 4xx.
fn check(bytes: &[u8], response: &HttpResponse) {
    let describe = || {
        let head = String::from_utf8_lossy(&bytes[..bytes.len().min(600)]).into_owned();
        format!("{head}\n→ {} {}", response.status, response.text())
    };
    // A mutation can cut the path down to `/`, which leads to the console.
    let is_console = response.status == 303
        && response
            .header("location")
            .is_some_and(|to| to.ends_with("ui"));
    let served = (200..300).contains(&response.status) || is_console;
    let rejected = (400..500).contains(&response.status);
    assert!(served || rejected, "{}", describe());
    // Invalid HTTP is rejected below the API layer, without a body.
    if rejected && !response.body.is_empty() {
        let json: serde_json::Value =
            serde_json::from_slice(&response.body).unwrap_or_else(|_| panic!("{}", describe()));
        let status = json.get("status").or(json.get("code"));
        assert_eq!(status, Some(&json!(response.status)), "{}", describe());
    }
}

fn resident_bytes(node: &Node) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let line = status
        .lines()
        .find(|line| line.starts_with("VmRSS"))
        .unwrap();
    let kib: u64 = line.split_whitespace().nth(1).unwrap().parse().unwrap();
    kib << 10
}

fn fuzz_round(node: &Node, seed: u64, requests: u64) -> [u64; 3] {
    let work = |thread: u64| {
        let mut rng = FuzzRng(seed << 4 | thread << 1 | 1);
        let mut seen = [0; 3];
        for number in 0..requests / THREADS {
            let (bytes, truncated) = request(&mut rng, number);
            match exchange(node.http, &bytes, truncated) {
                Some(response) => {
                    check(&bytes, &response);
                    seen[usize::from(response.status >= 400)] += 1;
                }
                None => seen[2] += 1,
            }
        }
        seen
    };
    std::thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> = (0..THREADS).map(|n| scope.spawn(move || work(n))).collect();
        let all = threads.into_iter().map(|t| t.join().unwrap());
        all.fold([0; 3], |sum, one| {
            [sum[0] + one[0], sum[1] + one[1], sum[2] + one[2]]
        })
    })
}

#[test]
fn survives_random_requests() {
    random_requests(2_500, 1);
}

#[test]
#[ignore = "soak"]
fn soak_random_requests() {
    random_requests(10_000, now_ms());
}

fn random_requests(requests: u64, default_seed: u64) {
    let node = Node::single(&[]);
    let seed = std::env::var("HOROLOG_TEST_SEED")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(default_seed);
    println!("HOROLOG_TEST_SEED={seed}");
    let started = Instant::now();
    let warm = fuzz_round(&node, seed, requests / 5);
    let before = resident_bytes(&node);
    let rest = fuzz_round(&node, seed.wrapping_add(1), requests * 4 / 5);
    let after = resident_bytes(&node);
    println!(
        "(served, refused, closed): {warm:?} and {rest:?} in {:?}; resident {before} then {after}",
        started.elapsed()
    );
    assert!(node.is_alive(), "{}", node.logs());
    assert!(
        rest[0] > requests / 50 && rest[1] > requests / 10 && rest[2] < requests / 10,
        "expected a mix of served and rejected requests: {rest:?}"
    );
    assert!(
        after < before + GROWTH_MAX,
        "resident {before} then {after}"
    );
    assert!(!node.logs().contains("panicked"), "{}", node.logs());
    node.submit(&with(
        task("after", "a", closed_url()),
        json!({ "delay": "1h" }),
    ));
    node.get("/readyz").expect(200);
}

#[test]
fn times_out_slow_and_silent_clients() {
    let limits = [
        ("HOROLOG_LIMITS_HEAD_TIMEOUT", "500ms"),
        ("HOROLOG_LIMITS_BODY_TIMEOUT", "500ms"),
        ("HOROLOG_LIMITS_CONNECTIONS", "64"),
    ];
    let node = Node::single(&limits);
    // Send the headers slowly, one byte at a time. The node must still time out, because its
    // timeout applies to the whole request head and not to each read.
    let mut slow = connect(node.http);
    wait_for("the slow connection to be closed", || {
        slow.write_all(b"G").err()
    });
    for text in ["", "GET /uuid HT", "GET /uuid HTTP/1.1\r\nhost: a\r\nx: "] {
        let mut stream = connect(node.http);
        stream.write_all(text.as_bytes()).unwrap();
        let mut rest = String::new();
        if let Err(error) = stream.read_to_string(&mut rest) {
            assert_eq!(
                error.kind(),
                std::io::ErrorKind::ConnectionReset,
                "{text:?}"
            );
        }
        assert!(
            rest.is_empty() || rest.starts_with("HTTP/1.1 408"),
            "{rest}"
        );
    }
    let mut stream = connect(node.http);
    stream.write_all(
        b"POST /v1/tasks HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 9\r\n\r\n{",
    )
    .unwrap();
    http_client::read(&mut stream).unwrap().problem(408);
    // Use up the connection limit with clients that send nothing. The node must time them out and
    // then serve the next client.
    let silent: Vec<TcpStream> = (0..200).map(|_| connect(node.http)).collect();
    node.get("/uuid").expect(200);
    drop(silent);
}

#[test]
fn idle_connections_do_not_block_requests() {
    // Use a one-hour timeout, so that idle connections stay open. A request that had to wait for
    // one of them to close would then hang and fail the test.
    let node = Node::single(&[("HOROLOG_LIMITS_HEAD_TIMEOUT", "1h")]);
    let idle: Vec<TcpStream> = (0..1_000).map(|_| connect(node.http)).collect();
    let keep_alive: Vec<TcpStream> = (0..100)
        .map(|_| {
            let mut stream = connect(node.http);
            stream
                .write_all(b"GET /livez HTTP/1.1\r\nhost: a\r\n\r\n")
                .unwrap();
            assert!(stream.read(&mut [0; 1_024]).unwrap() > 0);
            stream
        })
        .collect();
    node.get("/uuid").expect(200);
    node.submit(&with(
        task("idle", "a", closed_url()),
        json!({ "delay": "1h" }),
    ));
    drop((idle, keep_alive));
    node.get("/uuid").expect(200);
}

#[test]
fn responds_to_pipelined_requests_in_order() {
    let node = crate::support::node_process::shared();
    let mut stream = connect(node.http);
    let mut bytes = Vec::new();
    for n in 0..100 {
        let last = if n == 99 { "connection: close\r\n" } else { "" };
        bytes.extend(format!("GET /v1/tasks/row/t{n} HTTP/1.1\r\nhost: a\r\n{last}\r\n").bytes());
    }
    stream.write_all(&bytes).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let positions: Vec<usize> = (0..100)
        .map(|n| text.find(&format!("\"t{n}\"")).unwrap())
        .collect();
    assert!(positions.is_sorted());
    assert_eq!(text.matches("HTTP/1.1 404").count(), 100);
}

#[test]
fn handles_deep_json_and_huge_numbers() {
    let node = crate::support::node_process::shared();
    let url = closed_url();
    let send = |body: &str| http_client::send(node.http, "POST", "/v1/tasks", &[], body.as_bytes());
    let deep = "[".repeat(100_000);
    send(&deep).problem(400);
    // This body is also invalid JSON, but the node notices the unknown field `a` first and responds
    // with 422.
    send(&"{\"a\":".repeat(100_000)).problem(422);
    for number in ["1e400", "1e308", "18446744073709551616", "-1", "NaN"] {
        let body =
            format!(r#"{{"app":"deep","delay":{number},"target":{{"http":{{"url":"{url}"}}}}}}"#);
        let status = send(&body).status;
        assert!(status == 400 || status == 422, "{number}: {status}");
    }
    // An array must not be accepted as a struct with positional fields.
    for list in [
        r#"["deep","x",null,"1h",{"http":{"url":"http://a"}}]"#,
        "[]",
        "[[]]",
    ] {
        send(list).problem(422);
    }
    // A task's JSON body is stored verbatim, even if it is deeply nested or has numbers too large
    // for a float.
    let body = format!("[1e400,{deep}{}]", "]".repeat(100_000));
    let submission = format!(
        r#"{{"app":"deep","id":"a","delay":"1h","target":{{"http":{{"url":"{url}","body":{body}}}}}}}"#
    );
    assert!(send(&submission).expect(201).text().contains(&body));
    for rest in ["", "/events", "/explain"] {
        node.get(&format!("/v1/tasks/deep/a{rest}")).expect(200);
    }
    assert!(
        node.get("/v1/tasks?app=deep")
            .expect(200)
            .text()
            .contains(&body)
    );
    // The CLI must also be able to print the task with the deeply nested body.
    let output = node.cli(&["task", "get", "deep", "a", "--json"]);
    assert!(output.code == Some(0) && output.stdout.contains(&body));
    let output = node.cli(&["task", "get", "deep", "a"]);
    assert!(
        output.code == Some(0) && output.stdout.contains("scheduled"),
        "{}",
        output.stdout
    );
    let output = node.cli(&["task", "list", "--app", "deep"]);
    assert!(
        output.code == Some(0) && output.stdout.contains("scheduled"),
        "{}",
        output.stdout
    );
}
