//! The console, as a browser asks for it.

use serde_json::json;

use super::task::{task, with};
use crate::support::http::{Answer, send};
use crate::support::node::Node;
use crate::support::ports::{closed_url, free_address};

fn look(node: &Node, path: &str, cookie: &str) -> Answer {
    send(node.http, "GET", path, &[("cookie", cookie)], b"")
}

/// Sends a form as a page from `origin` does.
fn press(node: &Node, path: &str, cookie: &str, origin: Option<&str>, form: &str) -> Answer {
    let media = "application/x-www-form-urlencoded";
    let mut headers = vec![("content-type", media), ("cookie", cookie)];
    headers.extend(origin.map(|origin| ("origin", origin)));
    send(node.http, "POST", path, &headers, form.as_bytes())
}

#[test]
fn pages_show_what_users_wrote_as_text_and_buttons_do_what_they_say() {
    let node = Node::single(&[]);
    let own = format!("http://{}", node.http);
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
    ] {
        let page = look(&node, path, "").expect(200);
        let policy = page.header("content-security-policy").unwrap();
        assert!(policy.contains("default-src 'self'"), "{path}: {policy}");
        assert!(!page.text().contains("role=\"alert\""), "{path}");
        assert!(!page.text().contains(script), "{path}");
    }
    let page = look(&node, "/ui/tasks/ui/a", "").text();
    assert!(page.contains("&lt;script&gt;alert(1)"), "{page}");
    let wrong = look(&node, "/ui/schedules/preview?cron=61+*+*+*+*", "").text();
    assert!(wrong.contains("class=\"problem\""), "{wrong}");

    let form = "call=DELETE+%2Fv1%2Ftasks%2Fui%2Fa&back=%2Fui%2Ftasks";
    for foreign in [
        None,
        Some("http://evil.example"),
        Some("null"),
        Some(&format!("http://{}", free_address())),
    ] {
        press(&node, "/ui/do", "", foreign, form).expect(403);
    }
    assert_eq!(node.task("ui", "a")["stage"], "scheduled");
    let done = press(&node, "/ui/do", "", Some(&own), form).expect(303);
    assert_eq!(done.header("location"), Some("/ui/tasks"));
    assert_eq!(node.task("ui", "a")["stage"], "cancelled");
}

#[test]
fn a_question_changes_nothing_and_yes_reaches_every_task_that_is_named() {
    const TASKS: usize = 1_200;
    let node = Node::single(&[]);
    let own = format!("http://{}", node.http);
    let later = |app: &str, id: &str| with(task(app, id, closed_url()), json!({ "delay": "1h" }));
    node.submit(&later("one", "bulk"));
    let form = "call=DELETE+%2Fv1%2Ftasks%2Fone%2Fbulk&what=Gone";
    press(&node, "/ui/sure", "", Some(&own), form).expect(200);
    assert_eq!(node.task("one", "bulk")["stage"], "scheduled");

    let lines = (0..TASKS).map(|n| format!("{}\n", later("many", &n.to_string())));
    let headers = [("content-type", "application/x-ndjson")];
    let lines = lines.collect::<String>();
    let path = "/v1/tasks/batch";
    send(node.http, "POST", path, &headers, lines.as_bytes()).expect(200);
    let form = "call=POST+%2Fv1%2Ftasks%2Fbulk&json.action=cancel&json.filter=%7B%22app%22%3A%22many%22%7D";
    press(&node, "/ui/do", "", Some(&own), form).expect(303);
    let stats = node.get("/v1/stats?app=many").expect(200).json();
    assert_eq!(stats["tasks"]["cancelled"], TASKS, "{stats}");
}

#[test]
fn a_preview_reads_expressions_as_a_new_schedule_does() {
    let node = Node::single(&[]);
    let page = look(&node, "/ui/schedules/preview?cron=0+0+*%2F2+*+1", "");
    let page = page.expect(200).text();
    assert!(page.contains("Mon "), "{page}");
    for day in ["Tue ", "Wed ", "Thu ", "Fri ", "Sat ", "Sun "] {
        assert!(!page.contains(day), "{day} in {page}");
    }
}

