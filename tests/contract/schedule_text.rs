//! Schedules as people write them: any JSON in what is sent, anybody's cron, and runs that were planned
//! for later.

use serde_json::{Value, json};

use crate::support::http::{self, Answer};
use crate::support::node::shared;
use crate::support::receiver::receiver;
use crate::support::wait_for;

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

fn send(method: &str, path: &str, body: &str) -> Answer {
    http::send(shared().http, method, path, &JSON, body.as_bytes())
}

/// Valid JSON that is no value to most who read it, numbers that no float holds, and an order of members.
#[test]
fn what_was_taken_can_be_answered_and_stays_as_it_was_written() {
    let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
    for (n, odd) in [r#""\ud83d""#, "1e400", &deep].into_iter().enumerate() {
        let (id, path) = (format!("text.s{n}"), format!("/text-{n}"));
        let kept = format!(r#"{{"order":12345678901234567890123,"amount":10.00,"b":{odd},"a":2}}"#);
        let http = |path: &str| {
            let url = receiver().url(path);
            format!(r#""target":{{"http":{{"url":"{url}","body":{kept}}}}}"#)
        };
        let (target, next) = (http(&path), http(&format!("{path}/next")));
        let text = format!(
            r#"{{"id":"{id}","crons":["@yearly"],{target},"params":{{"p":{kept}}},"on_success":{{{next}}}}}"#
        );
        let shows = |answer: Answer, times: usize| {
            let text = answer.expect(200).text();
            assert_eq!(text.matches(&kept).count(), times, "{text}");
        };
        send("POST", "/v1/schedules", &text).expect(201);
        shows(send("POST", "/v1/schedules", &text), 3);
        let whole = format!("/v1/schedules/{id}");
        let change = r#"{"labels":{"x":"1"},"retry":{"backoff":{"fixed":"5s"}}}"#;
        shows(send("PATCH", &whole, change), 3);
        shows(send("PATCH", &format!("{whole}?dry_run=true"), change), 0);
        shows(
            send("POST", &format!("{whole}/revert"), r#"{"version":1}"#),
            3,
        );
        shows(shared().get("/v1/schedules?group=text"), 3);
        shows(shared().get(&format!("{whole}/history")), 9);
        for words in [["list", "--group=text"], ["get", &id], ["history", &id]] {
            let ran = shared().cli(&[&["schedule"], &words[..]].concat());
            assert_eq!(ran.code, Some(0), "{ran:?}");
        }
        let ran = shared().cli(&["schedule", "update", &id, "--overlap", "skip"]);
        assert_eq!(ran.code, Some(0), "{ran:?}");
        send("POST", &format!("{whole}/run"), "{}").expect(200);
        for path in [&path, &format!("{path}/next")] {
            let came = receiver().wait(path, 1).remove(0);
            assert_eq!(String::from_utf8_lossy(&came.body), kept);
        }
        shared().delete(&whole).expect(200);
    }
}

fn create(definition: &Value) -> Value {
    let made = shared().post("/v1/schedules", definition);
    assert!([200, 201].contains(&made.status), "{}", made.text());
    made.json()
}

#[test]
fn an_answer_says_which_days_are_meant() {
    let target = json!({ "http": { "url": receiver().url("/days") } });
    let six = json!({ "id": "days.six", "crons": ["0 0 9 * * 1-5"], "target": target });
    let made = create(&six);
    let notes = made["notes"][0].as_str().unwrap();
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
    let made = create(&five);
    let kept = [&made["crons"][0], &made["zone"], &made["day_rule"]];
    assert_eq!(kept, ["0 0 */2 * 1", "Asia/Tokyo", "cron"]);
    assert!(
        made["next_local"].as_str().unwrap().starts_with("Mon "),
        "{made}"
    );
    assert_eq!(create(&five)["version"], 1, "sent again it is the same");
    let either = patch("days.five", json!({ "day_rule": "either" }));
    assert_eq!(either["day_rule"], "either");
    // What is not changed goes on meaning the same.
    let labelled = patch("days.five", json!({ "labels": { "a": "b" } }));
    assert_eq!(
        (&labelled["version"], &labelled["day_rule"]),
        (&json!(3), &json!("either"))
    );
    let two = json!({ "zone": "Europe/Berlin", "crons": [crontab] });
    let told = shared().patch("/v1/schedules/days.five", &two).problem(422);
    assert!(
        told.contains("Asia/Tokyo") && told.contains("Europe/Berlin"),
        "{told}"
    );
}

#[test]
fn a_deleted_schedule_takes_back_what_it_has_planned_for_later() {
    let (id, target) = (
        "later.a",
        json!({ "http": { "url": receiver().url("/later") } }),
    );
    create(&json!({ "id": id, "every": "1s", "jitter": "1d", "target": target }));
    let fires = || {
        let fires = shared()
            .get(&format!("/v1/schedules/{id}/fires"))
            .expect(200);
        fires.json()["fires"].as_array().unwrap().clone()
    };
    wait_for("a run is planned", || (!fires().is_empty()).then_some(()));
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
