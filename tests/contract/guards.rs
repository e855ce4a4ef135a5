//! Authentication, the address guard for deliveries (SSRF protection), and the access log.

use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::Write as _;
use std::net::{IpAddr, ToSocketAddrs};

use super::task_helpers::{task, with};
use crate::support::http_client::{HttpResponse, connect, read, send};
use crate::support::mock_webhook_receiver::{Receiver, receiver};
use crate::support::node_process::{Node, cli};
use crate::support::ports::{closed_url, free_address};
use crate::support::{skip, wait_for};

const TOKEN: (&str, &str) = ("HOROLOG_API_TOKEN", "t0ken");
const SECRET: (&str, &str) = ("HOROLOG_CLUSTER_SECRET", "s3cret");

fn request(
    node: &Node,
    method: &str,
    path: &str,
    bearer: Option<&str>,
    body: &Value,
) -> HttpResponse {
    let bearer = bearer.map(|b| format!("Bearer {b}"));
    let mut headers = vec![("content-type", "application/json")];
    headers.extend(bearer.as_deref().map(|b| ("authorization", b)));
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    send(node.http, method, path, &headers, body.as_bytes())
}

#[test]
fn each_route_requires_its_credential() {
    let node = Node::single(&[TOKEN, SECRET, ("HOROLOG_CALLBACKS_PRIVATE", "true")]);
    for path in ["/livez", "/readyz"] {
        node.get(path).expect(200);
    }
    for (method, path) in [
        ("GET", "/v1/tasks"),
        ("POST", "/v1/tasks"),
        ("POST", "/v1/tasks/batch"),
        ("POST", "/v1/tasks/submits"),
        ("GET", "/v1/cluster"),
        ("POST", "/v1/cluster/nodes"),
        ("DELETE", "/v1/cluster/nodes/1"),
        ("POST", "/v1/cluster/nodes/1/replace"),
        ("POST", "/v1/cluster/lead"),
        ("PUT", "/v1/cluster/timing"),
        ("GET", "/v1/stats"),
        ("POST", "/submit"),
        ("GET", "/uuid"),
        ("POST", "/api/task/done"),
        ("GET", "/metrics"),
        ("GET", "/openapi.json"),
        ("GET", "/nowhere"),
        ("POST", "/inner/submit"),
        ("POST", "/execute"),
        ("POST", "/done"),
        ("POST", "/shard/create"),
    ] {
        let is_internal = ["/inner", "/exec", "/done", "/shard"]
            .iter()
            .any(|p| path.starts_with(p));
        let (right, wrong) = if is_internal {
            (SECRET.1, "t0ken")
        } else {
            ("t0ken", SECRET.1)
        };
        for bearer in [None, Some(wrong), Some("t0ken2"), Some("")] {
            let rejected = request(&node, method, path, bearer, &Value::Null);
            assert_eq!(rejected.status, 401, "{path} {bearer:?}");
            assert_eq!(rejected.header("www-authenticate"), Some("Bearer"));
            assert!(!rejected.text().contains(right), "{}", rejected.text());
        }
        let accepted = request(&node, method, path, Some(right), &Value::Null);
        assert_ne!(accepted.status, 401, "{path}");
    }
    let rejected = request(&node, "POST", "/submit", None, &Value::Null).json();
    assert_eq!(
        (&rejected["code"], &rejected["success"]),
        (&json!(401), &json!(false))
    );
    request(&node, "GET", "/v1/tasks", None, &Value::Null).problem(401);
    // The task's history records which authenticated caller submitted it.
    let submission = with(task("a-by", "a", closed_url()), json!({ "delay": "1h" }));
    request(&node, "POST", "/v1/tasks", Some("t0ken"), &submission).expect(201);
    let events = request(
        &node,
        "GET",
        "/v1/tasks/a-by/a/events",
        Some("t0ken"),
        &Value::Null,
    )
    .json();
    assert_eq!(events["events"][0]["by"], "token");
    assert!(!node.logs().contains("t0ken") && !node.logs().contains("s3cret"));
    // The CLI sends the token.
    let args = [
        "task",
        "get",
        "a-by",
        "a",
        "--json",
        "--server",
        &node.url(),
    ];
    assert_eq!(cli(&args, &[]).code, Some(1));
    assert_eq!(cli(&args, &[("HOROLOG_TOKEN", "t0ken")]).json()["id"], "a");
}