#[test]
fn who_signs_in_sees_what_the_token_allows() {
    let node = Node::single(&[("HOROLOG_API_TOKEN", "0perator")]);
    let own = format!("http://{}", node.http);
    let sent = look(&node, "/ui/cluster", "").expect(303);
    let to = "/ui/sign-in?to=%2Fui%2Fcluster";
    assert_eq!(sent.header("location"), Some(to));
    look(&node, to, "").expect(200);
    let sign_in = |token: &str| {
        let form = format!("token={token}&back=%2Fui%2Fcluster");
        press(&node, "/ui/sign-in", "", Some(&own), &form)
    };
    let refused = sign_in("wrong").expect(401);
    assert!(refused.header("set-cookie").is_none());
    let cookie = |answer: Answer| {
        let cookie = answer.expect(303).header("set-cookie").unwrap().to_owned();
        for part in ["HttpOnly", "SameSite=Strict", "Max-Age="] {
            assert!(cookie.contains(part), "{cookie}");
        }
        cookie.split(';').next().unwrap().to_owned()
    };
    let operator = cookie(sign_in("0perator"));
    let page = look(&node, "/ui/cluster", &operator).expect(200).text();
    assert!(
        page.contains("Add a node") && page.contains("Tokens"),
        "{page}"
    );

    let form = "call=POST+%2Fv1%2Ftokens&shows=token&json.name=eyes&json.role=read";
    let made = press(&node, "/ui/do", &operator, Some(&own), form).expect(200);
    let made = made.text();
    let token = made.split("horolog_").nth(1).unwrap();
    let token = format!("horolog_{}", token.split('<').next().unwrap());
    let reader = cookie(sign_in(&token));
    let page = look(&node, "/ui/cluster", &reader).expect(200).text();
    // The cookie is no token, and what a policy of referrers hides from a form is not hidden from this node.
    assert!(!reader.contains(&token));
    let policy = look(&node, "/ui/cluster", &reader).expect(200);
    assert_eq!(policy.header("referrer-policy"), Some("same-origin"));
    for button in ["Add a node", "Drain", "Remove", "/ui/do", "Tokens"] {
        assert!(!page.contains(button), "{button} in {page}");
    }
    let form = "call=POST+%2Fv1%2Flifecycle%2Fcheckpoint";
    press(&node, "/ui/do", &reader, Some(&own), form).expect(403);

    // A session ends with its token.
    let form = "call=DELETE+%2Fv1%2Ftokens%2Feyes";
    press(&node, "/ui/do", &operator, Some(&own), form).expect(303);
    look(&node, "/ui/cluster", &reader).expect(303);
}

#[test]
fn a_page_that_has_not_changed_is_not_sent_again() {
    let node = Node::single(&[]);
    let again = |seen: &str| send(node.http, "GET", "/ui/bridges", &[("x-again", seen)], b"");
    let first = again("").expect(200);
    assert!(
        !first.text().contains("<html"),
        "only what lies within the frame"
    );
    assert!(first.header("server-timing").is_some());
    let seen = first.header("x-seen").unwrap();
    again(seen).expect(204);
    again("another").expect(200);
}

#[test]
fn a_proxy_is_told_from_a_page_of_another_site_by_the_names_that_are_listed() {
    let node = Node::single(&[
        ("HOROLOG_API_TOKEN", "0perator"),
        ("HOROLOG_API_HOSTS", "scheduler.example.com"),
    ]);
    let form = "token=0perator&back=%2Fui";
    let answer = press(
        &node,
        "/ui/sign-in",
        "",
        Some("https://scheduler.example.com"),
        form,
    );
    let cookie = answer.expect(303).header("set-cookie").unwrap().to_owned();
    assert!(cookie.contains("; Secure"), "{cookie}");
    let refused = press(
        &node,
        "/ui/sign-in",
        "",
        Some("https://other.example.com"),
        form,
    )
    .expect(403);
    let why = refused.text();
    let own = node.http.to_string();
    for told in ["other.example.com", own.as_str(), "api.hosts"] {
        assert!(why.contains(told), "{told} in {why}");
    }
}
