//! Named calendars: schedules skip the excluded times and record which calendar excluded them.

use jiff::civil::{Weekday, date};
use serde_json::{Value, json};

use crate::support::future_year;
use crate::support::mock_webhook_receiver::receiver;
use crate::support::node_process::shared;
use crate::support::{now_ms, wait_for};

const HOUR_MS: u64 = 3_600_000;

fn put(name: &str, calendar: &Value) -> crate::support::http_client::HttpResponse {
    shared().send("PUT", &format!("/v1/calendars/{name}"), &[], calendar)
}

fn schedule(id: &str, extra: Value) -> Value {
    let target = json!({ "http": { "url": receiver().url(&format!("/{id}")) } });
    super::task_helpers::with(json!({ "id": id, "target": target }), extra)
}

fn fires(id: &str) -> Vec<Value> {
    let response = shared()
        .get(&format!("/v1/schedules/{id}/fires"))
        .expect(200);
    response.json()["fires"].as_array().unwrap().clone()
}

fn frozen_now() -> Value {
    json!({ "freezes": [{ "from": now_ms() - HOUR_MS, "to": now_ms() + HOUR_MS }] })
}

#[test]
fn calendar_is_versioned_and_undeletable_while_in_use() {
    let node = shared();
    let days = json!({ "zone": "Europe/Berlin", "dates": ["12-25"], "note": "public holidays" });
    let created = put("c-life", &days).expect(201).json();
    assert_eq!(
        (&created["version"], &created["dates"]),
        (&json!(1), &json!(["12-25"]))
    );
    assert_eq!(
        put("c-life", &days).expect(200).json()["version"],
        1,
        "an identical PUT keeps the version"
    );
    let at_version = |version: u32| json!({ "dates": ["12-25", "12-26"], "version": version });
    put("c-life", &at_version(7)).problem(412);
    assert_eq!(
        put("c-life", &at_version(1)).expect(200).json()["version"],
        2
    );
    let reverted = node.post("/v1/calendars/c-life/revert", &json!({ "version": 1 }));
    let reverted = reverted.expect(200).json();
    assert_eq!(
        (&reverted["version"], &reverted["note"]),
        (&json!(3), &json!("public holidays"))
    );
    let history = node.get("/v1/calendars/c-life/history").expect(200).json();
    let change_types = history["versions"]
        .as_array()
        .unwrap()
        .iter()
        .map(|version| &version["why"]);
    assert_eq!(
        change_types.collect::<Vec<_>>(),
        ["reverted to 1", "changed", "created"]
    );

    let observing = |name: &str| {
        let calendars = json!({ "calendars": { "except": [name] }, "crons": ["@daily"] });
        schedule("c.life", calendars)
    };
    let rejected = node
        .post("/v1/schedules", &observing("c-none"))
        .problem(422);
    assert!(
        rejected.contains("no calendar named \"c-none\""),
        "{rejected}"
    );
    node.post("/v1/schedules", &observing("c-life")).expect(201);
    let shown = node.get("/v1/calendars/c-life").expect(200).json();
    assert_eq!(shown["schedules"], json!(["c.life"]));
    let rejected = node.delete("/v1/calendars/c-life").problem(409);
    assert!(rejected.contains("c.life"), "{rejected}");
    node.patch("/v1/schedules/c.life", &json!({ "calendars": null }))
        .expect(200);
    node.delete("/v1/calendars/c-life").expect(200);
    node.get("/v1/calendars/c-life").problem(404);
    // Version 1 of the schedule refers to the deleted calendar, so reverting to it must fail.
    let reverted = node.post("/v1/schedules/c.life/revert", &json!({ "version": 1 }));
    assert!(reverted.problem(422).contains("c-life"));
}

#[test]
fn records_skipped_occurrence_with_calendar_name() {
    let node = shared();
    put("c-freeze", &frozen_now()).expect(201);
    let calendars = json!({ "calendars": { "except": ["c-freeze"] }, "every": "1s" });
    node.post("/v1/schedules", &schedule("c.freeze", calendars))
        .expect(201);
    let skipped = wait_for("a skipped occurrence", || fires("c.freeze").pop());
    let fields = ["outcome", "reason", "calendar"].map(|field| &skipped[field]);
    assert_eq!(fields, ["skipped", "calendar", "c-freeze"]);
    // Once the calendar no longer excludes any time, later occurrences run and none is lost.
    put("c-freeze", &json!({ "note": "over" })).expect(200);
    wait_for("a run", || {
        let fires = fires("c.freeze");
        fires
            .iter()
            .any(|fire| fire["stage"] == "done")
            .then_some(())
    });
    let skipped = fires("c.freeze")
        .iter()
        .filter(|fire| fire["outcome"] == "skipped")
        .count();
    let totals = node.get("/v1/schedules/c.freeze").json()["totals"].clone();
    assert_eq!(totals["skipped_paused"], skipped);
    let audit = node.get("/v1/audit?schedule=c.freeze").expect(200).json();
    assert_eq!(audit["differences"], 0, "{audit:#}");
    node.delete("/v1/schedules/c.freeze").expect(200);
}

