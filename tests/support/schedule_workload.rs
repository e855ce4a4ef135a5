//! Generates random schedule requests for the fault-injection and simulation workloads, and
//! collects the resulting run history.
//!
//! The workload uses a few schedules that fire every few seconds and cover every policy. Their
//! expressions are simple enough for a checker to compute the occurrences independently.

use serde_json::{Value, json};

/// The schedule group, which is also the application of the tasks that the schedules create.
pub const GROUP: &str = "cron";
/// Number of schedule ids. Ids are reused, so deleted schedules are created again.
pub const COUNT: u64 = 6;
/// Name of the calendar (a set of excluded times) that some of the test schedules use.
const CALENDAR: &str = "freeze";

/// An API request that acts on a schedule or calendar.
#[derive(Clone, Debug)]
pub struct ScheduleRequest {
    /// The operation as recorded in the test history: `do`, `id` and `body`.
    pub operation: Value,
    pub method: &'static str,
    pub path: String,
    pub body: Option<Value>,
}

/// A source of randomness: returns a random number below its argument.
type RandomBelow<'a> = &'a mut dyn FnMut(u64) -> u64;

pub fn ids() -> impl Iterator<Item = String> {
    (0..COUNT).map(|n| format!("{GROUP}.s-{n}"))
}

/// Builds the request for an `action` such as `create` or `delete`.
pub fn request(action: &str, id: &str, body: Option<Value>) -> ScheduleRequest {
    let path = |rest: &str| format!("/v1/schedules/{id}{rest}");
    let (method, path) = match action {
        "create" => ("POST", "/v1/schedules".to_owned()),
        "change" => ("PUT", path("")),
        "delete" => ("DELETE", path("")),
        "pause-and-cancel" => ("POST", path("/pause?cancel_runs=true")),
        "delete-and-cancel" => ("DELETE", path("?cancel_runs=true")),
        "retry-runs" => ("POST", "/v1/tasks/bulk".to_owned()),
        "calendar" => ("PUT", format!("/v1/calendars/{id}")),
        act => ("POST", path(&format!("/{act}"))),
    };
    ScheduleRequest {
        operation: json!({ "do": action, "id": id, "body": body }),
        method,
        path,
        body,
    }
}

pub fn pause(id: &str) -> ScheduleRequest {
    request("pause", id, None)
}

pub fn create(
    below: RandomBelow<'_>,
    id: &str,
    url: &dyn Fn(&str) -> String,
    now_ms: u64,
) -> ScheduleRequest {
    let mut body = definition(below, id, url, now_ms);
    match below(6) {
        0 => body["paused"] = json!(true),
        1 | 2 => body["catch_up_from"] = json!(now_ms - 500 - below(2_000)),
        _ => {}
    }
    request("create", id, Some(body))
}

/// Builds a request that updates the test calendar, so that the schedules that use it skip a period
/// of a few seconds, starting soon.
pub fn freeze(below: RandomBelow<'_>, now_ms: u64) -> ScheduleRequest {
    let from = now_ms + below(2_000);
    let freeze = json!({ "from": from, "to": from + 1_000 + below(4_000) });
    request("calendar", CALENDAR, Some(json!({ "freezes": [freeze] })))
}

/// Builds a random request for a random schedule.
pub fn random_request(
    below: RandomBelow<'_>,
    url: &dyn Fn(&str) -> String,
    now_ms: u64,
) -> ScheduleRequest {
    let id = format!("{GROUP}.s-{}", below(COUNT));
    match below(17) {
        0..3 => request("change", &id, Some(definition(below, &id, url, now_ms))),
        3..5 => request("pause", &id, None),
        5..8 => request("resume", &id, None),
        8 => request(
            "run",
            &id,
            (below(2) == 0).then(|| json!({ "params": { "at": now_ms } })),
        ),
        9 => request("delete", &id, None),
        10 | 11 => freeze(below, now_ms),
        12 => request(
            ["pause-and-cancel", "delete-and-cancel"][below(2) as usize],
            &id,
            None,
        ),
        13 | 14 => {
            let filter = json!({ "app": GROUP, "stage": "dead" });
            let change = json!({ "target": { "http": { "url": url("ok") } } });
            let body = json!({ "filter": filter, "action": "retry", "change": change });
            request("retry-runs", &id, Some(body))
        }
        _ => create(below, &id, url, now_ms),
    }
}