#[test]
fn public_listener_requires_token_and_secret() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().to_str().unwrap();
    let http = free_address().port();
    let peer = free_address();
    let everywhere = format!("0.0.0.0:{http}");
    let peer = peer.to_string();
    let args = [
        "serve",
        "--id",
        "1",
        "--dir",
        dir,
        "--http",
        &everywhere,
        "--peer",
        &peer,
    ];
    for (env, missing) in [
        (&[][..], &["cluster.secret", "api.token"][..]),
        (&[TOKEN], &["cluster.secret"]),
        (&[SECRET], &["api.token"]),
    ] {
        let output = cli(&args, env);
        assert_eq!(output.code, Some(1), "{output:?}");
        assert!(
            missing.iter().all(|name| output.stderr.contains(name)),
            "{output:?}"
        );
        assert!(output.stdout.is_empty());
    }
    let output = cli(&args, &[TOKEN, ("HOROLOG_CLUSTER_SECRET", "short")]);
    assert_eq!(output.code, Some(1));
    assert!(
        output.stderr.contains("fewer than 6 characters"),
        "{output:?}"
    );
    let args = [
        "serve",
        "--id",
        "1",
        "--dir",
        dir,
        "--http",
        "127.0.0.1:0",
        "--peer",
        "0.0.0.0:0",
    ];
    assert_eq!(cli(&args, &[]).code, Some(1));
}

#[test]
fn rotates_token_without_downtime() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    std::fs::write(&file, "old\n").unwrap();
    let node = Node::single(&[("HOROLOG_API_TOKEN_FILE", file.to_str().unwrap())]);
    let status = |token: &str| request(&node, "GET", "/v1/stats", Some(token), &Value::Null).status;
    let change = |text: &str, token: &str, becomes: u16, valid_token: &str| {
        std::fs::write(&file, text).unwrap();
        node.signal(Signal::HUP);
        wait_for("the change", || {
            assert_eq!(status(valid_token), 200, "{text:?}");
            (status(token) == becomes).then_some(())
        });
    };
    assert_eq!((status("old"), status("new")), (200, 401));
    change("old\nnew\n", "new", 200, "old");
    change("new\n", "old", 401, "new");
    // Reloading an empty token file fails, and the tokens loaded earlier stay valid.
    std::fs::write(&file, "").unwrap();
    node.signal(Signal::HUP);
    wait_for("the error to be logged", || {
        node.logs().contains("api.token_file: ").then_some(())
    });
    assert_eq!((status("new"), status("")), (200, 401));
}

#[test]
fn metrics_and_internal_routes_have_separate_tokens() {
    let node = Node::single(&[
        TOKEN,
        SECRET,
        ("HOROLOG_API_METRICS_TOKEN", "m3trics"),
        ("HOROLOG_API_INTERNAL_TOKEN", "1nternal"),
    ]);
    for (path, bearer, status) in [
        ("/metrics", "m3trics", 200),
        ("/metrics", "t0ken", 200),
        ("/v1/stats", "m3trics", 401),
        ("/v1/cluster", "m3trics", 401),
        ("/shard/pop?id=none", "m3trics", 401),
        ("/shard/pop?id=none", SECRET.1, 401),
        ("/shard/pop?id=none", "1nternal", 404),
    ] {
        let response = request(&node, "GET", path, Some(bearer), &Value::Null);
        assert_eq!(
            response.status,
            status,
            "{path} {bearer}: {}",
            response.text()
        );
    }
}

/// A node without an API token must reject requests that a malicious web page could cause. The test
/// sends the headers that a browser sends in cross-site requests and under DNS rebinding.
#[test]
fn node_without_token_rejects_cross_site_requests() {
    let node = Node::single(&[("HOROLOG_API_HOSTS", "jobs.example.com")]);
    let submission = task("a-page", "a", closed_url());
    let request = |method: &str, path: &str, headers: &[(&str, &str)]| {
        let mut head = format!("{method} {path} HTTP/1.1\r\nconnection: close\r\n");
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        let body = if method == "POST" {
            submission.to_string()
        } else {
            String::new()
        };
        head.push_str(&format!("content-length: {}\r\n\r\n{body}", body.len()));
        let mut stream = connect(node.http);
        stream.write_all(head.as_bytes()).unwrap();
        read(&mut stream).unwrap().status
    };
    let address = node.http.to_string();
    let own = ("host", address.as_str());
    for (host, status) in [
        ("evil.example", 403),
        ("jobs.example.com", 200),
        ("localhost", 200),
        ("host.docker.internal:7400", 200),
        ("192.168.1.5:80", 200),
    ] {
        assert_eq!(
            request("GET", "/v1/tasks", &[("host", host)]),
            status,
            "{host}"
        );
        assert_eq!(request("GET", "/readyz", &[("host", host)]), 200, "{host}");
    }
    let evil = ("origin", "http://evil.example");
    assert_eq!(request("POST", "/v1/tasks", &[own, evil]), 403);
    let image = [own, ("sec-fetch-site", "cross-site")];
    assert_eq!(request("GET", "/shard/pop?id=default", &image), 403);
    node.get("/v1/tasks/a-page/a").problem(404);
}

