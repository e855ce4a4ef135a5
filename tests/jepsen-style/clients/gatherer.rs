//! A client that submits groups, and purges and submits again a member while its group waits.
//!
//! Its requests are not in the history. The reference model decides when each group is due.

use serde_json::{Value, json};

use super::{Env, Phase, Request};

pub const APP: &str = "gathered";

pub async fn run(env: &mut impl Env) {
    let mut count = 0;
    while env.phase() == Phase::Load {
        count += 1;
        let group = format!("g-{count}");
        let url = env.url(APP, "ok");
        let submit = |id: &str, mut task: Value| {
            (task["app"], task["id"]) = (json!(APP), json!(id));
            task["target"] = json!({ "http": { "url": url, "timeout": "1500ms" } });
            task["retry"] = json!({ "attempts": 2, "backoff": { "fixed": "100ms" } });
            Request::json("POST", "/v1/tasks", task)
        };
        let first = format!("{group}-a");
        let last = format!("{group}-b");
        let member = |id, delay: u64| submit(id, json!({ "part_of": group, "delay": delay }));
        let purge = format!("/v1/tasks/{APP}/{first}/purge");
        for request in [
            submit(&group, json!({ "waits_for": 2, "delay": "4s" })),
            member(&first, 0),
            Request::json("POST", purge, json!({})),
            member(&first, env.below(600)),
            member(&last, env.below(600)),
        ] {
            env.send(request).await;
            env.sleep_between(50, 400).await;
        }
    }
}
