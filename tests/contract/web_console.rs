//! The web console, tested with the HTTP requests that a browser sends.

use serde_json::json;

use super::task_helpers::{task, with};
use crate::support::http_client::{HttpResponse, send};
use crate::support::node_process::Node;
use crate::support::ports::{closed_url, free_address};

pub fn get_page(node: &Node, path: &str, cookie: &str) -> HttpResponse {
    send(node.http, "GET", path, &[("cookie", cookie)], b"")
}

/// Posts a form with the given `Origin` header.
pub fn post_form(
    node: &Node,
    path: &str,
    cookie: &str,
    origin: Option<&str>,
    form: &str,
) -> HttpResponse {
    let media = "application/x-www-form-urlencoded";
    let mut headers = vec![("content-type", media), ("cookie", cookie)];
    headers.extend(origin.map(|origin| ("origin", origin)));
    send(node.http, "POST", path, &headers, form.as_bytes())
}

#[test]
fn escapes_user_input_and_checks_form_origin() {
    let node = Node::single(&[]);
    let own_origin = format!("http://{}", node.http);
    let script = "<script>alert(1)</script>";
    let labels = json!({ "delay": "1h", "labels": { "note": script } });
    node.submit(&with(task("ui", "a", closed_url()), labels));
    let daily = json!({ "id": "ui.daily", "crons": ["@daily"], "params": { "note": script },
        "target": { "http": { "url": closed_url() } } });
    node.post("/v1/schedules", &daily).expect(201);
    for path in [
        "/ui",
        "/ui/tasks?app=ui&stage=scheduled",
        "/ui/tasks/ui/a",
        "/ui/dead",
        "/ui/schedules",
        "/ui/schedules/preview?cron=0+30+9+%3F+*+MON-FRI&zone=Europe%2FBerlin",
        "/ui/schedules/ui.daily",
        "/ui/events",
        "/ui/targets",
        "/ui/bridges",
        "/ui/cluster",
        "/ui/tokens",
        "/ui/calendars",
        "/ui/queues",
        "/ui/applications",
        "/ui/applications/ui",
        "/ui/tasks?find=%3Cscript%3Ealert(1)%3C/script%3E",
        "/ui/forms/duplicate-schedule?original=ui.daily",
        "/ui/endpoints",
        "/ui/notifications",
        "/ui/forms/edit-task?app=ui&id=a",
        "/ui/forms/edit-schedule?id=ui.daily",
        "/ui/forms/run-schedule?id=ui.daily",
        "/ui/forms/new-task?app=%22%3E%3Cscript%3Ealert(1)%3C/script%3E",
    ] {
        let page = get_page(&node, path, "").expect(200);
        let policy = page.header("content-security-policy").unwrap();
        assert!(policy.contains("default-src 'self'"), "{path}: {policy}");
        assert!(!page.text().contains("role=\"alert\""), "{path}");
        assert!(!page.text().contains(script), "{path}");
        for absolute in ["href=\"/", "src=\"/", "action=\"/", "stream=\"/"] {
            assert!(
                !page.text().contains(absolute),
                "{path} leaves a path prefix"
            );
        }
    }
    let page = get_page(&node, "/ui/tasks/ui/a", "").text();
    assert!(page.contains("&lt;script&gt;alert(1)"), "{page}");
    let wrong = get_page(&node, "/ui/schedules/preview?cron=61+*+*+*+*", "").text();
    assert!(wrong.contains("class=\"problem\""), "{wrong}");

    let form = "call=DELETE+%2Fv1%2Ftasks%2Fui%2Fa&back=%2Fui%2Ftasks";
    for foreign in [
        None,
        Some("http://evil.example"),
        Some("null"),
        Some(&format!("http://{}", free_address())),
    ] {
        post_form(&node, "/ui/do", "", foreign, form).expect(403);
    }
    assert_eq!(node.task("ui", "a")["stage"], "scheduled");
    let done = post_form(&node, "/ui/do", "", Some(&own_origin), form).expect(303);
    assert_eq!(done.header("location"), Some("../ui/tasks"));
    assert_eq!(node.task("ui", "a")["stage"], "cancelled");
}

