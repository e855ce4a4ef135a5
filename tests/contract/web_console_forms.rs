//! The console's forms that create and edit resources.

use serde_json::{Value, json};

use super::web_console::get_page;
use super::web_console_helpers::{HtmlForm, invalid_fields, page};
use crate::support::http_client::send;
use crate::support::node_process::{Node, shared};
use crate::support::ports::closed_url;

fn open(node: &Node, form: &str, button: &str) -> HtmlForm {
    HtmlForm::open(node, &format!("/ui/forms/{form}"), button)
}

fn put(node: &Node, path: &str, body: &Value) {
    let headers = [("content-type", "application/json")];
    let response = send(
        node.http,
        "PUT",
        path,
        &headers,
        body.to_string().as_bytes(),
    );
    assert!(response.is_ok(), "{}", response.text());
}

/// Submits a form that must fail at `field`, and keep everything that was typed.
fn assert_rejected(node: &Node, form: HtmlForm, button: &str, field: &str) {
    let response = form.submit(node);
    assert!(
        (400..500).contains(&response.status),
        "{field}: {}",
        response.status
    );
    let html = response.text();
    assert_eq!(invalid_fields(&html), [field], "{html}");
    assert_eq!(HtmlForm::find(&html, button).fields, form.fields);
}

#[test]
fn errors_point_at_the_field_and_keep_the_input() {
    let node = shared();
    let url = ("target.http.url", closed_url());
    let schedule = [
        ("id", "ui-bad.a"),
        ("description", "订单 <b>"),
        ("crons", "@daily"),
        url,
    ];
    let interval = [schedule[0], ("timing", "every"), url];
    let task = [("app", "ui-bad"), url];
    let endpoint = [("app", "ui-bad"), ("name", "a"), ("url", closed_url())];
    let queue = [("queue", "ui-bad")];
    let calendar = [("name", "ui-bad")];
    for (form, valid, field, text) in [
        ("new-schedule", &schedule[..], "id", "a b"),
        ("new-schedule", &schedule, "crons", "61 * * * *"),
        ("new-schedule", &interval, "every", "often"),
        ("new-schedule", &interval, "every", "3600"),
        ("new-schedule", &schedule, "crons", "@every 3600"),
        ("new-schedule", &schedule, "target.http.timeout", "60"),
        ("new-schedule", &schedule, "pause_after_failures", "0"),
        ("new-schedule", &schedule, "zone", "Mars"),
        ("new-schedule", &schedule, "start", "soon"),
        ("new-schedule", &schedule, "max_runs", "ten"),
        ("new-schedule", &schedule, "calendars.except", "ui-bad-none"),
        ("new-schedule", &schedule, "target.http.url", ""),
        ("new-schedule", &schedule, "target.http.url", "ftp://a"),
        ("new-schedule", &schedule, "target.http.headers", "a b: c"),
        ("new-schedule", &schedule, "params", "[1]"),
        ("new-schedule", &schedule, "retry.attempts", "0"),
        ("new-task", &task, "app", "a b"),
        ("new-task", &task, "delay", "later"),
        ("new-task", &task, "delay", "1800"),
        ("new-task", &task, "target.http.body", "{\"a\":"),
        ("new-queue", &queue, "queue", "a b"),
        ("new-queue", &queue, "lease", "1s"),
        ("new-queue", &queue, "per_key.rate", "fast"),
        ("new-calendar", &calendar, "name", "a b"),
        ("new-calendar", &calendar, "dates", "12-25, x"),
        ("new-endpoint", &endpoint, "name", "a b"),
        ("new-endpoint", &endpoint, "statuses.success", "99"),
    ] {
        let form = open(node, form, "Create")
            .with(valid)
            .with(&[(field, text)]);
        assert_rejected(node, form, "Create", field);
    }
}

#[test]
fn creating_never_replaces_a_resource() {
    let node = shared();
    let target = [("target", "queue"), ("target.queue", "ui-twice")];
    let schedule = [("id", "ui-twice.a"), target[0], target[1]];
    let task = [
        ("app", "ui-twice"),
        ("id", "a"),
        ("delay", "1h"),
        target[0],
        target[1],
    ];
    let endpoint = [("app", "ui-twice"), ("name", "a"), ("url", closed_url())];
    for (form, fixed, name, field, [first, second]) in [
        (
            "new-schedule",
            &schedule[..],
            "id",
            "crons",
            ["@yearly", "@monthly"],
        ),
        ("new-task", &task, "id", "target.key", ["a", "b"]),
        (
            "new-queue",
            &[("queue", "ui-twice")],
            "queue",
            "rate",
            ["1/s", "2/s"],
        ),
        (
            "new-calendar",
            &[("name", "ui-twice")],
            "name",
            "dates",
            ["01-01", "01-02"],
        ),
        ("new-endpoint", &endpoint, "name", "rate", ["1/s", "2/s"]),
    ] {
        let form = |text| {
            open(node, form, "Create")
                .with(fixed)
                .with(&[(field, text)])
        };
        assert!(form(first).follow(node).contains("ui-twice"));
        assert_rejected(node, form(second), "Create", name);
    }
}