#[test]
fn reports_unknown_settings() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("horolog.toml");
    std::fs::write(&file, "[callbacks]\nper_tagret = 3\n").unwrap();
    let args = ["serve", "--config", file.to_str().unwrap()];
    let output = cli(&args, &[]);
    assert_eq!(output.code, Some(1));
    assert!(output.stderr.contains("callbacks.per_tagret"), "{output:?}");
    let output = cli(&["serve"], &[("HOROLOG_CALLBACKS_PER_TAGRET", "3")]);
    assert_eq!(output.code, Some(1));
    assert!(
        output.stderr.contains("HOROLOG_CALLBACKS_PER_TAGRET"),
        "{output:?}"
    );
}

#[test]
fn reads_secrets_from_files() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    std::fs::write(&file, "t0ken\n").unwrap();
    let node = Node::single(&[("HOROLOG_API_TOKEN_FILE", file.to_str().unwrap())]);
    request(&node, "GET", "/v1/stats", None, &Value::Null).problem(401);
    request(&node, "GET", "/v1/stats", Some("t0ken"), &Value::Null).expect(200);
    // Without a cluster secret, the API token also protects the internal routes.
    assert_eq!(
        request(&node, "POST", "/done", None, &Value::Null).status,
        401
    );
}

/// Returns a host name of this machine that resolves only to private addresses.
fn private_name() -> Option<String> {
    let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    let own = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let listed = hosts.lines().flat_map(|line| {
        line.split('#')
            .next()
            .unwrap_or("")
            .split_whitespace()
            .skip(1)
    });
    let mut names = listed
        .chain([own.trim()])
        .filter(|n| !n.is_empty() && !n.contains("localhost.") && *n != "localhost");
    let is_private = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_private(),
        IpAddr::V6(ip) => ip.is_loopback(),
    };
    let found = names.find(|name| {
        let all = (*name, 80)
            .to_socket_addrs()
            .map(Vec::from_iter)
            .unwrap_or_default();
        !all.is_empty() && all.iter().all(|address| is_private(address.ip()))
    });
    found.map(str::to_owned)
}

#[test]
fn public_node_blocks_private_targets() {
    let node = Node::listening("0.0.0.0", &[TOKEN, SECRET]);
    let port = receiver().address.port();
    let submit = |id: &str, url: &str| {
        request(
            &node,
            "POST",
            "/v1/tasks",
            Some("t0ken"),
            &task("a-guard", id, url),
        )
    };
    for url in [
        format!("http://127.0.0.1:{port}/"),
        format!("http://localhost:{port}/"),
        format!("http://[::1]:{port}/"),
        format!("http://2130706433:{port}/"),
        format!("http://0x7f.1:{port}/"),
        format!("http://[::ffff:127.0.0.1]:{port}/"),
    ] {
        let detail = submit("literal", &url).problem(422);
        assert!(detail.contains("callbacks.allow"), "{url}: {detail}");
    }
    // Forbidden target addresses are also rejected by the legacy submit route and by task updates.
    let legacy = json!({ "appId": "a-guard", "url": receiver().url("/a-guard") });
    assert_eq!(
        request(&node, "POST", "/submit", Some("t0ken"), &legacy).status,
        422
    );
    let fine = with(
        task("a-guard", "fine", "http://receiver.invalid/"),
        json!({ "delay": "1h" }),
    );
    request(&node, "POST", "/v1/tasks", Some("t0ken"), &fine).expect(201);
    let patch = json!({ "target": { "http": { "url": receiver().url("/a-guard") } } });
    request(
        &node,
        "PATCH",
        "/v1/tasks/a-guard/fine",
        Some("t0ken"),
        &patch,
    )
    .problem(422);
    // A target URL with a host name is accepted when the task is submitted. The address that it
    // resolves to is checked at delivery.
    let Some(name) = private_name() else {
        skip(
            "a host name with a private address",
            "add one to /etc/hosts",
        );
        return;
    };
    let once = json!({ "retry": { "attempts": 1 } });
    let named = with(
        task("a-guard", "named", &format!("http://{name}:{port}/a-guard")),
        once,
    );
    request(&node, "POST", "/v1/tasks", Some("t0ken"), &named).expect(201);
    let dead = wait_for("the task to be dead", || {
        let now = request(
            &node,
            "GET",
            "/v1/tasks/a-guard/named",
            Some("t0ken"),
            &Value::Null,
        )
        .json();
        (now["stage"] == "dead").then_some(now)
    });
    assert!(
        dead["error"].as_str().unwrap().contains("callbacks.allow"),
        "{dead}"
    );
    assert!(receiver().seen("/a-guard").is_empty());
}

