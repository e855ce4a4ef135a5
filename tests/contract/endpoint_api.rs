//! Managing endpoints through the API and the CLI.

use horolog::api::response_types::{EndpointPage, EndpointView};
use serde_json::{Value, json};

use super::task_helpers::{task, with};
use crate::support::endpoint_helpers::endpoint_path;
use crate::support::mock_webhook_receiver::receiver;
use crate::support::node_process::{cli, shared};

#[test]
fn creates_updates_and_deletes_with_versions() {
    let node = shared();
    let app = "e-crud";
    let path = endpoint_path("e-crud");
    let put = |tag: &str, body: &Value| node.send("PUT", &path, &[("if-match", tag)], body);
    let settings = json!({
        "url": receiver().url("/e-crud"), "rate": "5/s", "burst": 2, "concurrency": 3,
        "per_key": { "label": "order", "rate": "1/s", "ordered": true },
        "statuses": { "success": [202], "permanent": [400], "retry_uncounted": [409] },
    });
    node.get(&path).problem(404);
    node.post(&format!("{path}/pause"), &json!({})).problem(404);
    put("*", &settings).problem(412);
    let created = put("\"0\"", &settings).expect(200);
    let etag = created.header("etag").unwrap();
    assert_eq!(etag, format!("\"{}\"", created.index()));
    assert_eq!(node.endpoint(app)["settings"], settings);
    assert_eq!(put(etag, &settings).expect(200).header("etag"), Some(etag));

    let paused = node.endpoint_action(app, "pause")["paused"].clone();
    assert!(paused["since"].is_string(), "{paused}");
    put(etag, &settings).problem(412);
    let minimal = json!({ "url": settings["url"] });
    let replaced = node.put_endpoint(app, &minimal).expect(200).json();
    assert_eq!(
        (&replaced["settings"], &replaced["paused"]),
        (&minimal, &paused)
    );
    let typed: EndpointView = serde_json::from_str(&replaced.to_string()).unwrap();
    assert_eq!(json!(typed), replaced);

    node.send("DELETE", &path, &[("if-match", etag)], &Value::Null)
        .problem(412);
    node.delete(&path).expect(200);
    node.delete(&path).problem(404);
}

#[test]
fn rejects_invalid_settings() {
    let node = shared();
    let url = receiver().url("/e-invalid");
    let oauth2 = |extra| {
        let client = json!({ "token_url": url, "client_id": "a", "client_secret": "s3cret" });
        json!({ "credentials": { "oauth2": with(client, extra) } })
    };
    let headers = |headers| json!({ "credentials": { "headers": headers } });
    let mut conflicting = oauth2(json!({}));
    conflicting["credentials"]["headers"] = json!({ "Authorization": "s3cret" });
    let oversized = (0..9).map(|n| (format!("x-{n}"), json!("x".repeat(8_000))));
    for (extra, expected) in [
        (json!({ "url": format!("{url}?a=1") }), "query"),
        (json!({ "url": format!("{url}#a") }), "fragment"),
        (json!({ "url": format!("{url}/*") }), "wildcards"),
        (json!({ "url": format!("{url}/../a") }), "dot segments"),
        (json!({ "url": format!("{url}%2Fa") }), "encoded slashes"),
        (json!({ "url": url.replace("http", "ftp") }), "scheme"),
        (
            json!({ "url": url.replace("//", "//a:s3cret@") }),
            "password",
        ),
        (json!({ "rate": "0/s" }), "invalid rate"),
        (json!({ "concurrency": 0 }), "at least 1"),
        (json!({ "burst": 5 }), "without `rate`"),
        (json!({ "paused": true }), "unknown field"),
        (json!({ "per_key": { "ordered": true } }), "label"),
        (
            json!({ "per_key": { "label": "", "ordered": true } }),
            "empty",
        ),
        (json!({ "per_key": { "label": "a" } }), "needs `rate`"),
        (
            json!({ "per_key": { "label": "a", "ordered": true, "concurrency": 2 } }),
            "exceed 1",
        ),
        (json!({ "statuses": { "success": [100] } }), "200 to 599"),
        (
            json!({ "statuses": { "success": [404], "permanent": [404] } }),
            "already in",
        ),
        (json!({ "credentials": "s3cret" }), "expected"),
        (json!({ "credentials": { "header": {} } }), "unknown field"),
        (headers(json!("s3cret")), "`headers`: expected"),
        (headers(json!({ "host": "s3cret" })), "reserved"),
        (headers(json!({ "x": "s3cret\nmore" })), "not allowed"),
        (headers(json!({ "x": "s3cret", "X": "s3cret" })), "twice"),
        (headers(json!({ "x": "***" })), "no value is stored"),
        (
            headers(Value::Object(oversized.collect())),
            "bytes when stored",
        ),
        (
            oauth2(json!({ "client_secret": null })),
            "no value is stored",
        ),
        (
            oauth2(json!({ "client_auth": "s3cret" })),
            "`basic` or `body`",
        ),
        (oauth2(json!({ "scopes": ["a b"] })), "not a scope"),
        (
            oauth2(json!({ "params": { "grant_type": "x" } })),
            "other fields",
        ),
        (conflicting, "conflicts"),
    ] {
        let response = node.put_endpoint("e-invalid", &with(json!({ "url": url }), extra));
        let detail = response.problem(422);
        assert!(
            detail.contains(expected) && !detail.contains("s3cret"),
            "{expected}: {detail}"
        );
    }
    let bad_name = "/v1/apps/e-invalid/endpoints/a%20b";
    let detail = node
        .send("PUT", bad_name, &[], &json!({ "url": url }))
        .problem(422);
    assert!(detail.contains("endpoint name"), "{detail}");
    node.get(&endpoint_path("e-invalid")).problem(404);
}