#[test]
fn edit_changes_only_what_was_typed() {
    let node = Node::single(&[]);
    let headers = json!({ "authorization": "secret" });
    let http = json!({ "http": { "url": closed_url(), "headers": headers, "body": "123" } });
    let labels = json!({ "a=b": " two\nlines" });
    let schedule = json!({ "id": "a.s", "crons": ["@yearly"], "target": http, "labels": labels,
        "description": "\none\r\ntwo", "dst": { "gap": "after" }, "queue_max": 7,
        "catch_up": { "all": { "window": "1h" } }, "on_failure": { "target": http } });
    node.post("/v1/schedules", &schedule).expect(201);
    node.submit(
        &json!({ "app": "a", "id": "t", "delay": "1h", "target": http, "labels": labels,
        "on_success": { "target": http } }),
    );
    let credentials = json!({ "headers": { "x-key": "s" }, "oauth2": { "token_url": closed_url(),
        "client_id": "i", "client_secret": "s", "params": { "audience": "x" } } });
    let endpoint = "/v1/apps/a/endpoints/e";
    put(
        &node,
        endpoint,
        &json!({ "url": closed_url(), "credentials": credentials }),
    );
    put(
        &node,
        "/v1/calendars/c",
        &json!({ "dates": ["12-25"], "hours": ["22:00-06:00"] }),
    );
    put(
        &node,
        "/v1/queues/q",
        &json!({ "per_key": { "overrides": { "k": { "rate": "1/s" } } } }),
    );
    node.post("/v1/queues/q/pause", &json!({})).expect(200);

    let bookkeeping = [
        "version",
        "index",
        "at",
        "why",
        "changed_at",
        "watermark",
        "reindexing",
    ];
    for (form, path, (field, text), pointer) in [
        (
            "edit-schedule?id=a.s",
            "/v1/schedules/a.s",
            ("misfire", "5m"),
            "/misfire",
        ),
        (
            "edit-task?app=a&id=t",
            "/v1/tasks/a/t",
            ("target.http.timeout", "7s"),
            "/target/http/timeout",
        ),
        (
            "edit-endpoint?app=a&name=e",
            endpoint,
            ("rate", "5/s"),
            "/settings/rate",
        ),
        (
            "edit-calendar?name=c",
            "/v1/calendars/c",
            ("note", "节日"),
            "/note",
        ),
        (
            "edit-queue?queue=q",
            "/v1/queues/q",
            ("rate", "5/s"),
            "/settings/rate",
        ),
    ] {
        let mut expected = node.get(path).json();
        let stale = open(&node, form, "Save");
        open(&node, form, "Save")
            .with(&[(field, text)])
            .follow(&node);
        let after = node.get(path).json();
        (pointer.split('/').skip(1))
            .fold(&mut expected, |value, name| &mut value[name])
            .clone_from(&json!(text));
        for name in bookkeeping
            .into_iter()
            .filter(|name| after.get(name).is_some())
        {
            expected[name] = after[name].clone();
        }
        assert_eq!(after, expected, "{form}");
        stale.submit(&node).expect(409);
    }
}

#[test]
fn concurrent_edit_is_shown_and_both_changes_survive() {
    let node = shared();
    let path = "/v1/schedules/ui-both.a";
    let schedule =
        json!({ "id": "ui-both.a", "crons": ["@yearly"], "target": { "queue": "ui-both" } });
    node.post("/v1/schedules", &schedule).expect(201);
    let mine = open(node, "edit-schedule?id=ui-both.a", "Save").with(&[("description", "mine")]);
    node.patch(path, &json!({ "zone": "Asia/Tokyo" }))
        .expect(200);
    let conflict = mine.submit(node).expect(409).text();
    assert!(
        conflict.contains("Changed meanwhile to: <code>Asia/Tokyo"),
        "{conflict}"
    );
    assert_eq!(node.get(path).json()["description"], Value::Null);
    HtmlForm::find(&conflict, "Save").follow(node);
    let saved = node.get(path).json();
    assert_eq!(
        [&saved["description"], &saved["zone"]],
        ["mine", "Asia/Tokyo"]
    );
}

