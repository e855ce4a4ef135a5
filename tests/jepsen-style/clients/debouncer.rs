//! A client that keeps replacing a few tasks with `"replace": "always"`, and repeats requests with
//! the same idempotency key.
//!
//! It records `upsert` with the task's `id` for each acknowledged request that was first sent at
//! time `sent`. These submits are not in the history, whose checkers expect one task per id.

use serde_json::json;

use super::{Env, Phase, Request};

pub const APP: &str = "debounced";
const IDS: u64 = 3;
const TRIES: u32 = 3;

pub async fn run(env: &mut impl Env) {
    let mut count = 0;
    while env.phase() == Phase::Load {
        count += 1;
        let id = format!("u-{}", env.below(IDS));
        let task = json!({
            "app": APP, "id": id, "replace": "always", "max_delay": "1s",
            "delay": env.below(2) * env.below(900),
            "target": { "http": { "url": env.url(APP, "slow/400"), "timeout": "1500ms" } },
            "retry": { "attempts": 4, "backoff": { "fixed": "300ms" } },
        });
        let sent = env.now_us();
        for _ in 0..TRIES {
            let request = Request {
                idempotency_key: Some(format!("request-{count}")),
                ..Request::json("POST", "/v1/tasks", task.clone())
            };
            if env.call(request).await.is_some() {
                env.record(json!({ "type": "upsert", "id": id, "sent": sent }));
                // Sometimes act as if the response had been lost.
                if env.below(4) > 0 {
                    break;
                }
            }
            env.sleep_between(1, 600).await;
        }
        env.sleep_between(50, 500).await;
    }
}