#[test]
fn confirmation_is_inert_and_bulk_action_covers_all_tasks() {
    const TASKS: usize = 1_200;
    let node = Node::single(&[]);
    let own_origin = format!("http://{}", node.http);
    let later = |app: &str, id: &str| with(task(app, id, closed_url()), json!({ "delay": "1h" }));
    node.submit(&later("one", "bulk"));
    let form = "call=DELETE+%2Fv1%2Ftasks%2Fone%2Fbulk&what=Gone";
    post_form(&node, "/ui/sure", "", Some(&own_origin), form).expect(200);
    assert_eq!(node.task("one", "bulk")["stage"], "scheduled");

    let lines = (0..TASKS).map(|n| format!("{}\n", later("many", &n.to_string())));
    let headers = [("content-type", "application/x-ndjson")];
    let lines = lines.collect::<String>();
    let path = "/v1/tasks/batch";
    send(node.http, "POST", path, &headers, lines.as_bytes()).expect(200);
    let form = "call=POST+%2Fv1%2Ftasks%2Fbulk&json.action=cancel&json.filter=%7B%22app%22%3A%22many%22%7D";
    post_form(&node, "/ui/do", "", Some(&own_origin), form).expect(303);
    let stats = node.get("/v1/stats?app=many").expect(200).json();
    assert_eq!(stats["tasks"]["cancelled"], TASKS, "{stats}");
}

#[test]
fn preview_parses_cron_like_new_schedule() {
    let node = Node::single(&[]);
    let page = get_page(&node, "/ui/schedules/preview?cron=0+0+*%2F2+*+1", "");
    let page = page.expect(200).text();
    assert!(page.contains("Mon "), "{page}");
    for day in ["Tue ", "Wed ", "Thu ", "Fri ", "Sat ", "Sun "] {
        assert!(!page.contains(day), "{day} in {page}");
    }
}

#[test]
fn session_is_limited_by_token_role() {
    let node = Node::single(&[("HOROLOG_API_TOKEN", "0perator")]);
    let own_origin = format!("http://{}", node.http);
    let redirect = get_page(&node, "/ui/cluster", "").expect(303);
    let to = "/ui/sign-in?to=%2Fui%2Fcluster";
    assert_eq!(redirect.header("location"), Some(&*format!("..{to}")));
    get_page(&node, to, "").expect(200);
    let sign_in = |token: &str| {
        let form = format!("token={token}&back=%2Fui%2Fcluster");
        post_form(&node, "/ui/sign-in", "", Some(&own_origin), &form)
    };
    let rejected = sign_in("wrong").expect(401);
    assert!(rejected.header("set-cookie").is_none());
    let cookie = |response: HttpResponse| {
        let cookie = response
            .expect(303)
            .header("set-cookie")
            .unwrap()
            .to_owned();
        for part in ["HttpOnly", "SameSite=Strict", "Max-Age="] {
            assert!(cookie.contains(part), "{cookie}");
        }
        cookie.split(';').next().unwrap().to_owned()
    };
    let operator = cookie(sign_in("0perator"));
    let page = get_page(&node, "/ui/cluster", &operator).expect(200).text();
    assert!(
        page.contains("Add a node") && page.contains("Tokens"),
        "{page}"
    );

    let form = "call=POST+%2Fv1%2Ftokens&shows=token&json.name=eyes&json.role=read";
    let created = post_form(&node, "/ui/do", &operator, Some(&own_origin), form).expect(200);
    let created = created.text();
    let token = created.split("horolog_").nth(1).unwrap();
    let token = format!("horolog_{}", token.split('<').next().unwrap());
    let reader = cookie(sign_in(&token));
    let page = get_page(&node, "/ui/cluster", &reader).expect(200).text();
    // The session cookie must not contain the API token. The referrer policy must let the browser
    // send the `Origin` header when it posts a form to this node.
    assert!(!reader.contains(&token));
    let policy = get_page(&node, "/ui/cluster", &reader).expect(200);
    assert_eq!(policy.header("referrer-policy"), Some("same-origin"));
    for button in ["Add a node", "Drain", "Remove", "/ui/do", "Tokens"] {
        assert!(!page.contains(button), "{button} in {page}");
    }
    let form = "call=POST+%2Fv1%2Flifecycle%2Fcheckpoint";
    post_form(&node, "/ui/do", &reader, Some(&own_origin), form).expect(403);

    // Revoking a token ends its sessions.
    let form = "call=DELETE+%2Fv1%2Ftokens%2Feyes";
    post_form(&node, "/ui/do", &operator, Some(&own_origin), form).expect(303);
    get_page(&node, "/ui/cluster", &reader).expect(303);
}

