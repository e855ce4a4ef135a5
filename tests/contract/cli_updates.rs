//! The flags that set and clear fields, the warnings about them, and `schedule next ID`.

use serde_json::{Value, json};

use super::cli_helpers::{command_with, is_quiet, refuses, schedule, succeeds, warns};
use super::schedule_files::file;
use crate::support::mock_webhook_receiver::{Receiver, Reply, receiver};
use crate::support::node_process::shared;
use crate::support::wait_for;

#[test]
fn combining_kinds_of_timing_warns_and_names_the_remedy() {
    is_quiet("schedule create cu-mix.a --every 10m --url URL --paused");
    let update = "schedule update cu-mix.a --cron '0 3 * * *'";
    warns(&format!("{update} --dry-run"), "cu-mix.a would run on");
    let output = warns(
        update,
        "now runs on --cron '0 3 * * *' and also on --every 10m",
    );
    assert_eq!(schedule("cu-mix.a")["every"], "10m");
    is_quiet("schedule update cu-mix.a --description unrelated");
    let remedy = output.stderr.split('`').nth(1).unwrap();
    is_quiet(remedy.strip_prefix("horolog").unwrap());
    assert_eq!(schedule("cu-mix.a")["every"], Value::Null);

    refuses(
        "schedule update cu-mix.a --fixed-delay 1h",
        1,
        "add --clear cron to switch",
    );
    is_quiet("schedule update cu-mix.a --fixed-delay 1h --clear cron");
    refuses(
        "schedule update cu-mix.a --every 1h",
        1,
        "add --clear fixed-delay to switch",
    );
    is_quiet("schedule update cu-mix.a --every 1h --clear fixed-delay");
    warns(
        "schedule create cu-mix.b --every 1d --at 2077-01-01T00:00:00Z --url URL",
        "--clear every or --clear at",
    );
}

/// Checks that each of `flags` changes what `get` prints at `part`, and that clearing it undoes that.
#[track_caller]
fn assert_clearable(update: &str, get: &str, part: &str, flags: &[&str]) {
    let read = || {
        let mut state = succeeds(&format!("{get} --json"))
            .json()
            .pointer(part)
            .unwrap()
            .clone();
        for status in [
            "version",
            "index",
            "changed_at",
            "watermark",
            "next",
            "next_local",
        ] {
            state.as_object_mut().unwrap().remove(status);
        }
        state
    };
    let before = read();
    for flags in flags {
        succeeds(&format!("{update} {flags}"));
        assert_ne!(read(), before, "{flags}");
        let name = flags
            .split([' ', '='])
            .next()
            .unwrap()
            .trim_start_matches('-');
        succeeds(&format!("{update} --clear {name}"));
        assert_eq!(read(), before, "{flags}");
    }
}

#[test]
fn schedule_flags_can_be_cleared() {
    succeeds("calendar create cu-clear --date 12-25");
    succeeds("schedule create cu-clear.a --cron '0 0 0 1 1 ?' --url URL --paused");
    let update = "schedule update cu-clear.a";
    #[rustfmt::skip]
    assert_clearable(update, "schedule get cu-clear.a", "", &[
        "--description d", "--every 1h", "--at 2077-01-01", "--start 2077-01-01", "--end 2077-01-01",
        "--zone Asia/Tokyo", "--dialect spring", "--dst gap=after", "--invoke a.b() --url URL",
        "--method PUT", "--header a:b", "--body b", "--body-json [1]", "--timeout 10s", "--attempts 2",
        "--backoff 1s,2s", "--max-age 1h", "--params {\"a\":1}", "--overlap skip", "--catch-up skip",
        "--misfire 5m", "--label a=b", "--except cu-clear", "--max-runs 3 --max-runs-scope schedule",
        "--delete-when-finished",
    ]);
    succeeds(&format!(
        "{update} --label a.b=1 --label c=2 --header X-A:1 --header x-b:2"
    ));
    succeeds(&format!("{update} --clear label.a.b,header.x-a"));
    assert_eq!(schedule("cu-clear.a")["labels"], json!({ "c": "2" }));
    assert_eq!(
        schedule("cu-clear.a")["target"]["http"]["headers"],
        json!({ "x-b": "2" })
    );
    warns(&format!("{update} --clear label.typo"), "no such entry");
    succeeds(&format!(
        "{update} --clear label,url --label d=3 --queue cu-clear"
    ));
    assert_eq!(schedule("cu-clear.a")["labels"], json!({ "d": "3" }));
    refuses(
        &format!("{update} --clear evry"),
        2,
        "expected one of description, cron, every",
    );
    refuses(&format!("{update} --clear queue"), 1, "target");
}