#[test]
fn preview_shows_excluded_and_moved_occurrences() {
    // A dry run compares only future runs. In this year 26 March is a Friday, so that Berlin changes
    // its clocks on the weekend that follows.
    let is_friday = |year: &i16| date(*year, 3, 26).weekday() == Weekday::Friday;
    let year = (future_year()..).find(is_friday).unwrap();

    let node = shared();
    put("c-weekend", &json!({ "weekdays": ["SAT", "SUN"] })).expect(201);
    put(
        "c-easter",
        &json!({ "dates": [format!("{year}-03-26"), format!("{year}-03-29")] }),
    )
    .expect(201);
    let on = |id: &str, cron: &str, then: &str| {
        let calendars = json!({ "except": ["c-weekend", "c-easter"], "then": then });
        let extra = json!({ "crons": [cron], "zone": "Europe/Berlin", "calendars": calendars });
        node.post("/v1/schedules", &schedule(id, extra))
    };
    let next = |id: &str| {
        let path = format!("/v1/schedules/{id}/next?count=1&from={year}-03-25T12:00:00Z");
        node.get(&path).expect(200).json()
    };
    on("c.daily", "0 9 * * *", "skip").expect(201);
    let preview = next("c.daily");
    assert_eq!(
        preview["fires"][0]["planned"],
        format!("{year}-03-30T07:00:00.000Z"),
        "{preview:#}"
    );
    assert_eq!(preview["excluded"][0]["calendar"], "c-easter");
    on("c.monthly", "0 9 26 3 *", "next_day").expect(201);
    let fire = &next("c.monthly")["fires"][0];
    assert_eq!(
        [&fire["planned"], &fire["fires_at"], &fire["calendar"]],
        [
            &*format!("{year}-03-26T08:00:00.000Z"),
            &*format!("{year}-03-30T07:00:00.000Z"),
            "c-easter"
        ]
    );
    let rejected = on("c.often", "*/5 * * * *", "next_day").problem(422);
    assert!(rejected.contains("at most 24 times a day"), "{rejected}");
    // A dry run of a schedule update compares the old and new run times, leaving out those that
    // calendars exclude.
    let path = format!(
        "/v1/schedules/c.daily?dry_run=true&from={year}-03-25T12:00:00Z&to={year}-04-01T00:00:00Z"
    );
    let plain = json!({ "crons": ["0 9 * * *"], "zone": "Europe/Berlin" });
    let dry = node
        .send("PUT", &path, &[], &schedule("c.daily", plain))
        .expect(200)
        .json();
    assert_eq!(dry["future"]["only_new_count"], 4, "{dry:#}");
}

#[test]
fn cli_creates_shows_and_removes_calendars() {
    let node = shared();
    let days = [
        "--date",
        "12-25,2027-05-06",
        "--weekday",
        "SUN",
        "--hours",
        "22:00-06:00",
    ];
    let put = [&["calendar", "put", "c-cli"], &days[..], &["--json"]].concat();
    let created = node.cli(&put).json();
    assert_eq!(created, node.get("/v1/calendars/c-cli").json());
    assert_eq!(created["dates"], json!(["12-25", "2027-05-06"]));
    let url = receiver().url("/c-cli");
    let create = [
        "schedule",
        "create",
        "c.cli",
        "--cron",
        "0 9 * * *",
        "--url",
        &url,
        "--except",
        "c-cli",
    ];
    let created = node.cli(&create);
    assert_eq!(created.code, Some(0), "{created:?}");
    let never = ["schedule", "update", "c.cli", "--cron", "0 23 * * *"];
    let rejected = node.cli(&never);
    assert!(
        rejected.stderr.contains("calendars exclude"),
        "{rejected:?}"
    );
    // Updating another field of the schedule must not remove its calendars.
    let update = ["schedule", "update", "c.cli", "--overlap", "skip", "--json"];
    assert_eq!(
        node.cli(&update).json()["calendars"]["except"],
        json!(["c-cli"])
    );
    let shown = node.cli(&["calendar", "show", "c-cli"]);
    assert!(
        shown.stdout.contains("22:00-06:00") && shown.stdout.contains("c.cli"),
        "{shown:?}"
    );
    let rejected = node.cli(&["calendar", "remove", "c-cli"]);
    assert_eq!(rejected.code, Some(1));
    assert!(rejected.stderr.contains("c.cli"), "{rejected:?}");
    assert_eq!(node.cli(&["schedule", "delete", "c.cli"]).code, Some(0));
    assert_eq!(node.cli(&["calendar", "remove", "c-cli"]).code, Some(0));
    assert_eq!(
        node.cli(&["calendar", "put", "c-cli"]).code,
        Some(2),
        "an empty calendar is a usage error"
    );
}

#[test]
fn cli_create_never_replaces_and_update_never_creates() {
    let node = shared();
    let write = |verb, date| node.cli(&["calendar", verb, "c-verbs", "--date", date, "--json"]);
    assert_eq!(write("update", "12-24").code, Some(1));
    node.get("/v1/calendars/c-verbs").problem(404);
    assert_eq!(write("create", "12-25").json()["version"], 1);
    assert_eq!(write("create", "12-25").json()["version"], 1);
    let rejected = write("create", "12-26");
    assert_eq!(rejected.code, Some(1));
    assert!(rejected.stderr.contains("calendar update"), "{rejected:?}");
    assert_eq!(write("update", "12-27").json()["version"], 2);
    assert_eq!(write("put", "12-28").json()["version"], 3);
    node.delete("/v1/calendars/c-verbs").expect(200);
}