#[test]
fn unchanged_page_is_not_resent() {
    let node = Node::single(&[]);
    let refresh = |seen: &str| send(node.http, "GET", "/ui/bridges", &[("x-again", seen)], b"");
    let first = refresh("").expect(200);
    assert!(
        !first.text().contains("<html"),
        "a refresh returns only the page content"
    );
    assert!(first.header("server-timing").is_some());
    let seen = first.header("x-seen").unwrap();
    refresh(seen).expect(204);
    refresh("another").expect(200);
}

#[test]
fn accepts_proxy_origin_only_if_listed() {
    let node = Node::single(&[
        ("HOROLOG_API_TOKEN", "0perator"),
        ("HOROLOG_API_HOSTS", "scheduler.example.com"),
    ]);
    let form = "token=0perator&back=%2Fui";
    let response = post_form(
        &node,
        "/ui/sign-in",
        "",
        Some("https://scheduler.example.com"),
        form,
    );
    let cookie = response
        .expect(303)
        .header("set-cookie")
        .unwrap()
        .to_owned();
    assert!(cookie.contains("; Secure"), "{cookie}");
    let rejected = post_form(
        &node,
        "/ui/sign-in",
        "",
        Some("https://other.example.com"),
        form,
    )
    .expect(403);
    let detail = rejected.text();
    let own_origin = node.http.to_string();
    for part in ["other.example.com", own_origin.as_str(), "api.hosts"] {
        assert!(detail.contains(part), "{part} in {detail}");
    }
}

#[test]
fn accepts_forms_through_proxy_on_another_port() {
    let post = |node: &Node, origin: &str, site: &str| {
        let headers = [
            ("content-type", "application/x-www-form-urlencoded"),
            ("origin", origin),
            ("sec-fetch-site", site),
        ];
        let form = b"call=POST+%2Fv1%2Fapps%2Fproxied%2Fpause";
        send(node.http, "POST", "/ui/do", &headers, form)
    };
    let node = Node::single(&[(
        "HOROLOG_API_HOSTS",
        "jobs.example.com:8443,a.example.com:443",
    )]);
    post(&node, "https://proxy:8443", "same-origin").expect(303);
    post(&node, "https://proxy:8443", "same-site").expect(403);
    post(&node, "https://jobs.example.com:8443", "").expect(303);
    post(&node, "https://jobs.example.com:8444", "").expect(403);
    post(&node, "https://a.example.com", "").expect(303);
}

#[test]
fn every_entry_leads_to_a_page() {
    let node = Node::single(&[("HOROLOG_API_TOKEN", "0perator")]);
    let location =
        |response: HttpResponse| response.expect(303).header("location").unwrap().to_owned();
    assert_eq!(location(get_page(&node, "/", "")), "./ui");
    for path in ["/ui/", "/ui/do", "/ui/sure", "/ui/sign-out"] {
        assert_eq!(location(get_page(&node, path, "")), "../ui", "{path}");
    }
    // Without a session, a button leads to sign-in and then back to the page that had it.
    for path in ["/ui/do", "/ui/sure"] {
        let form = "call=DELETE+%2Fv1%2Ftasks%2Fa%2Fb&back=%2Fui%2Fdead";
        let response = post_form(&node, path, "", Some(&node.url()), form);
        assert_eq!(location(response), "../ui/sign-in?to=%2Fui%2Fdead");
    }
}
