//! Converts a record from an external system into a request to submit a task, optionally through a
//! template.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::error::RecordError;
use crate::api::{Compat, to_v1_submission};
use crate::model::limits::ID_BYTES_MAX;
use crate::model::{Span, Time, schedule_id};

/// A raw record from a source.
#[derive(Clone, Debug, Default)]
pub struct SourceRecord {
    /// The record's partition and the offset to resume from. Empty if the source has no offsets.
    pub offset: (String, String),
    /// A stable name for the record, used as the task id if the record has none.
    pub name: String,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Vec<u8>)>,
    /// The time at which the record was written.
    pub at: Option<Time>,
}

/// Settings for how a source bridge converts the records that it reads into tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Records {
    pub format: Format,
    /// A template for the request that submits the task. Strings that start with `$` are replaced
    /// with parts of the record.
    pub map: Option<Map<String, Value>>,
    /// URL prefixes that tasks may target. If empty, only the node's settings restrict targets.
    pub allow: Vec<String>,
    /// Only records for these applications are accepted. If empty, all are.
    pub apps: Vec<String>,
}

/// The format of a bridge's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Each record has the same JSON as the body of `POST /v1/tasks`.
    #[default]
    Horolog,
    /// Each record has the same JSON as the body of the legacy scheduler's `POST /submit`.
    Old,
    /// A message of the legacy cron platform, which requests an immediate run of a schedule.
    Cron,
}

/// The action that a record requests.
#[derive(Clone, Debug, PartialEq)]
pub enum RecordAction {
    /// Submit a task, given as the body of `POST /v1/tasks`.
    Submit(Value),
    /// Run this schedule now.
    Run(String),
    /// Skip the record, because this bridge does not handle its application.
    Skip,
}