#[test]
fn lists_in_pages_and_rejects_duplicate_urls() {
    let node = shared();
    let put = |app: &str, name: &str, path: &str| {
        let settings = json!({ "url": receiver().url(path) });
        node.send(
            "PUT",
            &format!("/v1/apps/{app}/endpoints/{name}"),
            &[],
            &settings,
        )
    };
    for (name, path) in [("c", "/e-list"), ("a", "/e-list/a"), ("b", "/e-list/b")] {
        put("e-list", name, path).expect(200);
    }
    assert!(
        put("e-list", "d", "/e-list/%61/")
            .problem(409)
            .contains("\"a\"")
    );
    put("e-list", "b", "/e-list/a").problem(409);
    put("e-list2", "d", "/e-list/a").expect(200);

    let page = |query: &str| {
        let response = node.get(&format!("/v1/apps/e-list/endpoints?{query}"));
        let page: EndpointPage = serde_json::from_str(&response.expect(200).text()).unwrap();
        let names: String = page.endpoints.into_iter().map(|e| e.name).collect();
        (names, page.next)
    };
    let (first, next) = page("limit=2");
    assert_eq!(first, "ab");
    assert_eq!(
        page(&format!("cursor={}", next.unwrap())),
        ("c".into(), None)
    );
    assert_eq!(page("limit=3"), ("abc".into(), None));
}

#[test]
fn cli_manages_endpoints() {
    let node = shared();
    let app = "e-cli";
    let url = receiver().url("/e-cli");
    let server = node.url();
    let env = [("HOROLOG_SERVER", &*server), ("API_KEY", "from-env")];
    let try_run = |line: &str| {
        let args: Vec<&str> = ["endpoint"].into_iter().chain(line.split(' ')).collect();
        cli(&args, &env)
    };
    let run = |line: &str| {
        let output = try_run(line);
        assert_eq!(output.code, Some(0), "{output:?}");
        output
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "from-file\r\n  \n").unwrap();
    let file = file.path().display();

    assert!(
        try_run("set e-cli hooks --rate 5/s")
            .stderr
            .contains("--url")
    );
    let created = run(&format!(
        "set e-cli hooks --url {url} --rate 50/s --burst 2 --header-env X-A=API_KEY"
    ));
    assert!(created.stderr.contains("unencrypted"), "{created:?}");
    assert_eq!(try_run("set e-cli hooks --key-rate 1/s").code, Some(2));
    assert!(
        try_run("set e-cli hooks --header-env x=UNSET")
            .stderr
            .contains("UNSET")
    );
    run(&format!(
        "set e-cli hooks --header-file x-b={file} --success 202,409"
    ));
    run("set e-cli hooks --rate none --key-label order --key-ordered");
    let expected = json!({
        "url": url, "per_key": { "label": "order", "ordered": true },
        "statuses": { "success": [202, 409] },
        "credentials": { "headers": { "x-a": "***", "x-b": "***" } },
    });
    assert_eq!(run("show e-cli hooks --json").json()["settings"], expected);
    node.submit(&task(app, "a", &url));
    let seen = receiver().wait("/e-cli", 1).remove(0);
    assert_eq!(
        (seen.header("x-a"), seen.header("x-b")),
        ("from-env", "from-file")
    );

    run(&format!(
        "set e-cli hooks --remove headers --oauth2-token-url {url} --oauth2-client-id id \
         --oauth2-secret-env API_KEY --oauth2-scope a --oauth2-param audience=api"
    ));
    let oauth2 = json!({
        "token_url": url, "client_id": "id", "client_secret": "***", "single_token": true, "client_auth": "basic",
        "scopes": ["a"], "params": { "audience": "api" },
    });
    assert_eq!(
        node.endpoint(app)["settings"]["credentials"],
        json!({ "oauth2": oauth2 })
    );

    assert!(
        run("pause e-cli hooks --reason upgrade")
            .stdout
            .contains("upgrade")
    );
    assert!(run("list e-cli").stdout.contains(&url));
    assert!(run("resume e-cli hooks --json").json()["paused"].is_null());
    run("delete e-cli hooks");
    assert_eq!(try_run("get e-cli hooks").code, Some(1));
}