#[test]
fn task_flags_can_be_cleared() {
    let submit = "task submit --app cu-task --at 2077-01-01T00:00:00Z";
    for (id, target, flags, names) in [
        (
            "http",
            "--url URL",
            "--method PUT --header a:b --body b --timeout 7s --attempts 2 --backoff 1s --max-age 1h \
             --accept-timeout 1m --expires-at 2078-01-01T00:00:00Z --placement leader --label a=b",
            "method,header,body,timeout,attempts,backoff,max-age,accept-timeout,expires-at,placement,label",
        ),
        (
            "queue",
            "--queue cu-task",
            "--key k --priority 1 --payload 1 --timeout 7s",
            "key,priority,payload,timeout",
        ),
    ] {
        let plain = succeeds(&format!("{submit} {target} --json")).json();
        succeeds(&format!("{submit} --id {id} {target} {flags}"));
        let cleared = succeeds(&format!("task update cu-task {id} --clear {names} --json")).json();
        for field in [
            "target",
            "retry",
            "accept_timeout",
            "expires_at",
            "placement",
            "labels",
        ] {
            assert_eq!(cleared[field], plain[field], "{id} {field}");
        }
    }
    succeeds("task update cu-task http --label a=1 --label b=2");
    let task = succeeds("task update cu-task http --clear label --label b=3 --json").json();
    assert_eq!(task["labels"], json!({ "b": "3" }));
    refuses(
        "task update cu-task http --clear delay",
        2,
        "--delay 0 makes it due now",
    );
}

#[test]
fn queue_and_notification_flags_can_be_cleared() {
    succeeds("queue update cu-clear --weight 1");
    #[rustfmt::skip]
    assert_clearable("queue update cu-clear", "queue get cu-clear", "/settings", &[
        "--concurrency 2", "--rate 5/s", "--waiting 9", "--key-concurrency 2", "--key-rate 5/s",
        "--key-waiting 9", "--key-ordered --key-block-on-dead", "--lease 1m", "--weight 3",
    ]);
    let set = "notification set cu-rule a";
    succeeds(&format!("{set} --url URL --failures 9"));
    let signature = format!(
        "--signature feishu --signature-secret-file {}",
        file("secret")
    );
    #[rustfmt::skip]
    assert_clearable(set, "notification get cu-rule a", "/settings", &[
        "--count-by schedule", "--count-retries", "--no-success-for 9d", "--backlog-age 1h",
        "--schedule cu-rule.a", "--label a=b", "--cooldown 1h", "--remind-every 1h", "--mute 1h",
        "--header a:b", "--body {\"a\":1}", "--rate 5/m", &signature, "--console-url URL",
    ]);
    succeeds(&format!("{set} --count-retries"));
    succeeds(&format!("{set} --clear failures --backlog-age 1h"));
}

#[test]
fn endpoint_flags_can_be_cleared() {
    let set = "endpoint set cu-endpoint a";
    let get = "endpoint get cu-endpoint a";
    let secret = file("secret");
    let oauth2 =
        format!("--oauth2-token-url URL --oauth2-client-id c --oauth2-secret-file {secret}");
    succeeds(&format!("{set} --url URL"));
    #[rustfmt::skip]
    assert_clearable(set, get, "/settings", &[
        "--rate 5/s --burst 2", "--concurrency 2", "--key-label k --key-rate 1/s",
        "--key-rate 1/s --key-label k", "--success 409",
        "--permanent 500", "--retry-uncounted 503", &format!("--header-file x-key={secret}"),
    ]);
    succeeds(&format!(
        "{set} --rate 5/s --key-label k --key-rate 1/s {oauth2}"
    ));
    #[rustfmt::skip]
    assert_clearable(set, get, "/settings", &[
        "--burst 2", "--key-concurrency 2", "--key-ordered --key-block-on-dead",
        "--oauth2-client-auth body", "--oauth2-scope s", "--oauth2-param a=b", "--oauth2-single-token false",
    ]);
    refuses(
        &format!("{set} --clear oauth2-client-id"),
        2,
        "--clear oauth2",
    );
    let endpoint = succeeds(&format!("{set} --clear oauth2 --json")).json();
    assert_eq!(endpoint["settings"]["credentials"]["oauth2"], Value::Null);
}

