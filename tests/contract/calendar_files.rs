//! Calendars from holiday files: ranges, make-up working days, names, partial edits and
//! running out.

use horolog::model::limits::{DAY_NAME_BYTES_MAX, DAY_NAMES_MAX};
use jiff::ToSpan as _;
use jiff::civil::{Date, date};
use serde_json::{Map, Value, json};

use super::schedule_files::{fails, file, run};
use crate::support::node_process::{Node, shared};
use crate::support::now_ms;
use crate::support::ports::closed_url;

/// 1 October 2077 is a Friday, and 9 October a Saturday.
const CHINA: &str = "BEGIN:VCALENDAR\r\nBEGIN:VEVENT\r\nDTSTART;VALUE=DATE:20771001\r\n\
    DTEND;VALUE=DATE:20771008\r\nSUMMARY:国庆节\r\n （休）\r\nEND:VEVENT\r\nBEGIN:VEVENT\r\n\
    DTSTART;VALUE=DATE:20771009\r\nSUMMARY:国庆节（班）\r\nEND:VEVENT\r\nEND:VCALENDAR\r\n";

fn calendar(name: &str) -> Value {
    shared()
        .get(&format!("/v1/calendars/{name}"))
        .expect(200)
        .json()
}

fn create_schedule(id: &str, cron: &str, except: &[&str]) -> Value {
    let schedule = json!({ "id": id, "crons": [cron], "zone": "Asia/Shanghai",
        "calendars": { "except": except }, "target": { "http": { "url": closed_url() } } });
    shared().post("/v1/schedules", &schedule).expect(201).json()
}

#[test]
fn imported_working_day_overrides_the_weekend_of_another_calendar() {
    let ics = file(CHINA);
    assert!(
        run(&format!("calendar import cf-cn {ics} --dry-run"))
            .contains("+ working_days 2077-10-09")
    );
    shared().get("/v1/calendars/cf-cn").problem(404);
    run(&format!("calendar import cf-cn {ics}"));
    assert!(run(&format!("calendar import cf-cn {ics}")).contains("unchanged"));
    assert_eq!(calendar("cf-cn")["runs_out_on"], "2077-12-31");

    run("calendar create cf-weekend --weekday SAT,SUN");
    create_schedule("cf.daily", "0 9 * * *", &["cf-weekend", "cf-cn"]);
    let path = "/v1/schedules/cf.daily/next?from=2077-09-30T00:00:00Z&count=4";
    let next = shared().get(path).expect(200).json();
    let fires = next["fires"].as_array().unwrap().iter();
    let days = Vec::from_iter(fires.map(|fire| &fire["planned"].as_str().unwrap()[5..10]));
    assert_eq!(days, ["09-30", "10-08", "10-09", "10-11"]);

    let notes = &create_schedule("cf.weekdays", "0 9 * * MON-FRI", &["cf-cn"])["notes"];
    assert!(
        notes.to_string().contains("2077-10-09 is a working day"),
        "{notes}"
    );
}

