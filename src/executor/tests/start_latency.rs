//! Measures start latency on the real clock. Asserts no bound, because cores may be shared. Run
//! with `--ignored --nocapture`.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use tokio::sync::mpsc;

use super::fixture::*;
use crate::executor::*;
use crate::model::*;

struct LatencyRecorder {
    clock: Arc<RealClock>,
    late_us: Arc<Mutex<Vec<u64>>>,
}

impl Delivery for LatencyRecorder {
    fn deliver(&self, call: DeliveryRequest) -> BoxFuture<'static, DeliveryResult> {
        let late = self.clock.wall_us() as i64 - (call.due.0 * 1000) as i64;
        self.late_us
            .lock()
            .unwrap()
            .push(u64::try_from(late).expect("never early"));
        Box::pin(async { DeliveryResult::status(200) })
    }
}

/// Runs `rate` attempts per second for `seconds`, handing each to the executor 50 ms before it is
/// due. Returns how late they started, sorted, in µs.
async fn measure(rate: u64, seconds: u64) -> Vec<u64> {
    let clock = Arc::new(RealClock(Instant::now()));
    let log = Arc::new(FakeState::default());
    let late_us = Arc::new(Mutex::new(Vec::new()));
    let recorder = LatencyRecorder {
        clock: clock.clone(),
        late_us: late_us.clone(),
    };
    let (sender, mut outcomes) = mpsc::channel(1024);
    let executor = Executor::start(
        settings(),
        clock.clone(),
        log.source(),
        Arc::new(recorder),
        sender,
    );
    executor.renew_lease(Duration::from_secs(3_600));
    let count = rate * seconds;
    let feeder = executor.clone();
    let fed = log.clone();
    let start = clock.wall().plus(Span(100));
    let feed = tokio::spawn(async move {
        let mut seq = 0;
        while seq < count {
            let now = clock.wall();
            let mut changes = Vec::new();
            while seq < count && start.plus(Span(seq * 1000 / rate)) < now.plus(Span(50)) {
                let at = start.plus(Span(seq * 1000 / rate));
                changes.push(fed.trigger(seq, fence(1, 1), at, &spec("http://a/")));
                seq += 1;
            }
            feeder.on_changes(&changes);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    for _ in 0..count {
        let Some(LogEvent::Done(done)) = outcomes.recv().await else {
            panic!("expected Done")
        };
        executor.on_changes(&[log.close(done.seq, done.fence)]);
    }
    feed.await.unwrap();
    executor.stop(STOP_GRACE).await;
    let mut late = late_us.lock().unwrap().clone();
    late.sort_unstable();
    late
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures"]
async fn measure_start_latency() {
    for (rate, seconds) in [(100, 5), (2_000, 5), (20_000, 3)] {
        let late = measure(rate, seconds).await;
        let at = |q: f64| late[((late.len() - 1) as f64 * q) as usize];
        println!(
            "{rate}/s: p50 {} µs, p90 {} µs, p99 {} µs, max {} µs",
            at(0.5),
            at(0.9),
            at(0.99),
            at(1.0)
        );
    }
}
