//! Schedule definitions: verbatim JSON payloads, cron dialects, and cancelling runs that are
//! planned ahead.

use serde_json::{Value, json};

use crate::support::http_client::{self, HttpResponse};
use crate::support::mock_webhook_receiver::receiver;
use crate::support::node_process::shared;
use crate::support::wait_for;

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

fn send(method: &str, path: &str, body: &str) -> HttpResponse {
    http_client::send(shared().http, method, path, &JSON, body.as_bytes())
}

/// JSON in a schedule's payload must be preserved exactly. This includes valid JSON that most
/// parsers reject (a lone surrogate, deep nesting), numbers that do not fit a float, and the order
/// of fields.
#[test]
fn unusual_json_round_trips_verbatim() {
    let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
    for (n, odd) in [r#""\ud83d""#, "1e400", &deep].into_iter().enumerate() {
        let id = format!("text.s{n}");
        let path = format!("/text-{n}");
        let payload =
            format!(r#"{{"order":12345678901234567890123,"amount":10.00,"b":{odd},"a":2}}"#);
        let http = |path: &str| {
            let url = receiver().url(path);
            format!(r#""target":{{"http":{{"url":"{url}","body":{payload}}}}}"#)
        };
        let target = http(&path);
        let next = http(&format!("{path}/next"));
        let text = format!(
            r#"{{"id":"{id}","crons":["@yearly"],{target},"params":{{"p":{payload}}},"on_success":{{{next}}}}}"#
        );
        let assert_occurs = |response: HttpResponse, times: usize| {
            let text = response.expect(200).text();
            assert_eq!(text.matches(&payload).count(), times, "{text}");
        };
        send("POST", "/v1/schedules", &text).expect(201);
        assert_occurs(send("POST", "/v1/schedules", &text), 3);
        let route = format!("/v1/schedules/{id}");
        let change = r#"{"labels":{"x":"1"},"retry":{"backoff":{"fixed":"5s"}}}"#;
        assert_occurs(send("PATCH", &route, change), 3);
        assert_occurs(send("PATCH", &format!("{route}?dry_run=true"), change), 0);
        assert_occurs(
            send("POST", &format!("{route}/revert"), r#"{"version":1}"#),
            3,
        );
        assert_occurs(shared().get("/v1/schedules?group=text"), 3);
        assert_occurs(shared().get(&format!("{route}/history")), 9);
        for args in [["list", "--group=text"], ["get", &id], ["history", &id]] {
            let output = shared().cli(&[&["schedule"], &args[..]].concat());
            assert_eq!(output.code, Some(0), "{output:?}");
        }
        let output = shared().cli(&["schedule", "update", &id, "--overlap", "skip"]);
        assert_eq!(output.code, Some(0), "{output:?}");
        send("POST", &format!("{route}/run"), "{}").expect(200);
        for path in [&path, &format!("{path}/next")] {
            let arrival = receiver().wait(path, 1).remove(0);
            assert_eq!(String::from_utf8_lossy(&arrival.body), payload);
        }
        shared().delete(&route).expect(200);
    }
}

fn create(definition: &Value) -> Value {
    let created = shared().post("/v1/schedules", definition);
    assert!([200, 201].contains(&created.status), "{}", created.text());
    created.json()
}

#[test]
fn response_explains_day_fields() {
    let target = json!({ "http": { "url": receiver().url("/days") } });
    let six = json!({ "id": "days.six", "crons": ["0 0 9 * * 1-5"], "target": target });
    let created = create(&six);
    let notes = created["notes"][0].as_str().unwrap();
    assert!(notes.contains("means SUN, MON, TUE, WED, THU"), "{notes}");
    let patch = |id: &str, patch: Value| {
        let path = format!("/v1/schedules/{id}");
        shared().patch(&path, &patch).expect(200).json()
    };
    let spring = patch("days.six", json!({ "dialect": "spring" }));
    let notes = spring["notes"][0].as_str().unwrap();
    assert!(notes.contains("means MON, TUE, WED, THU, FRI"), "{notes}");
    let local = spring["next_local"].as_str().unwrap();
    assert!(
        ["Mon", "Tue", "Wed", "Thu", "Fri"].contains(&&local[..3]),
        "{local}"
    );

    let crontab = "CRON_TZ=Asia/Tokyo 0 0 */2 * 1";
    let five = json!({ "id": "days.five", "crons": [crontab], "target": target });
    let created = create(&five);
    let stored = [&created["crons"][0], &created["zone"], &created["day_rule"]];
    assert_eq!(stored, ["0 0 */2 * 1", "Asia/Tokyo", "cron"]);
    assert!(
        created["next_local"].as_str().unwrap().starts_with("Mon "),
        "{created}"
    );
    assert_eq!(
        create(&five)["version"],
        1,
        "a repeated create is idempotent"
    );
    let either = patch("days.five", json!({ "day_rule": "either" }));
    assert_eq!(either["day_rule"], "either");
    // A patch of other fields leaves `day_rule` unchanged.
    let labelled = patch("days.five", json!({ "labels": { "a": "b" } }));
    assert_eq!(
        (&labelled["version"], &labelled["day_rule"]),
        (&json!(3), &json!("either"))
    );
    let two = json!({ "zone": "Europe/Berlin", "crons": [crontab] });
    let detail = shared().patch("/v1/schedules/days.five", &two).problem(422);
    assert!(
        detail.contains("Asia/Tokyo") && detail.contains("Europe/Berlin"),
        "{detail}"
    );
}

#[test]
fn delete_cancels_planned_runs() {
    let id = "later.a";
    let target = json!({ "http": { "url": receiver().url("/later") } });
    create(&json!({ "id": id, "every": "1s", "jitter": "1d", "target": target }));
    let fires = || {
        let fires = shared()
            .get(&format!("/v1/schedules/{id}/fires"))
            .expect(200);
        fires.json()["fires"].as_array().unwrap().clone()
    };
    wait_for("a run to be planned", || {
        (!fires().is_empty()).then_some(())
    });
    shared().delete(&format!("/v1/schedules/{id}")).expect(200);
    for line in fires() {
        assert_eq!(
            (&line["outcome"], &line["stage"]),
            (&json!("cancelled"), &json!("cancelled"))
        );
        let run = line["task"]["id"].as_str().unwrap();
        assert_eq!(shared().task("later", run)["stage"], "cancelled");
    }
    let audit = shared()
        .get(&format!("/v1/audit?schedule={id}"))
        .expect(200)
        .json();
    assert_eq!(audit["differences"], 0, "{audit}");
}