#[test]
fn partial_edits_keep_the_rest_and_invalid_files_change_nothing() {
    run("calendar create cf-edit --weekday SUN --date 12-25 --note kept");
    let shift_jis = file(b"\x93\xfa\x95\x74,\x96\xbc\x8f\xcc\r\n2077/1/1,\x8c\xb3\x93\xfa\r\n");
    run(&format!("calendar import cf-edit {shift_jis}"));
    run("calendar add cf-edit --date 2077-05-01..2077-05-05 --weekday SAT,SUN");
    run("calendar add cf-edit --working-day 2077-05-02");
    run("calendar remove-dates cf-edit 2077-05-05");
    let edited = calendar("cf-edit");
    let dates = json!([
        "2077-01-01",
        "2077-05-01",
        "2077-05-03..2077-05-04",
        "12-25"
    ]);
    assert_eq!(edited["dates"], dates);
    assert_eq!(edited["working_days"], json!(["2077-05-02"]));
    assert_eq!(edited["weekdays"], json!(["SUN", "SAT"]));
    assert_eq!(edited["note"], "kept");

    let invalid = file("2077-06-01\n2077-06-31\n");
    fails(
        &format!("calendar import cf-edit {} {invalid}", file(CHINA)),
        "line 2",
    );
    let invalid = file("{\n\"dates\": [\n\"12-25\",\n\"12-32\"]}");
    fails(
        &format!("calendar update cf-edit --file {invalid}"),
        "line 4",
    );
    fails(
        "calendar add cf-edit --date 2077-06-01 --working-day 2077-06-01",
        "2077-06-01",
    );
    fails("calendar add cf-absent --date 12-25", "404");
    let printed = file(run("calendar get cf-edit --json"));
    run(&format!("calendar update cf-edit --file {printed}"));
    assert_eq!(calendar("cf-edit"), edited);

    run(&format!("calendar import cf-edit {shift_jis} --replace"));
    assert_eq!(calendar("cf-edit")["dates"], json!(["2077-01-01"]));
    run(&format!("calendar revert cf-edit {}", edited["version"]));
    assert_eq!(calendar("cf-edit")["working_days"], edited["working_days"]);
}

#[test]
fn warns_before_a_calendar_runs_out() {
    let soon = horolog::model::Time(now_ms() + 10 * 86_400_000).to_string();
    let created = shared().cli(&["calendar", "create", "cf-end", "--date", &soon[..10]]);
    let warning = format!("runs out on {}", &soon[..10]);
    assert!(created.stderr.contains(&warning), "{created:?}");
    let schedule = create_schedule("cf.end", "@yearly", &["cf-end"]);
    assert!(schedule["notes"].to_string().contains(&warning));

    run("calendar add cf-end --valid-until 2077-12-31");
    assert_eq!(calendar("cf-end")["warning"], Value::Null);
    let metric = "horolog_calendar_end_seconds{calendar=\"cf-end\"} 3408220800\n";
    assert!(shared().get("/metrics").text().contains(metric));
}

#[test]
fn responses_are_not_described_by_the_closed_request_schema() {
    let document = shared().get("/openapi.json").expect(200).json();
    let schemas = &document["components"]["schemas"];
    let parts = schemas["CalendarVersion"]["allOf"].as_array().unwrap();
    for part in parts {
        let name = part["$ref"]
            .as_str()
            .and_then(|path| path.rsplit('/').next());
        let schema = name.map_or(part, |name| &schemas[name]);
        assert!(schema["properties"].is_object(), "{part}");
        assert_ne!(schema["additionalProperties"], false, "{part}");
    }
}

#[test]
fn new_fields_wait_for_feature_level_13() {
    let node = Node::single(&[("HOROLOG_CLUSTER_FEATURE_LEVEL", "12")]);
    let put = |calendar: Value| node.send("PUT", "/v1/calendars/a", &[], &calendar).json();
    for calendar in [
        json!({ "dates": ["2077-10-01..2077-10-07"] }),
        json!({ "working_days": ["2077-10-09"] }),
        json!({ "valid_until": "2077-12-31" }),
    ] {
        assert_eq!(put(calendar)["type"], "/problems/feature-level");
    }
    let stored = put(json!({ "dates": ["2077/1/1", "2077-05-01..2077-05-01"] }));
    assert_eq!(stored["dates"], json!(["2077-01-01", "2077-05-01"]));
}

fn days_of_2077() -> impl Iterator<Item = Date> {
    date(2077, 1, 1).series(1.day()).take(365)
}

