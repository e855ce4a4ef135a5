//! Changes, cancels and runs of tasks that are not due soon. They race with nothing, so they succeed
//! on a slow machine too.

use serde_json::json;

use super::{Caller, task};
use crate::support::now_ms;

const APP: &str = "distant";
const DELAY_MS: u64 = 86_400_000;

pub fn run(caller: &mut Caller) {
    let (id, due) = (caller.shared.id("d"), now_ms() + DELAY_MS);
    let body = task(APP, &id, due, &caller.shared.sink.url("ok"));
    caller.submit(&body);
    caller.change(APP, &id, json!({ "due_at": due + 1_000 }));
    caller.cancel(APP, &id);
    caller.run(APP, &id, false);
    caller.shared.pause(1_500);
}