#[test]
fn input_is_kept_if_the_resource_is_gone() {
    let node = shared();
    let path = "/v1/calendars/ui-gone";
    put(node, path, &json!({ "dates": ["12-25"] }));
    let form = open(node, "edit-calendar?name=ui-gone", "Save").with(&[("note", "typed")]);
    node.delete(path).expect(200);
    let html = form.submit(node).expect(404).text();
    assert_eq!(HtmlForm::find(&html, "Try again").fields, form.fields);
    node.get(path).expect(404);
}

#[test]
fn edit_removes_values_and_switches_target() {
    let node = shared();
    let http = json!({ "http": { "url": closed_url(), "headers": { "authorization": "s" } } });
    let labels = json!({ "a": "1", "b": "2" });
    node.submit(
        &json!({ "app": "ui-less", "id": "t", "delay": "1h", "target": http, "labels": labels }),
    );
    let schedule =
        json!({ "id": "ui-less.s", "crons": ["@yearly"], "target": http, "labels": labels });
    node.post("/v1/schedules", &schedule).expect(201);
    for (form, path) in [
        ("edit-task?app=ui-less&id=t", "/v1/tasks/ui-less/t"),
        ("edit-schedule?id=ui-less.s", "/v1/schedules/ui-less.s"),
    ] {
        let moved = open(node, form, "Save").with(&[("target.http.url", "http://localhost:9/")]);
        assert_rejected(node, moved, "Save", "target.http.headers");
        let changes = [
            ("target", "queue"),
            ("target.queue", "ui-less"),
            ("labels", "b=2"),
        ];
        open(node, form, "Save").with(&changes).follow(node);
        let saved = node.get(path).json();
        assert_eq!(saved["labels"], json!({ "b": "2" }));
        assert_eq!(saved["target"]["queue"], "ui-less");
    }

    let path = "/v1/apps/ui-less/endpoints/e";
    let oauth2 = json!({ "token_url": closed_url(), "client_id": "i", "client_secret": "s" });
    put(
        node,
        path,
        &json!({ "url": closed_url(), "per_key": { "label": "k", "ordered": true },
        "credentials": { "headers": { "x-key": "s" }, "oauth2": oauth2 } }),
    );
    let cleared = [
        "per_key.label",
        "credentials.headers",
        "credentials.oauth2.token_url",
    ];
    let form = open(node, "edit-endpoint?app=ui-less&name=e", "Save");
    form.with(&cleared.map(|field| (field, ""))).follow(node);
    assert_eq!(
        node.get(path).json()["settings"],
        json!({ "url": closed_url() })
    );
}

#[test]
fn run_of_a_schedule_can_be_edited_and_stays_its_run() {
    let node = shared();
    node.post("/v1/apps/ui-run/pause", &json!({})).expect(200);
    let schedule = json!({ "id": "ui-run.s", "crons": ["@yearly"], "target": { "http": { "url": closed_url() } } });
    node.post("/v1/schedules", &schedule).expect(201);
    let run = node.post("/v1/schedules/ui-run.s/run", &json!({})).json();
    let id = run["fires"][0]["task"]["id"].as_str().unwrap();
    let mut expected = node.task("ui-run", id)["target"].clone();
    let form = open(node, &format!("edit-task?app=ui-run&id={id}"), "Save");
    let headers = format!("{}\nx-extra: 1", form.fields["target.http.headers"]);
    form.with(&[("target.http.headers", &headers)]).follow(node);
    expected["http"]["headers"]["x-extra"] = json!("1");
    assert_eq!(node.task("ui-run", id)["target"], expected);

    let forged = json!({ "target": { "http": { "headers": { "horolog-cause": "other" } } } });
    node.patch(&format!("/v1/tasks/ui-run/{id}"), &forged)
        .expect(422);
}

#[test]
fn previews_runs_before_the_form_is_complete() {
    let node = shared();
    put(
        node,
        "/v1/calendars/ui-preview",
        &json!({ "dates": ["2099-01-01"] }),
    );
    let mut form = open(node, "new-schedule", "Create").with(&[
        ("crons", "0 9 * * *"),
        ("zone", "Asia/Shanghai"),
        ("start", "2099-01-01T00:00Z"),
        ("calendars.except", "ui-preview"),
    ]);
    form.fields.insert("preview".into(), "true".into());
    let preview = form.submit(node).expect(200).text();
    assert!(
        preview.contains("<ol><li>Fri 2099-01-02 09:00:00+08:00"),
        "{preview}"
    );
}