#[test]
fn flag_columns_are_understood_or_refused() {
    let table = |heading: &str| {
        let rows = days_of_2077().map(|day| format!("{day},{}\n", day == date(2077, 5, 6)));
        file(format!("date,{heading}\n{}", String::from_iter(rows)))
    };
    run(&format!("calendar import cf-flag {}", table("Feiertag")));
    assert_eq!(calendar("cf-flag")["dates"], json!(["2077-05-06"]));

    let unknown = format!("calendar import cf-mapped {}", table("shut"));
    fails(&unknown, "--kind-column \"shut\"");
    let ignored = format!("{unknown} --ignore-column shut");
    fails(&ignored, "--allow-implausible");
    let forced = run(&format!("{ignored} --allow-implausible --dry-run"));
    assert!(
        forced.contains("+ dates 2077-01-01..2077-12-31"),
        "{forced}"
    );
    run(&format!("{unknown} --kind-column shut --off-value true"));
    assert_eq!(calendar("cf-mapped")["dates"], json!(["2077-05-06"]));
}

#[test]
fn saturday_that_is_no_holiday_is_not_a_working_day() {
    let table = file("date,is_holiday\n2077-10-01,true\n2077-10-09,false\n");
    run(&format!("calendar import cf-saturday {table}"));
    assert_eq!(calendar("cf-saturday")["working_days"], json!([]));
}

#[test]
fn titles_are_printed_and_select_the_days() {
    let table = file(
        "2077-01-01,Новый год\n2077-02-22,Сокращённый день\n2077-02-14,Valentine's Day\n\
         2077-10-09,Рабочая суббота\n2077-10-16,Stocktaking\n",
    );
    let import = format!("calendar import cf-titles {table}");
    let printed = run(&import);
    assert_eq!(
        calendar("cf-titles")["dates"],
        json!(["2077-01-01", "2077-10-16"])
    );
    assert_eq!(calendar("cf-titles")["working_days"], json!(["2077-10-09"]));
    for text in ["Новый год", "left out (observance)", "Valentine's Day"] {
        assert!(printed.contains(text), "{printed}");
    }
    run(&format!(
        "{import} --replace --include год --include суб --exclude суб \
         --working-title stock*ing --off-title valentine"
    ));
    assert_eq!(
        calendar("cf-titles")["dates"],
        json!(["2077-01-01", "2077-02-14"])
    );
    assert_eq!(calendar("cf-titles")["working_days"], json!(["2077-10-16"]));
}

#[test]
fn one_region_of_a_file_must_be_chosen() {
    let table = file("date,name,state\n2077-01-01,A,\n2077-01-02,B,north\n2077-01-06,C,south\n");
    fails(
        &format!("calendar import cf-region {table}"),
        "\"north\", \"south\"",
    );
    let feed = json!({
        "north": { "events": [{ "title": "B", "date": "2077-01-02", "bunting": true }] },
        "south": { "events": [{ "title": "C", "date": "2077-01-07", "bunting": false }] },
    });
    let feed = file(feed.to_string());
    run(&format!(
        "calendar import cf-region {table} {feed} --region south"
    ));
    assert_eq!(
        calendar("cf-region")["dates"],
        json!(["2077-01-01", "2077-01-06..2077-01-07"])
    );
}

#[test]
fn event_in_utc_recurs_in_utc() {
    let ics = file(
        "BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART:20200930T160000Z\nDTEND:20201001T160000Z\n\
         RRULE:FREQ=YEARLY;BYMONTH=9;BYMONTHDAY=30\nEND:VEVENT\nEND:VCALENDAR\n",
    );
    run(&format!(
        "calendar import cf-utc {ics} --zone Asia/Shanghai"
    ));
    assert_eq!(calendar("cf-utc")["dates"], json!(["10-01"]));
}

