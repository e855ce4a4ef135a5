//! An isolated token sees and uses nothing of other applications, on any route or page.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::task_helpers::with;
use super::token_client::{Caller, SETTINGS, queue_task};
use crate::support::mock_webhook_receiver::{Reply, receiver};
use crate::support::node_process::Node;
use crate::support::{now_ms, wait_for};

/// The other application. It sorts between the two that the token covers.
const OTHER: &str = "museum";
/// Occurs in every name, payload and reason of the other application, but in no request.
const SECRET: &str = "s3cret";

fn isolated(admin: &Caller, name: &str, role: &str, apps: &[&str]) -> Caller {
    let body =
        json!({ "name": name, "role": role, "apps": apps, "isolated": true, "queues": ["eu-*"] });
    let created = admin.send("POST /v1/tokens", &body).expect(201).json();
    let token = created["token"].as_str().unwrap().to_owned();
    Caller {
        token,
        ..admin.clone()
    }
}

fn schedule(id: &str, queue: &str) -> Value {
    json!({ "id": id, "crons": ["0 * * * *"], "target": { "queue": queue } })
}

/// Gives `app` one of everything, with `mark` in each. Its task, schedule and endpoint `x` can be
/// addressed without knowing the mark.
fn populate(admin: &Caller, app: &str, mark: &str) {
    let send = |route: &str, body: Value| {
        let response = admin.send(route, &body);
        assert!(response.is_ok(), "{route}: {}", response.text());
        response.json()
    };
    let queue = if app == OTHER { mark } else { app };
    let labels = json!({ "labels": { "kind": "any", "mark": mark } });
    let message = mark.as_bytes().to_vec();
    let url = receiver().on(&format!("/isolated/{mark}"), move |_| {
        Reply::Body(500, message.clone())
    });
    send(
        &format!("PUT /v1/apps/{app}/endpoints/x"),
        json!({ "url": url }),
    );
    send(
        &format!("PUT /v1/apps/{app}/notification-rules/x"),
        json!({ "url": url, "failures": 100 }),
    );
    send(&format!("POST /v1/apps/{app}/keys"), Value::Null);
    for id in ["x", mark] {
        let target = json!({ "http": { "url": url, "body": mark } });
        let dead = json!({ "app": app, "id": id, "target": target, "retry": { "attempts": 1 } });
        send("POST /v1/tasks", with(dead, labels.clone()));
        let plan = with(schedule(&format!("{app}.{id}"), queue), labels.clone());
        send(
            "POST /v1/schedules",
            with(plan, json!({ "calendars": { "except": ["x"] } })),
        );
        send(&format!("POST /v1/schedules/{app}.{id}/run"), Value::Null);
        wait_for("a dead task", || {
            let task = send(&format!("GET /v1/tasks/{app}/{id}"), Value::Null);
            (task["stage"] == "dead").then_some(())
        });
    }
    let poll = json!({ "worker": format!("w-{mark}"), "queues": [queue], "wait": "30s" });
    assert!(send("POST /v1/leases", poll)["tasks"][0].is_object());
    send(
        &format!("POST /v1/apps/{app}/pause"),
        json!({ "reason": mark }),
    );
    let overdue = with(queue_task(app, &format!("late-{mark}"), queue), labels);
    send(
        "POST /v1/tasks",
        with(overdue, json!({ "due_at": now_ms() - 60_000 })),
    );
}

fn cluster_with_three_apps() -> (Node, Caller) {
    let node = Node::single(&SETTINGS);
    let admin = Caller::admin(&node);
    let calendar = json!({ "dates": ["2020-01-01"] });
    assert!(admin.send("PUT /v1/calendars/x", &calendar).is_ok());
    for (app, mark) in [("billing", "own-b"), (OTHER, SECRET), ("shop", "own-s")] {
        populate(&admin, app, mark);
    }
    (node, admin)
}