#[test]
fn schedule_takes_the_request_and_retry_flags_of_a_task() {
    let url = receiver().url("/cu-request");
    succeeds(&format!(
        r#"schedule create cu-request.a --cron @yearly --url {url} --method PUT --header x-a:b
           --body-json '{{"old": 1}}' --attempts 3 --backoff 5s --max-age 1h"#
    ));
    succeeds(r#"schedule update cu-request.a --body-json '{"n": 1.0}' --backoff 1s,1m"#);
    succeeds("schedule run cu-request.a");
    let request = &receiver().wait("/cu-request", 1)[0];
    assert_eq!([&request.method, request.header("x-a")], ["PUT", "b"]);
    assert_eq!(request.body, br#"{"n": 1.0}"#);
    assert_eq!(
        schedule("cu-request.a")["retry"],
        json!({ "attempts": 3, "backoff": { "list": ["1s", "1m"] }, "jitter": 0.1, "max_age": "1h" })
    );
    warns(
        "schedule update cu-request.a --params {}",
        "`params` is not sent",
    );
    succeeds("schedule update cu-request.a --queue cu-request");
    refuses("schedule update cu-request.a --body b", 2, "pass --url");
}

#[test]
fn next_lists_the_runs_of_a_stored_schedule() {
    succeeds("calendar create cu-next --date 2077-01-02");
    let create = "schedule create cu-next.a --cron '0 9 * * *' --zone Asia/Tokyo --start 2077-01-01 \
                  --end 2077-01-04 --except cu-next --url URL";
    assert!(
        succeeds(&format!("{create} --dry-run"))
            .stdout
            .starts_with("next: Fri 2077-01-01T09:00")
    );
    shared().get("/v1/schedules/cu-next.a").problem(404);
    succeeds(create);
    let output = warns(
        "schedule next cu-next.a",
        "calendar cu-next excludes 2077-01-02T09:00",
    );
    assert_eq!(
        Vec::from_iter(output.stdout.lines().skip(1)),
        [
            "2077-01-01T00:00:00.000Z  Fri  2077-01-01T09:00:00+09:00[Asia/Tokyo]",
            "2077-01-03T00:00:00.000Z  Sun  2077-01-03T09:00:00+09:00[Asia/Tokyo]",
        ]
    );
    succeeds("schedule pause cu-next.a");
    let paused = warns("schedule next cu-next.a --json", "has been paused since");
    assert_eq!(paused.json()["state"], "paused");
    refuses(
        "schedule next cu-next.a --zone UTC",
        2,
        "only to cron expressions",
    );
    refuses("schedule next daily", 2, "is not a cron expression");

    succeeds("schedule create cu-next.b --every 1s --max-runs 1 --queue cu-next");
    wait_for("the schedule to finish", || {
        (schedule("cu-next.b")["state"] == "finished").then_some(())
    });
    assert_eq!(warns("schedule next cu-next.b", "is finished").stdout, "");
}

#[test]
fn warnings_of_the_server_are_printed() {
    succeeds("schedule create cu-warn.a --cron @yearly --url URL");
    let mut body = schedule("cu-warn.a");
    // This also serves as the dry run of a creation.
    let mut dry_body = succeeds("schedule update cu-warn.a --overlap skip --dry-run --json").json();
    body["warnings"] = json!(["first doubt", "second doubt"]);
    dry_body["warnings"] = body["warnings"].clone();
    dry_body["exists"] = json!(false);
    let path =
        file(json!({ "id": "cu-warn.a", "every": "1h", "target": { "queue": "q" } }).to_string());
    for (line, replies) in [
        (
            "create cu-warn.a --every 1h --queue q".to_owned(),
            vec![&body],
        ),
        (
            "create cu-warn.a --every 1h --queue q --json".to_owned(),
            vec![&body],
        ),
        (
            "create cu-warn.a --every 1h --queue q --dry-run".to_owned(),
            vec![&dry_body],
        ),
        (
            "update cu-warn.a --overlap skip".to_owned(),
            vec![&body, &body],
        ),
        (
            "update cu-warn.a --overlap skip --dry-run".to_owned(),
            vec![&body, &dry_body],
        ),
        (format!("apply {path}"), vec![&body, &dry_body, &body]),
        (format!("apply {path} --dry-run"), vec![&body, &dry_body]),
    ] {
        let replies = Vec::from_iter(
            replies
                .iter()
                .map(|body| Reply::Body(200, body.to_string().into())),
        );
        let server = Receiver::start();
        server.script("", replies);
        let output = command_with(
            &format!("schedule {line}"),
            &[("HOROLOG_SERVER", &server.url(""))],
        );
        assert_eq!(output.code, Some(0), "{line}: {output:?}");
        for warning in ["first doubt", "second doubt"] {
            assert_eq!(
                output.stderr.matches(warning).count(),
                1,
                "{line}: {output:?}"
            );
        }
    }
}

#[test]
fn queue_update_changes_the_first_lease_only_on_request() {
    let first_lease = |flags: &str| {
        is_quiet(&format!("queue update cu-lease {flags}"));
        shared().get("/v1/queues/cu-lease").json()["first_lease"].clone()
    };
    assert_eq!(first_lease("--concurrency 5"), "10s");
    assert_eq!(first_lease("--lease 30s"), "30s");
    assert_eq!(first_lease("--concurrency 6"), "30s");
    assert_eq!(first_lease("--clear lease"), "10s");
}