#[test]
fn names_follow_their_days() {
    let table = file("2077-05-01..2077-05-05,May\n2077-12-25,Christmas\n");
    run(&format!("calendar import cf-names {table}"));
    let imported = calendar("cf-names");
    assert!(run("calendar show cf-names").contains("2077-12-25 Christmas"));

    run("calendar add cf-names --date 2077-06-01 --working-day 2077-05-02");
    run("calendar remove-dates cf-names 2077-05-05");
    let addition = file(json!({ "names": { "2077/6/1": "June" } }).to_string());
    run(&format!("calendar add cf-names --file {addition}"));
    let names = json!({ "2077-05-01": "May", "2077-05-03..2077-05-04": "May",
        "2077-06-01": "June", "2077-12-25": "Christmas" });
    assert_eq!(calendar("cf-names")["names"], names);

    let exported = file(run("calendar get cf-names --json"));
    run("calendar update cf-names --date 2077-12-25");
    assert_eq!(
        calendar("cf-names")["names"],
        json!({ "2077-12-25": "Christmas" })
    );
    let unnamed = file(json!({ "dates": ["2077-12-25"], "names": {} }).to_string());
    run(&format!("calendar update cf-names --file {unnamed}"));
    assert_eq!(calendar("cf-names").get("names"), None);
    run(&format!("calendar update cf-names --file {exported}"));
    assert_eq!(calendar("cf-names")["names"], names);
    run("calendar revert cf-names 1");
    assert_eq!(calendar("cf-names")["names"], imported["names"]);
}

#[test]
fn names_are_validated_up_to_their_limits() {
    let put = |names: Value| {
        shared().send(
            "PUT",
            "/v1/calendars/cf-limits",
            &[],
            &json!({ "names": names }),
        )
    };
    let many = |count| {
        let days = date(2077, 1, 1).series(1.day()).take(count);
        Value::Object(Map::from_iter(
            days.map(|day| (day.to_string(), json!("a"))),
        ))
    };
    let long = |bytes| json!({ "12-25": "a".repeat(bytes) });
    put(many(DAY_NAMES_MAX)).expect(201);
    put(long(DAY_NAME_BYTES_MAX)).expect(200);
    let stored = put(json!({ "2077/1/1": "a" })).expect(200).json();
    assert_eq!(stored["names"], json!({ "2077-01-01": "a" }));
    for names in [
        many(DAY_NAMES_MAX + 1),
        long(DAY_NAME_BYTES_MAX + 1),
        long(0),
        json!({ "12-32": "a" }),
        json!({ "2077/1/1": "a", "2077-01-01": "b" }),
    ] {
        put(names).problem(422);
    }
}

#[test]
fn import_leaves_out_names_that_do_not_fit() {
    run(&format!(
        "calendar import cf-large {}",
        file("2076-12-25,Christmas")
    ));
    let title = "a".repeat(DAY_NAME_BYTES_MAX);
    let days = date(2077, 1, 1).series(2.weeks()).take(200);
    let table = file(String::from_iter(
        days.map(|day| format!("{day},{title}\n")),
    ));
    let output = shared().cli(&["calendar", "import", "cf-large", &table]);
    assert!(
        output.stderr.contains("names of the days were left out"),
        "{output:?}"
    );
    let stored = calendar("cf-large");
    assert_eq!(stored["dates"].as_array().unwrap().len(), 201);
    assert_eq!(stored["names"], json!({ "2076-12-25": "Christmas" }));
}

#[test]
fn names_wait_for_feature_level_15() {
    let node = Node::single(&[("HOROLOG_CLUSTER_FEATURE_LEVEL", "14")]);
    let named = json!({ "names": { "12-25": "Christmas" } });
    let refused = node.send("PUT", "/v1/calendars/a", &[], &named).json();
    assert_eq!(refused["type"], "/problems/feature-level");
    let output = node.cli(&["calendar", "import", "a", &file(CHINA)]);
    assert!(
        output.stderr.contains("names of the days were left out"),
        "{output:?}"
    );
    let stored = node.get("/v1/calendars/a").expect(200).json();
    assert_eq!(stored["working_days"], json!(["2077-10-09"]));
    assert_eq!(stored.get("names"), None);
}

#[test]
fn if_match_any_needs_an_existing_calendar() {
    let body = json!({ "dates": ["12-25"] });
    let put = || shared().send("PUT", "/v1/calendars/cf-any", &[("if-match", "*")], &body);
    put().problem(412);
    run("calendar create cf-any --date 01-01");
    put().expect(200);
}

#[test]
fn invalid_name_is_called_a_name() {
    fails(
        "calendar create cf@bad --date 12-25",
        "the calendar name contains",
    );
}