fn definition(
    below: RandomBelow<'_>,
    id: &str,
    url: &dyn Fn(&str) -> String,
    now_ms: u64,
) -> Value {
    let seconds = 1 + below(4);
    let mut body = match below(6) {
        0 => json!({ "every": format!("{seconds}s") }),
        1 => json!({ "every": format!("{seconds}s phase {}ms", below(seconds * 1_000)) }),
        2 => json!({ "crons": [format!("*/{seconds} * * * * ?")] }),
        3 => json!({ "crons": ["@every 2s", format!("{}/7 * * * * ?", below(7))] }),
        4 => json!({ "at": now_ms + 500 + below(8_000), "every": "4s" }),
        _ => json!({ "every": "1s", "jitter": "700ms" }),
    };
    if below(8) == 0 {
        body = json!({ "at": now_ms + 500 + below(8_000) });
    }
    let has_fixed_delay = below(8) == 0;
    if has_fixed_delay {
        body = json!({ "fixed_delay": format!("{}ms", 1_000 + below(2_000)) });
    }
    let mut pick = |choices: &[Value]| choices[below(choices.len() as u64) as usize].clone();
    let overlaps = ["allow", "skip", "queue_one", "queue_all", "cancel_running"];
    body["overlap"] = pick(&overlaps.map(Value::from));
    let all = json!({ "all": { "window": "10s", "max": 4, "pace": "200ms" } });
    let catch_ups = ["skip".into(), "once".into(), all];
    body["catch_up"] = pick(&catch_ups[..if has_fixed_delay { 2 } else { 3 }]);
    body["misfire"] = pick(&["1s", "2500ms", "1m"].map(Value::from));
    body["queue_max"] = pick(&[1.into(), 3.into(), 1_000.into()]);
    let scripts = [
        "ok",
        "ok",
        "slow/300",
        "slow/1200",
        "fail/1",
        "fail/99",
        "later",
    ];
    let script = pick(&scripts.map(Value::from));
    if pick(&[0.into(), 1.into(), 2.into(), 3.into()]) == 0 {
        body["max_runs"] = pick(&[1.into(), 5.into()]);
        body["max_runs_scope"] = pick(&["version", "schedule"].map(Value::from));
    }
    body["delete_when_finished"] = pick(&[false, false, true].map(Value::from));
    if below(3) == 0 {
        body["calendars"] = json!({ "except": [CALENDAR] });
    }
    if below(2) == 0 {
        body["pause_after_failures"] = json!(1 + below(3));
    }
    body["id"] = json!(id);
    body["target"] = json!({
        "http": { "url": url(script.as_str().unwrap_or("ok")), "timeout": "1500ms" }
    });
    body["retry"] = json!({ "attempts": 2, "backoff": { "fixed": "300ms" }, "jitter": 0.1 });
    body["accept_timeout"] = json!("700ms");
    body
}

/// Returns the URL path of a run history page. `before` is the previous page's `next` cursor.
pub fn fires_path(id: &str, before: Option<&Value>) -> String {
    let before = before.map_or(String::new(), |next| format!("&before={next}"));
    format!("/v1/schedules/{id}/fires?limit=1000{before}")
}

/// Merges run history pages, newest first, into the format that the checkers read.
pub fn merge_run_history(id: &str, pages: &[Value]) -> Value {
    let lines = pages.iter().filter_map(|page| page["fires"].as_array());
    let lines: Vec<&Value> = lines.flatten().collect();
    let last = pages.last();
    json!({
        "id": id, "fires": lines,
        "watermark": pages.first().map(|page| &page["watermark"]),
        "kept_from": last.map(|page| &page["kept_from"]),
    })
}
