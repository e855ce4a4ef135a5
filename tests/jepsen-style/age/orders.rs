//! Workload: order timeouts. Most orders are paid, which cancels their task.

use serde_json::json;
use std::collections::BTreeSet;

use crate::support::now_ms;
use crate::workload::{WorkloadClient, task};

pub const APP: &str = "shop";
const PAID_PERCENT: u64 = 85;
const INTERVAL_MS: (u64, u64) = (40, 100);

/// One client's orders.
#[derive(Default)]
pub struct Orders {
    /// When each order will be paid, and its id.
    payments: BTreeSet<(u64, String)>,
}

impl Orders {
    /// Places one order, and cancels the timeouts of those that have been paid.
    pub fn run(&mut self, client: &mut WorkloadClient) {
        let horizon_ms = client.shared.horizon_ms;
        // Random ids scatter the writes over the store's index.
        let id = format!("order-{:016x}", client.rng.next_u64());
        let due = now_ms() + client.rng.between(horizon_ms * 3 / 4, horizon_ms);
        let mut body = task(APP, &id, due, &client.shared.sink.url("ok"));
        body["labels"] = json!({ "customer": client.rng.next_u64().to_string() });
        body["target"]["http"]["body"] = json!({ "order": id, "cents": client.rng.below(100_000) });
        client.submit(&body);
        if client.rng.percent(PAID_PERCENT) {
            let paid = now_ms() + client.rng.below(horizon_ms / 2);
            self.payments.insert((paid, id));
        }
        while self.payments.first().is_some_and(|(at, _)| *at <= now_ms()) {
            let (_, id) = self.payments.pop_first().unwrap();
            client.cancel(APP, &id);
        }
        let pause = client.rng.between(INTERVAL_MS.0, INTERVAL_MS.1);
        client.shared.sleep(pause);
    }
}