/// Returns the paths to request for one operation of the OpenAPI document: addressing the other
/// application and the caller's own, each with every kind of query that the operation takes.
fn paths(route: &str, operation: &Value) -> Vec<String> {
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    let names: Vec<_> = parameters
        .filter(|p| p["in"] == "query")
        .map(|p| p["name"].as_str().unwrap())
        .collect();
    let takes = |pair: &&str| {
        let name = pair.split('=').next().unwrap();
        names.contains(&if name.starts_with("label.") {
            "label.KEY"
        } else {
            name
        })
    };
    let at = format!("at={}&apps=100&fires=5&payload=true&follow=false", now_ms());
    let always = if names.contains(&"follow") {
        at + "&from=oldest"
    } else {
        at
    };
    let mut paths = Vec::new();
    for app in [OTHER, "shop"] {
        let segments = route.split('/').map(|segment| match segment {
            "{app}" => app.to_owned(),
            "{id}" if route.starts_with("/v1/schedules") => format!("{app}.x"),
            "{queue}" if app == "shop" => app.to_owned(),
            _ if segment.starts_with('{') => "x".to_owned(),
            _ => segment.to_owned(),
        });
        let path = segments.collect::<Vec<_>>().join("/");
        let of_app = format!("app={app}&group={app}&schedule={app}.x");
        let labelled = format!("{of_app}&label.kind=any");
        let by_time = "stage=dead&order=time";
        for query in [
            "",
            &of_app,
            &labelled,
            "label.kind=any",
            "id=s",
            "limit=1",
            by_time,
        ] {
            let pairs: Vec<_> = always
                .split('&')
                .chain(query.split('&'))
                .filter(takes)
                .collect();
            paths.push(format!("{path}?{}", pairs.join("&")));
        }
    }
    paths.sort();
    paths.dedup();
    paths
}

/// Returns request bodies that would read or change the other application's data.
fn bodies(method: &str, route: &str) -> Vec<Value> {
    let bulk = |actions: &[&str]| {
        let body = |action| json!({ "filter": {}, "action": action, "dry_run": true });
        actions.iter().map(body).collect()
    };
    match (method, route) {
        ("GET" | "DELETE", _) => vec![Value::Null],
        (_, "/v1/tasks" | "/v1/tasks/batch") => vec![queue_task(OTHER, "x", "shop")],
        (_, "/v1/tasks/submits") => {
            vec![json!({ "submits": [{ "task": queue_task(OTHER, "x", "shop") }] })]
        }
        (_, "/v1/tasks/bulk") => bulk(&["cancel", "retry", "purge"]),
        (_, "/v1/schedules") => vec![schedule(&format!("{OTHER}.x"), "shop")],
        (_, "/v1/schedules/bulk") => bulk(&["pause", "delete"]),
        (_, "/v1/leases") => vec![json!({ "worker": "w", "queues": ["shop"], "max": 10 })],
        (_, "/api/task/done") => vec![json!({ "appId": OTHER, "uuid": "x" })],
        _ => vec![json!({})],
    }
}