impl Records {
    /// Validates the settings.
    ///
    /// # Errors
    /// `map` is combined with `format`, or lacks a required field.
    pub fn check(&self) -> Result<(), String> {
        match &self.map {
            Some(_) if self.format != Format::Horolog => {
                Err("`map` and `format` cannot both be set".to_owned())
            }
            Some(map) if !map.contains_key("app") || !map.contains_key("target") => {
                Err("`map` must contain `app` and `target`".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Parses a record into an action. `compat` supplies the legacy format's field names.
    ///
    /// # Errors
    /// The record is invalid.
    pub fn read(&self, record: &SourceRecord, compat: &Compat) -> Result<RecordAction, String> {
        self.action(record, compat)
            .map_err(|error| error.to_string())
    }

    pub(super) fn action(
        &self,
        record: &SourceRecord,
        compat: &Compat,
    ) -> Result<RecordAction, RecordError> {
        if self.format == Format::Cron {
            let value = record.value.as_deref().unwrap_or_default();
            return parse_schedule_id(value).map(RecordAction::Run);
        }
        let submission = self.build_submission(record, compat)?;
        let app = submission["app"].as_str().unwrap_or_default();
        match self.apps.is_empty() || self.apps.iter().any(|own| own == app) {
            true => Ok(RecordAction::Submit(submission)),
            false => Ok(RecordAction::Skip),
        }
    }

    /// Builds the body of the request that submits a record as a task.
    ///
    /// # Errors
    /// The record does not describe a valid task, or the task's target is not allowed.
    pub fn submission(&self, record: &SourceRecord, compat: &Compat) -> Result<Value, String> {
        self.build_submission(record, compat)
            .map_err(|error| error.to_string())
    }

    fn build_submission(
        &self,
        record: &SourceRecord,
        compat: &Compat,
    ) -> Result<Value, RecordError> {
        let value = record.value.as_deref();
        let value = value.ok_or(RecordError::Tombstone)?;
        let value = read_json(value)?;
        let submission = match (&self.map, self.format) {
            (Some(map), _) => fill_template(&Value::Object(map.clone()), record, &value)?,
            (None, Format::Horolog | Format::Cron) => Some(value),
            (None, Format::Old) => {
                let converted = to_v1_submission(compat, &value);
                Some(
                    converted
                        .map_err(|problem| RecordError::InvalidLegacyTask(problem.detail.into()))?,
                )
            }
        };
        let Some(Value::Object(mut submission)) = submission else {
            return Err(RecordError::NotAnObject);
        };
        let id = match submission.get("id") {
            Some(Value::String(id)) => to_id(id.as_bytes()),
            Some(Value::Number(id)) => id.to_string(),
            Some(Value::Null) | None => to_id(record.name.as_bytes()),
            Some(other) => return Err(RecordError::InvalidId(other.clone())),
        };
        submission.insert("id".to_owned(), id.into());
        self.resolve_delay(&mut submission, record)?;
        self.check_target(&submission)?;
        Ok(submission.into())
    }

    /// Converts a delay into a due time relative to the record's timestamp, so that the result does
    /// not depend on when the record is read.
    fn resolve_delay(
        &self,
        submission: &mut Map<String, Value>,
        record: &SourceRecord,
    ) -> Result<(), RecordError> {
        let (Some(at), Some(delay)) = (record.at, submission.get("delay")) else {
            return Ok(());
        };
        let delay: Span =
            serde_json::from_value(delay.clone()).map_err(RecordError::InvalidDelay)?;
        submission.remove("delay");
        submission.insert("due_at".to_owned(), at.plus(delay).0.into());
        Ok(())
    }

    fn check_target(&self, submission: &Map<String, Value>) -> Result<(), RecordError> {
        if self.allow.is_empty() {
            return Ok(());
        }
        let url = &submission.get("target").unwrap_or(&Value::Null)["http"]["url"];
        let url = url.as_str().unwrap_or_default();
        match self.allow.iter().any(|prefix| is_under_prefix(url, prefix)) {
            true => Ok(()),
            false => Err(RecordError::UrlNotAllowed {
                url: url.to_owned(),
            }),
        }
    }
}

/// Returns whether `url` is `prefix` or a location below it. A plain string prefix is not enough:
/// `http://a.b` is another host, so it is not under `http://a`.
fn is_under_prefix(url: &str, prefix: &str) -> bool {
    let rest = url.strip_prefix(prefix);
    rest.is_some_and(|rest| {
        let below = prefix.ends_with('/') || rest.is_empty() || rest.starts_with(['/', '?', '#']);
        // Reject anything that a server may treat as path traversal.
        let rest = rest.to_ascii_lowercase().replace("%2e", ".");
        below && !rest.contains("..") && !rest.contains('\\')
    })
}

/// Parses JSON, skipping a leading schema registry id or serialised Java string header.
pub fn read_json(bytes: &[u8]) -> Result<Value, RecordError> {
    let json = match bytes {
        [0, _, _, _, _, json @ ..] => json,
        _ => strip_java_header(bytes),
    };
    let plain = serde_json::from_slice(json);
    // If parsing fails, retry without number suffixes: some Java serialisers write `12L` and
    // `1.5D`.
    plain
        .or_else(|error| serde_json::from_slice(&strip_number_suffixes(json)).map_err(|_| error))
        .map_err(RecordError::InvalidJson)
}

/// Removes Java's type suffixes from the numbers in JSON.
fn strip_number_suffixes(json: &[u8]) -> Vec<u8> {
    let (mut plain, mut in_string, mut before) = (Vec::with_capacity(json.len()), false, 0);
    for byte in json {
        in_string ^= *byte == b'"' && before != b'\\';
        let is_suffix = before.is_ascii_digit() && b"LDFSB".contains(byte);
        if in_string || !is_suffix {
            plain.push(*byte);
        }
        before = if before == b'\\' && *byte == b'\\' {
            0
        } else {
            *byte
        };
    }
    plain
}

/// Returns the schedule id in a message from the legacy cron platform. The message is either
/// `{"taskId": "group.name", …}` or just the id, with or without quotes. If the message names a
/// node to run on, that is ignored, because the schedule itself defines where it runs.
fn parse_schedule_id(message: &[u8]) -> Result<String, RecordError> {
    let id = match read_json(message) {
        Ok(Value::String(id)) => Some(id),
        Ok(message) => message["taskId"].as_str().map(str::to_owned),
        Err(_) => {
            let text = strip_java_header(message).to_vec();
            String::from_utf8(text)
                .ok()
                .map(|text| text.trim().to_owned())
        }
    };
    let is_valid = |id: &String| schedule_id(id).is_ok() && id.contains('.');
    id.filter(is_valid).ok_or_else(|| {
        let text = String::from_utf8_lossy(message);
        let excerpt: String = text.chars().take(60).collect();
        RecordError::NoSchedule { excerpt }
    })
}

/// Strips the header of a serialised Java string, if present.
fn strip_java_header(bytes: &[u8]) -> &[u8] {
    const HEAD: &[u8] = &[0xac, 0xed, 0, 5, 0x74];
    match bytes.starts_with(HEAD) {
        true => bytes.get(HEAD.len() + 2..).unwrap_or_default(),
        false => bytes,
    }
}

/// Fills a template from a record. Returns `None` if the template is an optional placeholder
/// without a value.
fn fill_template(
    template: &Value,
    record: &SourceRecord,
    value: &Value,
) -> Result<Option<Value>, RecordError> {
    Ok(match template {
        Value::String(text) if text.starts_with('$') => {
            let (path, optional) = match text.strip_suffix('?') {
                Some(path) => (path, true),
                None => (text.as_str(), false),
            };
            match resolve_placeholder(path, record, value) {
                None if optional => None,
                None => {
                    return Err(RecordError::MissingValue {
                        placeholder: path.to_owned(),
                    });
                }
                found => found,
            }
        }
        Value::Object(fields) => {
            let mut filled = Map::new();
            for (name, field) in fields {
                if let Some(field) = fill_template(field, record, value)? {
                    filled.insert(name.clone(), field);
                }
            }
            Some(filled.into())
        }
        Value::Array(items) => {
            let items = items.iter().map(|item| fill_template(item, record, value));
            let items: Result<Vec<_>, _> = items.collect();
            Some(items?.into_iter().flatten().collect())
        }
        other => Some(other.clone()),
    })
}

/// Returns the part of a record that a template placeholder refers to: `$` is the whole JSON value,
/// `$.a.b` a nested field, `$.list.0` an array element, `$key` the record's key and `$header.name`
/// a header.
fn resolve_placeholder(path: &str, record: &SourceRecord, value: &Value) -> Option<Value> {
    let text = |bytes: &[u8]| Value::from(String::from_utf8_lossy(bytes));
    if path == "$key" {
        // If the record's key is not UTF-8, hex-escape it instead of converting it lossily, so that
        // distinct keys stay distinct.
        return record
            .key
            .as_deref()
            .map(|key| match std::str::from_utf8(key) {
                Ok(key) => key.into(),
                Err(_) => to_id(key).into(),
            });
    }
    if let Some(name) = path.strip_prefix("$header.") {
        let header = record.headers.iter().find(|(header, _)| header == name);
        return header.map(|(_, value)| text(value));
    }
    let steps = path.strip_prefix('$')?.split('.').skip(1);
    let found = steps
        .into_iter()
        .try_fold(value, |value, step| match value {
            Value::Array(items) => items.get(step.parse::<usize>().ok()?),
            value => value.get(step),
        });
    found.filter(|found| !found.is_null()).cloned()
}

/// Converts an external name into a task id. Disallowed bytes and `~` are escaped as `~` plus two
/// hex digits, so distinct names give distinct ids. An id that is too long is truncated and ends in
/// a hash.
pub fn to_id(name: &[u8]) -> String {
    to_id_within(name, ID_BYTES_MAX)
}

/// Converts an external name into an id of at most `max_len` bytes, escaped as in `to_id`.
pub fn to_id_within(name: &[u8], max_len: usize) -> String {
    let mut id = String::new();
    for byte in name {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b':' | b'-' => {
                id.push(char::from(*byte));
            }
            byte => id.push_str(&format!("~{byte:02x}")),
        }
    }
    if id.len() > max_len {
        let hash = blake3::hash(name).to_hex();
        id.truncate(max_len - 33);
        id = format!("{id}~{}", &hash[..32]);
    }
    id
}

#[cfg(test)]
mod tests {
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
            assert_eq!(read_json(bytes).unwrap(), json!({ "a": 1 }));
        }
        assert!(read_json(&[0, 1]).is_err() && read_json(&java[..5]).is_err());
    }

    #[test]
    fn parses_legacy_cron_messages() {
        let java = [&[0xac, 0xed, 0, 5, 0x74, 0, 11], &b"shop.report"[..]].concat();
        for message in [
            &br#"{"@type":"com.shop.TaskMessage","taskId":"shop.report","order":12L,"rate":1.5D}"#
                [..],
            b"\"shop.report\"",
            b"shop.report",
            &java,
        ] {
            assert_eq!(parse_schedule_id(message).unwrap(), "shop.report");
        }
        for bad in [&b"{}"[..], b"hello world", b"17", &[0xff, 0xfe]] {
            assert!(
                parse_schedule_id(bad)
                    .unwrap_err()
                    .to_string()
                    .contains("names no schedule"),
                "{bad:?}"
            );
        }
        assert_eq!(
            read_json(br#"{"a":"12L \" 3D"}"#).unwrap(),
            json!({ "a": "12L \" 3D" })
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

    #[test]
    fn distinct_names_give_distinct_ids() {
        let names = ["a/b", "a~2fb", "a b", "ab", "a\u{0}b"];
        let ids: std::collections::BTreeSet<_> =
            names.iter().map(|n| to_id(n.as_bytes())).collect();
        assert_eq!(ids.len(), names.len());
        let long = |end: &str| to_id(("x".repeat(300) + end).as_bytes());
        assert!(long("a") != long("b") && long("a").len() == ID_BYTES_MAX);
    }
}
