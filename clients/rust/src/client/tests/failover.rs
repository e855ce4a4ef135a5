use std::time::Duration;

use serde_json::json;

use super::submission;
use crate::ErrorKind::*;
use crate::model::Replace;
use crate::scripted::{NEVER, Scripted, html, ok, problem, task};
use crate::transport::{Media, Response, SUBMIT_PATH, TRY_TIMEOUT};
use crate::{Client, TraceContext};

const NOW: Duration = Duration::ZERO;

#[tokio::test(start_paused = true)]
async fn foreign_responses_are_classified_by_status() {
    let at_once = [(400, Invalid), (413, Invalid), (401, Denied), (403, Denied)];
    let retried = [
        (302, Unavailable),
        (404, Unavailable),
        (405, Unavailable),
        (421, Unavailable),
        (429, TooFast),
        (200, Unknown),
        (204, Unknown),
        (408, Unknown),
        (409, Unknown),
        (412, Unknown),
        (502, Unknown),
        (503, Unknown),
    ];
    for (status, kind) in at_once.into_iter().chain(retried) {
        let gateway = Scripted::new(move |_| (NOW, html(status)));
        let error = gateway
            .client(&["node"])
            .submit(submission(1))
            .await
            .unwrap_err();
        assert_eq!((error.kind(), error.status()), (kind, Some(status)));
        assert_eq!(
            gateway.sent(SUBMIT_PATH).len() > 1,
            retried.contains(&(status, kind))
        );
        let message = error.to_string();
        assert!(
            message.starts_with("node/v1/tasks") && message.contains("not from horolog"),
            "{message}"
        );
        assert!(message.len() < 300 && !message.contains('\n'), "{message}");
    }
}

#[tokio::test(start_paused = true)]
async fn pause_that_outlasts_the_deadline_keeps_the_last_error() {
    let gateway = Scripted::new(|_| (NOW, html(429)));
    let client = gateway.client(&["node"]).with_timeout(TRY_TIMEOUT);

    // The clock jumps during the first pause, as it does for a process that gets no CPU.
    let stall = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        tokio::time::advance(TRY_TIMEOUT).await;
    };
    let (result, ()) = tokio::join!(client.submit(submission(1)), stall);

    let error = result.unwrap_err();
    assert_eq!((error.kind(), error.status()), (TooFast, Some(429)));
    assert_eq!(gateway.sent(SUBMIT_PATH).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn call_moves_on_from_a_silent_node_and_stays_with_the_next() {
    let cluster = Scripted::new(|sent| {
        let delay = if sent.node == "silent" { NEVER } else { NOW };
        (delay, ok(task(&sent.body["id"])))
    });
    let client = cluster.client(&["silent", "good"]);
    for id in 0..2 {
        client.submit(submission(id)).await.unwrap();
    }
    let sent = cluster.sent(SUBMIT_PATH);
    assert_eq!(
        Vec::from_iter(sent.iter().map(|it| &it.node)),
        ["silent", "good", "good"]
    );
    assert_eq!(sent[1].at, TRY_TIMEOUT);

    let hurried = cluster
        .client(&["silent", "good"])
        .with_timeout(TRY_TIMEOUT);
    hurried.submit(submission(2)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn try_that_may_have_taken_effect_is_not_hidden() {
    for later in [503, 412] {
        let mut statuses = [408, 504].into_iter();
        let cluster = Scripted::new(move |_| (NOW, problem(statuses.next().unwrap_or(later))));
        let call = cluster.client(&["node"]).cancel("a", "b").if_match("\"1\"");
        assert_eq!(call.await.unwrap_err().kind(), Unknown);
    }
}

#[tokio::test(start_paused = true)]
async fn wait_outlives_a_gateway_but_not_its_timeout() {
    let mut done = task(&json!("b"));
    done["stage"] = json!("done");
    let mut foreign = [401, 400, 404, 200].into_iter();
    let gateway =
        Scripted::new(move |_| (NOW, foreign.next().map_or_else(|| ok(done.clone()), html)));
    assert!(
        gateway
            .client(&["node"])
            .wait("a", "b", Duration::MAX)
            .await
            .is_ok()
    );

    let client = Scripted::new(|_| (NOW, html(403))).client(&["node"]);
    let error = client
        .wait("a", "b", Duration::from_secs(60))
        .await
        .unwrap_err();
    assert_eq!(error.kind(), TimedOut);
    assert!(crate::error::describe(&error).contains("403"));
}

#[tokio::test(start_paused = true)]
async fn batch_repeats_only_the_lines_that_are_safe_to_repeat() {
    let stored = json!({ "status": 201, "id": "any", "index": 1 });
    let failed = |status: u16| json!({ "status": status, "type": "/problems/test" });
    let first = format!(
        "{stored}\n{}\n{}\n{}\n",
        failed(429),
        failed(504),
        failed(504)
    );
    let mut bodies = [first, format!("{stored}\n{stored}\n")].into_iter();
    let cluster = Scripted::new(move |_| {
        let mut response = Response::new(200, bodies.next().unwrap());
        response.media = Media::JsonLines;
        (NOW, response)
    });
    let tasks = [
        submission(0),
        submission(1),
        submission(2),
        submission(3).replace(Replace::Always),
    ];
    let error = cluster
        .client(&["node"])
        .submit_many(tasks)
        .await
        .unwrap_err();
    let kinds = error
        .results
        .iter()
        .map(|it| it.as_ref().err().map(|error| error.kind()));
    assert_eq!(Vec::from_iter(kinds), [None, None, None, Some(Unknown)]);
}

#[tokio::test]
async fn trace_function_takes_precedence_over_the_scope() {
    let trace =
        |digit: &str| TraceContext::new(format!("00-{}-00f067aa0ba902b7-01", digit.repeat(32)));
    for (own, expected) in [(trace("1"), trace("1")), (None, trace("2"))] {
        let builder = Client::builder()
            .server("http://node")
            .trace_context(move || own.clone());
        let client = builder.build().unwrap();
        let found = trace("2").unwrap().scope(async { client.trace_context() });
        assert_eq!(found.await, expected);
    }
}

#[test]
fn malformed_configuration_is_rejected() {
    let builder = |url| Client::builder().server(url);
    assert!(builder("http://a:1/prefix/, HTTP://[::1],").build().is_ok());
    for url in [
        "a:7400",
        "ftp://a",
        "http://",
        "http://a:99999",
        "http://a?b",
        "http://a:b@c",
        ",",
    ] {
        assert_eq!(builder(url).build().unwrap_err().kind(), Invalid, "{url}");
    }
    assert!(builder("http://a").token("a\nb").build().is_err());
    assert!(builder("http://a").trust("not PEM").build().is_err());
}
