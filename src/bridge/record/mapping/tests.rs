//! Tests of the conversion from records to requests.

use super::*;
use serde_json::json;

fn record(key: &str, value: &str) -> SourceRecord {
    SourceRecord {
        name: "orders-0-17".into(),
        key: Some(key.into()),
        value: Some(value.into()),
        headers: vec![("source".into(), b"till 3".to_vec())],
        at: Some(Time(1_000)),
        ..SourceRecord::default()
    }
}

fn submission(records: &Records, record: &SourceRecord) -> Result<Value, String> {
    records.submission(record, &Compat::default())
}

fn records(toml: &str) -> Records {
    let records: Records = toml::from_str(toml).unwrap();
    records.check().unwrap();
    records
}

#[test]
fn fills_template_from_record() {
    let records = records(
        r#"
            map.app = "shop"
            map.id = "$key"
            map.due_at = "$.due"
            map.target.http = { url = "$.hook", body = "$", headers = { till = "$header.source" } }
            map.labels = { first = "$.items.0", coupon = "$.coupon?" }
            "#,
    );
    let value =
        r#"{"due":"2030-01-01T00:00:00Z","hook":"http://a/","items":["pen"],"coupon":null}"#;
    let submitted = submission(&records, &record("17/ö~", value)).unwrap();
    assert_eq!(
        submitted,
        json!({
            "app": "shop", "id": "17~2f~c3~b6~7e", "due_at": "2030-01-01T00:00:00Z",
            "target": { "http": {
                "url": "http://a/", "headers": { "till": "till 3" },
                "body": serde_json::from_str::<Value>(value).unwrap(),
            } },
            "labels": { "first": "pen" },
        })
    );
    for (value, expected) in [
        ("{}", "the record has no $.due"),
        ("[1", "the record is not valid JSON"),
        ("7", "the record has no $.due"),
    ] {
        let error = submission(&records, &record("17", value)).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn plain_submit_gets_due_time_and_default_id() {
    let records = Records::default();
    let value = r#"{"app":"shop","delay":"5s","target":{"http":{"url":"http://a/"}}}"#;
    let submitted = submission(&records, &record("", value)).unwrap();
    assert_eq!(
        submitted["due_at"], 6_000,
        "the delay counts from the record's timestamp"
    );
    assert_eq!(submitted["id"], "orders-0-17");
    assert!(submitted.get("delay").is_none());
    let deleted = SourceRecord {
        value: None,
        ..record("17", "")
    };
    assert!(
        submission(&records, &deleted)
            .unwrap_err()
            .contains("no value")
    );
}

#[test]
fn skips_serializer_headers() {
    let schema = [&[0, 0, 0, 0, 9], &b"{\"a\":1}"[..]].concat();
    let java = [&[0xac, 0xed, 0, 5, 0x74, 0, 7], &b"{\"a\":1}"[..]].concat();
    for bytes in [&schema[..], &java, b" {\"a\":1}\n"] {
        assert_eq!(read_json(bytes).unwrap().get(), r#"{"a":1}"#);
    }
    assert!(read_json(&[0, 1]).is_err() && read_json(&java[..5]).is_err());
}

#[test]
fn parses_legacy_cron_messages() {
    let java = [&[0xac, 0xed, 0, 5, 0x74, 0, 11], &b"shop.report"[..]].concat();
    for message in [
        &br#"{"@type":"com.shop.TaskMessage","taskId":"shop.report","order":12L,"rate":1.5D}"#[..],
        b"\"shop.report\"",
        b"shop.report",
        &java,
    ] {
        assert_eq!(parse_run_request(message).unwrap().job, "shop.report");
    }
    for bad in [&b"{}"[..], b"hello world", b"17", &[0xff, 0xfe]] {
        assert!(
            parse_run_request(bad)
                .unwrap_err()
                .to_string()
                .contains("names no schedule"),
            "{bad:?}"
        );
    }
    assert_eq!(
        read_json(br#"{"a":"12L \" 3D","b":1L}"#).unwrap().get(),
        r#"{"a":"12L \" 3D","b":1}"#
    );
}

#[test]
fn skips_records_of_other_applications() {
    let records = records(r#"apps = ["shop"]"#);
    let parse = |app: &str| {
        let value = json!({ "app": app, "target": { "http": { "url": "http://a/" } } });
        records.read(&record("1", &value.to_string()), &Compat::default())
    };
    assert!(matches!(parse("shop"), Ok(RecordAction::Submit(_))));
    assert_eq!(parse("bank"), Ok(RecordAction::Skip));
}

#[test]
fn enforces_url_allow_list() {
    let records = records(r#"allow = ["https://shop.example", "http://a/hooks/"]"#);
    let parse = |url: &str| {
        let value = json!({ "app": "a", "target": { "http": { "url": url } } });
        submission(&records, &record("1", &value.to_string()))
    };
    for url in [
        "https://shop.example/x",
        "https://shop.example?a",
        "http://a/hooks/1",
    ] {
        assert!(parse(url).is_ok(), "{url}");
    }
    for url in [
        "https://shop.example.evil/",
        "https://shop.example:1/",
        "http://a/hooks/../admin",
        "http://a/hooks/.%2E/admin",
        "http://a/hooks/..\\admin",
        "http://a/",
        "",
    ] {
        assert!(parse(url).is_err(), "{url}");
    }
}

fn request(
    records: &Records,
    value: &str,
    due_from: Option<Time>,
) -> Result<MappedRequest, RecordError> {
    records.request(
        &IdentifiedRecord::named(record("1", value)),
        &Compat::default(),
        due_from,
    )
}

#[test]
fn payload_passes_byte_for_byte() {
    let body = "{\"z\": 10.10,\n  \"a\": [123456789012345678901, 1e400, \"\\u4e2d\"]}";
    let plain = format!(r#"{{"app":"a","target":{{"http":{{"url":"http://a/","body":{body}}}}}}}"#);
    for (settings, value) in [
        ("", plain),
        (
            r#"format = "old""#,
            format!(r#"{{"appId":"a","url":"http://a/","body":{body}}}"#),
        ),
        (
            r#"map = { app = "a", target = { queue = "q", payload = "$" } }"#,
            body.to_owned(),
        ),
        (
            r#"map = { app = "a", target = { queue = "q", payload = ["$.x.0"] } }"#,
            format!(r#"{{"x":[{body}]}}"#),
        ),
    ] {
        let Ok(MappedRequest::Submit(fields)) = request(&records(settings), &value, None) else {
            panic!("{settings}")
        };
        assert!(fields["target"].get().contains(body), "{settings}");
    }
}

#[test]
fn allow_list_covers_follow_ups() {
    let records = records(r#"allow = ["http://a/"]"#);
    let to = |url: &str| json!({ "app": "a", "target": { "http": { "url": url } } });
    for (first, second) in [("on_success", "on_failure"), ("on_failure", "on_success")] {
        let mut task = to("http://a/1");
        task[first] = to("http://a/2");
        assert!(request(&records, &task.to_string(), None).is_ok());
        task[first][second] = to("http://b/3");
        let error = request(&records, &task.to_string(), None).unwrap_err();
        assert!(error.to_string().contains("http://b/3"), "{error}");
    }
}

#[test]
fn allow_list_names_queues_and_handlers() {
    let records = records(r#"allow = ["http://a/", "queue:mail", "invoke:out.send"]"#);
    let check = |target: Value| {
        let task = json!({ "app": "a", "target": target }).to_string();
        request(&records, &task, None).map_err(|error| error.to_string())
    };
    assert!(check(json!({ "queue": "mail", "invoke": "any.thing" })).is_ok());
    assert!(check(json!({ "invoke": "out.send(1)" })).is_ok());
    for (target, missing) in [
        (json!({ "queue": "mail2" }), "queue:mail2"),
        (json!({ "invoke": "out.sendAll" }), "invoke:out.sendAll"),
        (
            json!({ "queue": "mail", "http": { "url": "http://b/" } }),
            "http://b/",
        ),
    ] {
        assert!(check(target).unwrap_err().contains(missing), "{missing}");
    }
}

#[test]
fn settings_that_would_spoil_every_record_are_errors() {
    let check = |text: &str| records(text).check_strictly().map_err(|e| e.to_string());
    for entry in ["mail", "queue:", "queue:*", "queues:mail", ""] {
        let error = check(&format!("allow = [{entry:?}]")).unwrap_err();
        assert!(error.contains("`queue:NAME`"), "{error}");
    }
    assert_eq!(
        check(r#"allow = ["https://a/", "queue:a", "invoke:a.b"]"#),
        Ok(())
    );

    let map = |field| format!(r#"map = {{ app = "a", target = "$.to", {field} = "$.due?" }}"#);
    assert_eq!(check(&map("due_at")), Ok(()));
    let error = check(&map("due_att")).unwrap_err();
    assert!(error.contains("unknown field `due_att`"), "{error}");
}

#[test]
fn skips_tasks_due_before_due_from() {
    let from = Time::parse("2030-01-01T00:00:00Z").unwrap();
    let is_skipped = |due: &str| {
        let value = format!(r#"{{"app":"a","target":{{"queue":"q"}}{due}}}"#);
        matches!(
            request(&Records::default(), &value, Some(from)),
            Ok(MappedRequest::Skip(_))
        )
    };
    assert!(is_skipped(r#","due_at":"2029-12-31T23:59:59.999Z""#));
    assert!(!is_skipped(r#","due_at":"2030-01-01T00:00:00Z""#));
    assert!(
        is_skipped(""),
        "a task without a due time is due when its record was written"
    );
}

#[test]
fn converts_local_times_and_units() {
    let due = |format: &str, value: &str| {
        let settings = format!(
            r#"map = {{ app = "a", target.queue = "q", due_at = {{ from = "$", {format} }} }}"#
        );
        submission(&records(&settings), &record("1", value)).map(|task| task["due_at"].clone())
    };
    let expected = Ok(json!("2030-01-01T01:00:00.000Z"));
    assert_eq!(
        due(r#"zone = "Asia/Shanghai""#, r#""2030-01-01 09:00:00""#),
        expected
    );
    assert_eq!(
        due(
            r#"zone = "Asia/Shanghai""#,
            r#""2030-01-01T02:00:00+01:00""#
        ),
        expected
    );
    assert_eq!(due(r#"unit = "s""#, "1893459600"), expected);
    assert_eq!(due(r#"unit = "us""#, r#""1893459600000000""#), expected);
    assert!(
        due(r#"unit = "s""#, r#""soon""#)
            .unwrap_err()
            .contains("due_at")
    );
    let typo = r#"map = { app = "a", target.queue = "q", due_at = { from = "$", zone = "Mars" } }"#;
    assert!(
        toml::from_str::<Records>(typo)
            .unwrap()
            .check()
            .unwrap_err()
            .contains("Mars")
    );
}