/// A node that requires an API token must not deliver to private addresses, even if it listens only
/// on loopback: it may still be publicly reachable through a local TLS proxy.
#[test]
fn token_blocks_private_targets_on_loopback() {
    let url = receiver().url("/a-token");
    let submit = |settings: &[(&str, &str)]| {
        let node = Node::single(settings);
        request(
            &node,
            "POST",
            "/v1/tasks",
            Some("t0ken"),
            &task("a-token", "a", &url),
        )
    };
    let detail = submit(&[TOKEN]).problem(422);
    assert!(detail.contains("callbacks.allow"), "{detail}");
    let named = ("HOROLOG_CALLBACKS_ALLOW", "localhost,*.localhost");
    submit(&[TOKEN, named]).problem(422);
    assert!(receiver().seen("/a-token").is_empty());
    submit(&[TOKEN, ("HOROLOG_CALLBACKS_PRIVATE", "true")]).expect(201);
}

#[test]
fn delivers_to_allow_listed_targets() {
    let allow = ("HOROLOG_CALLBACKS_ALLOW", "127.0.0.1");
    let node = Node::listening("0.0.0.0", &[TOKEN, SECRET, allow]);
    let port = receiver().address.port();
    for (id, host) in [("address", "127.0.0.1"), ("name", "localhost")] {
        let hook = format!("/a-allowed-{id}");
        let submission = task("a-allow", id, &format!("http://{host}:{port}{hook}"));
        request(&node, "POST", "/v1/tasks", Some("t0ken"), &submission).expect(201);
        receiver().wait(&hook, 1);
    }
    let elsewhere = Receiver::at("127.0.0.2:0");
    let other = task("a-allow", "other", &elsewhere.url);
    request(&node, "POST", "/v1/tasks", Some("t0ken"), &other).problem(422);
}

#[test]
fn rejects_deny_listed_targets_on_loopback() {
    let node = Node::single(&[("HOROLOG_CALLBACKS_DENY", "127.0.0.2,localhost")]);
    let by_address = Receiver::at("127.0.0.2:0");
    let by_name = format!("http://localhost:{}/a-deny", receiver().address.port());
    for url in [&by_address.url, &by_name] {
        let detail = node
            .post("/v1/tasks", &task("a-deny", "a", url))
            .problem(422);
        assert!(detail.contains("callbacks.deny"), "{detail}");
    }
}

#[test]
fn access_log_records_each_request() {
    let dir = tempfile::tempdir().unwrap();
    let logs = dir.path().join("logs");
    let node = Node::single(&[("HOROLOG_ACCESS_LOG_DIR", logs.to_str().unwrap())]);
    node.get("/uuid").expect(200);
    node.get("/v1/tasks/nobody/nothing?read=local").problem(404);
    node.post("/v1/tasks", &json!({})).problem(422);
    node.get("/%0aforged").problem(404);
    let lines = wait_for("the access log lines", || {
        // The log rotates at midnight, so there may be two files.
        let mut text = String::new();
        for file in std::fs::read_dir(&logs).ok()?.flatten() {
            let name = file.file_name().into_string().unwrap();
            let day = name.strip_prefix("access.")?.strip_suffix(".log")?;
            assert_eq!(day.len(), "2026-01-31".len(), "{name}");
            text += &std::fs::read_to_string(file.path()).unwrap();
        }
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.iter().any(|l| l.contains("forged")).then_some(lines)
    });
    for part in [
        "loopback GET /uuid 200",
        "loopback GET /v1/tasks/nobody/nothing 404",
        "loopback POST /v1/tasks 422",
        "GET /%0aforged 404",
    ] {
        assert_eq!(
            lines.iter().filter(|line| line.contains(part)).count(),
            1,
            "{part} in {lines:?}"
        );
    }
    assert!(
        lines
            .iter()
            .all(|line| line.starts_with("20") && line.ends_with("ms")),
        "{lines:?}"
    );
}