/// Returns whether a response has data of the other application. A rejection may repeat the name
/// that the request has used.
fn leaks(request: &str, status: u16, text: &str) -> bool {
    let is_echo = request.contains(OTHER) && (status >= 400 || text.contains(r#""status":403"#));
    let next = serde_json::from_str::<Value>(text).unwrap_or_default()["next"].take();
    let cursor = URL_SAFE_NO_PAD.decode(next.as_str().unwrap_or_default());
    let cursor = String::from_utf8_lossy(&cursor.unwrap_or_default()).into_owned();
    text.contains(SECRET) || cursor.contains(OTHER) || (text.contains(OTHER) && !is_echo)
}

#[test]
fn no_route_reveals_another_application() {
    let (_node, admin) = cluster_with_three_apps();
    let both = isolated(&admin, "both", "manage", &["billing", "shop"]);
    let callers = [
        isolated(&admin, "one", "read", &["shop"]),
        both.create_session(),
    ];
    let document = admin.call("GET /openapi.json").json();
    let mut operations = Vec::new();
    for (route, methods) in document["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap().iter();
        operations.extend(methods.map(|(method, about)| (method.to_uppercase(), route, about)));
    }
    // Read first, while the data is intact.
    operations.sort_by_key(|(method, ..)| (method != "GET", method == "DELETE"));
    let others = || {
        admin
            .call(&format!("GET /v1/tasks?app={OTHER}&label.kind=any"))
            .json()
    };
    let before = others();

    let mut failures = Vec::new();
    let mut revealing = 0;
    for (method, route, operation) in operations {
        let mut shows_secret = false;
        for path in paths(route, operation) {
            let request = format!("{method} {path}");
            if method == "GET" && route.starts_with("/v1/") && route != "/v1/backup" {
                shows_secret = shows_secret || admin.call(&request).text().contains(SECRET);
            }
            for (body, caller) in bodies(&method, route)
                .iter()
                .flat_map(|b| callers.iter().map(move |c| (b, c)))
            {
                let response = caller.send(&request, body);
                let status = response.status;
                let text = response.text();
                let is_foreign = path.contains(OTHER) && status != 403;
                if status >= 500 || is_foreign || leaks(&format!("{request} {body}"), status, &text)
                {
                    failures.push(format!("{request} {body}: {status} {text}"));
                }
            }
        }
        revealing += usize::from(shows_secret);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(
        revealing >= 15,
        "only {revealing} routes show the secret to an admin"
    );
    assert_eq!(others(), before);
}

#[test]
fn own_data_is_complete_and_counts_exclude_others() {
    let (_node, admin) = cluster_with_three_apps();
    let both = isolated(&admin, "both", "manage", &["billing", "shop"]);
    let get = |path: &str| both.call(&format!("GET {path}")).expect(200).json();
    for path in [
        "/v1/tasks",
        "/v1/tasks?id=own",
        "/v1/tasks?stage=dead&order=time",
        "/v1/feed?from=oldest&follow=false",
        "/v1/late",
        "/v1/mistakes",
        "/v1/apps",
        "/v1/workers",
        "/v1/schedules",
        "/v1/calendars/x",
    ] {
        let text = both.call(&format!("GET {path}")).expect(200).text();
        assert!(
            text.contains("own-b") && text.contains("own-s"),
            "{path}: {text}"
        );
    }
    let mut apps = Vec::new();
    let mut cursor = Some(String::new());
    while let Some(query) = cursor {
        let page = get(&format!("/v1/tasks?stage=dead&limit=1{query}"));
        apps.extend(
            page["tasks"]
                .as_array()
                .unwrap()
                .iter()
                .map(|task| task["app"].clone()),
        );
        cursor = page["next"].as_str().map(|next| format!("&cursor={next}"));
    }
    assert_eq!(apps, ["billing", "billing", "shop", "shop"]);
    assert_eq!(get("/v1/stats")["tasks"]["dead"], 4);
    assert_eq!(get("/v1/stats")["submitted"], 0);
    assert_eq!(get("/v1/queues")["queues"].as_array().unwrap().len(), 2);
    assert_eq!(get("/v1/me")["isolated"], true);
    let purge = json!({ "filter": { "stage": "dead" }, "action": "purge" });
    let purged = both.send("POST /v1/tasks/bulk", &purge).expect(200).json();
    assert_eq!(
        (&purged["matched"], &purged["changed"]),
        (&json!(4), &json!(4))
    );
}

#[test]
fn no_console_page_reveals_another_application() {
    let (_node, admin) = cluster_with_three_apps();
    let shop = isolated(&admin, "shop", "manage", &["shop"]).create_session();
    // Follow every link from the overview, which must also work.
    let starts = ["/ui", "/ui/schedules?state=failing", "/ui/tasks?find=s3c"];
    let mut pending = Vec::from_iter(starts.map(str::to_owned));
    let mut seen = Vec::new();
    while let Some(path) = pending.pop() {
        let page = path.split('?').next().unwrap().to_owned();
        if seen.contains(&page) || page.contains("/assets/") || page.contains("/sign-") {
            continue;
        }
        seen.push(page);
        let response = shop.call(&format!("GET {path}"));
        let html = response.text();
        assert!(response.status < 400, "{path}: {html}");
        assert!(
            !html.contains(SECRET) && !html.contains(OTHER),
            "{path}: {html}"
        );
        let links = html
            .split("href=\"")
            .skip(1)
            .filter_map(|rest| rest.split(['"', '#']).next());
        // Links are relative to the root, as in `../ui/tasks`.
        let links = links.map(|link| link.trim_start_matches(['.', '/']).replace("&amp;", "&"));
        let links = links.filter(|link| link.starts_with("ui"));
        pending.extend(links.map(|link| format!("/{link}")));
    }
    assert!(seen.len() >= 10, "{seen:?}");
    let task = format!("tasks/{OTHER}/x");
    let plan = format!("schedules/{OTHER}.x");
    let app = format!("applications/{OTHER}");
    for page in [
        "cluster", "targets", "bridges", "tokens", &task, &plan, &app,
    ] {
        let response = shop.call(&format!("GET /ui/{page}")).expect(403);
        assert!(!response.text().contains(SECRET), "{page}");
    }
}

#[test]
fn queue_use_is_limited() {
    let node = Node::single(&SETTINGS);
    let shop = isolated(&Caller::admin(&node), "shop", "manage", &["shop"]);
    let later =
        |id: &str, queue: &str| with(queue_task("shop", id, queue), json!({ "delay": "1h" }));
    shop.send("POST /v1/tasks", &later("own", "shop"))
        .expect(201);
    shop.send("POST /v1/schedules", &schedule("shop.own", "eu-1"))
        .expect(201);
    let foreign = json!({ "target": { "queue": "mail" } });
    for (route, body) in [
        ("POST /v1/tasks", later("a", "mail")),
        ("POST /v1/tasks", later("a", "shop.eu")),
        (
            "POST /v1/tasks",
            with(later("a", "shop"), json!({ "on_failure": foreign })),
        ),
        (
            "POST /v1/tasks",
            with(later("own", "mail"), json!({ "replace": "always" })),
        ),
        ("PATCH /v1/tasks/shop/own", foreign.clone()),
        ("POST /v1/tasks/shop/own/retry", foreign.clone()),
        ("POST /v1/schedules", schedule("shop.new", "mail")),
        ("PATCH /v1/schedules/shop.own", foreign.clone()),
        (
            "POST /v1/leases",
            json!({ "worker": "w", "queues": ["shop", "mail"] }),
        ),
        ("GET /v1/queues/mail", Value::Null),
    ] {
        let text = shop.send(route, &body).expect(403).text();
        assert!(text.contains("may not use the queue"), "{route}: {text}");
    }
    let bulk = json!({ "filter": {}, "action": "change", "change": foreign });
    assert_eq!(shop.send("POST /v1/tasks/bulk", &bulk).json()["changed"], 0);
    assert_eq!(
        shop.send("POST /v1/schedules/bulk", &bulk).json()["changed"],
        0
    );
}

#[test]
fn options_are_validated_and_listed() {
    let node = Node::single(&SETTINGS);
    let admin = Caller::admin(&node);
    for options in [
        json!({ "role": "read", "isolated": true }),
        json!({ "role": "read", "apps": ["shop"] }),
        json!({ "role": "operate", "apps": ["shop"], "isolated": true }),
        json!({ "role": "manage", "apps": ["shop"], "queues": ["mail"] }),
        json!({ "role": "manage", "apps": ["shop"], "isolated": true, "queues": ["a*b"] }),
    ] {
        admin
            .send("POST /v1/tokens", &with(options, json!({ "name": "t" })))
            .problem(422);
    }
    let command =
        "token create t --role read --apps shop --isolated --queues mail,eu-* --json --token";
    let args: Vec<_> = command.split(' ').chain([&*admin.token]).collect();
    assert_eq!(node.cli(&args).json()["isolated"], true);
    let listed = admin.call("GET /v1/tokens").json();
    assert_eq!(listed["tokens"][0]["queues"], json!(["mail", "eu-*"]));
}