#[test]
fn runs_with_parameters_backfills_and_pauses() {
    let node = Node::single(&[]);
    let schedule = json!({ "id": "a.s", "crons": ["@yearly"], "target": { "queue": "q" },
        "params": { "day": 1, "full": true } });
    node.post("/v1/schedules", &schedule).expect(201);
    let paused = open(&node, "pause-application?app=a", "Pause").with(&[("reason", "moving")]);
    assert!(paused.follow(&node).contains("moving"));
    let run = open(&node, "run-schedule?id=a.s", "Run now");
    run.with(&[("params", r#"{"day": 2}"#)]).follow(&node);
    let tasks = node.get("/v1/tasks?app=a").json();
    assert_eq!(
        tasks["tasks"][0]["target"]["payload"],
        json!({ "day": 2 }),
        "{tasks}"
    );

    let range = [("from", "2020-01-01T00:00Z"), ("to", "2022-01-01T00:00Z")];
    let backfill = open(&node, "backfill?id=a.s", "Preview").with(&range);
    let question = backfill.submit(&node).expect(200).text();
    assert!(question.contains("<strong>2 runs<"), "{question}");
    assert_eq!(node.get("/v1/tasks?app=a").json(), tasks);
    let history = HtmlForm::find(&question, "Confirm").follow(&node);
    assert!(history.contains("2021-01-01 00:00:00"), "{history}");
}

#[test]
fn choosing_a_kind_of_timing_replaces_the_other() {
    let node = shared();
    let schedule = json!({ "id": "ui-kind.a", "every": "10m", "target": { "queue": "ui-kind" } });
    node.post("/v1/schedules", &schedule).expect(201);
    let form = open(node, "edit-schedule?id=ui-kind.a", "Save");
    assert_eq!(form.fields["timing"], "every");
    let page = (form.with(&[("timing", "crons"), ("crons", "0 3 * * *")])).follow(node);
    assert!(page.contains("03:00"), "the timing in words: {page}");
    let saved = node.get("/v1/schedules/ui-kind.a").json();
    assert_eq!(
        [&saved["every"], &saved["crons"]],
        [&Value::Null, &json!(["0 3 * * *"])]
    );
}

#[test]
fn duplicate_copies_the_settings_and_asks_for_secrets() {
    let node = shared();
    let http = json!({ "url": closed_url(), "headers": { "authorization": "secret" } });
    let schedule = json!({ "id": "ui-copy.a", "crons": ["@yearly"], "target": { "http": http },
        "labels": { "team": "pay" }, "dst": { "gap": "after" } });
    let original = node.post("/v1/schedules", &schedule).expect(201).json();
    let form = || {
        open(node, "duplicate-schedule?original=ui-copy.a", "Create").with(&[("id", "ui-copy.b")])
    };
    assert_rejected(node, form(), "Create", "target.http.headers");
    (form().with(&[("target.http.headers", "authorization: again")])).follow(node);
    let copy = node.get("/v1/schedules/ui-copy.b").json();
    for field in ["crons", "labels", "dst", "target"] {
        assert_eq!(copy[field], original[field], "{field}");
    }
}

#[test]
fn local_times_are_read_in_the_zone_that_the_form_names() {
    let node = shared();
    let html = get_page(node, "/ui/forms/new-task", "horolog-zone=Asia/Shanghai").text();
    assert!(html.contains("In Asia/Shanghai."), "{html}");
    let task = [
        ("app", "ui-zone"),
        ("id", "a"),
        ("target.http.url", closed_url()),
        ("due_at", "2077-01-31 09:00:00"),
    ];
    HtmlForm::find(&html, "Create").with(&task).follow(node);
    assert_eq!(
        node.task("ui-zone", "a")["due_at"],
        "2077-01-31T01:00:00.000Z"
    );
    let list = page(node, "/ui/tasks?app=ui-zone&due_from=2077-01-31+01:00:00");
    assert!(list.contains("ui-zone/a"), "{list}");
}

#[test]
fn endpoint_shows_its_backlog() {
    let node = shared();
    let path = "/v1/apps/ui-backlog/endpoints/e";
    put(node, path, &json!({ "url": closed_url() }));
    HtmlForm::open(node, "/ui/endpoints?app=ui-backlog", "Pause").follow(node);
    node.submit(&super::task_helpers::task("ui-backlog", "a", closed_url()));
    crate::support::wait_for("the backlog", || {
        let list = page(node, "/ui/endpoints?app=ui-backlog");
        (list.contains("\"Backlog\"><div>1<") && list.contains("not draining")).then_some(())
    });
}
