//! Measures the Rust client: `submit CALLERS COUNT`, `drain SLOTS COUNT` or `lateness RATE COUNT`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use horolog_client::{Client, Definition, Error, Worker};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};

const PAYLOAD_BYTES: usize = 200;
const LATENESS_SLOTS: usize = 100;
/// How long a run may go without a handled task.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

#[derive(Serialize, Deserialize)]
struct Payload {
    due_ms: u64,
    is_measured: bool,
    padding: String,
}

#[derive(Clone)]
struct Bench {
    client: Client,
    task: Definition<Payload>,
}

#[tokio::main]
async fn main() -> Fallible<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [mode, size, count] = &arguments[..] else {
        return Err("usage: submit CALLERS COUNT | drain SLOTS COUNT | lateness RATE COUNT".into());
    };
    let size = size.parse::<std::num::NonZeroUsize>()?.get();
    let count = count.parse::<std::num::NonZeroUsize>()?.get();
    let bench = Bench {
        client: Client::from_env()?,
        task: Definition::new("bench", format!("{mode}-{}", std::process::id())),
    };
    let figures = match mode.as_str() {
        "submit" => bench.submit(size, count).await?,
        "drain" => bench.drain(size, count).await?,
        "lateness" => bench.lateness(size, count).await?,
        _ => return Err(format!("unknown mode {mode}").into()),
    };
    println!("{figures}");
    Ok(())
}

impl Bench {
    async fn submit(&self, callers: usize, count: usize) -> Fallible<Value> {
        self.submit_concurrently(callers, count / 3).await?;
        let stopwatch = Stopwatch::start();
        let mut latencies = self.submit_concurrently(callers, count).await?;
        let mut figures = stopwatch.figures(count);
        figures["p50_us"] = (percentile(&mut latencies, 50) * 1e6).into();
        Ok(figures)
    }

    /// Returns the duration of each call, in seconds.
    async fn submit_concurrently(&self, callers: usize, count: usize) -> Fallible<Vec<f64>> {
        let started = Arc::new(AtomicUsize::new(0));
        let mut running = JoinSet::new();
        for _ in 0..callers {
            let Self { client, task } = self.clone();
            let started = started.clone();
            running.spawn(async move {
                let payload = Payload::new(0, true);
                let mut latencies = Vec::new();
                while started.fetch_add(1, Ordering::Relaxed) < count {
                    let start = Instant::now();
                    task.enqueue(&client, &payload)
                        .delay(Duration::from_secs(3600))
                        .await?;
                    latencies.push(start.elapsed().as_secs_f64());
                }
                Ok::<_, Error>(latencies)
            });
        }
        let latencies: Result<Vec<_>, _> = running.join_all().await.into_iter().collect();
        Ok(latencies?.concat())
    }

    async fn drain(&self, slots: usize, count: usize) -> Fallible<Value> {
        let task = self.task.submission(&Payload::new(0, true))?;
        self.client.submit_many(vec![task; count]).await?;
        let stopwatch = Stopwatch::start();
        // This includes the shutdown, which reports the last outcomes.
        self.work(slots, count).await?;
        Ok(stopwatch.figures(count))
    }

    async fn lateness(&self, rate: usize, count: usize) -> Fallible<Value> {
        if count <= rate {
            return Err("COUNT must exceed RATE, because the first second is ignored".into());
        }
        let produce = async {
            let start = tokio::time::Instant::now();
            let mut submits = JoinSet::new();
            for n in 0..count {
                sleep_until(start + Duration::from_secs_f64(n as f64 / rate as f64)).await;
                let due_ms = now_ms() as u64 + 1000;
                let enqueue = self
                    .task
                    .enqueue(&self.client, &Payload::new(due_ms, n >= rate));
                let due_at = SystemTime::UNIX_EPOCH + Duration::from_millis(due_ms);
                submits.spawn(enqueue.due_at(due_at).into_future());
            }
            submits
                .join_all()
                .await
                .into_iter()
                .try_for_each(|it| it.map(drop))?;
            Ok(())
        };
        let ((), mut lateness) = tokio::try_join!(produce, self.work(LATENESS_SLOTS, count))?;
        Ok(
            json!({ "p50_ms": percentile(&mut lateness, 50), "p99_ms": percentile(&mut lateness, 99) }),
        )
    }

    /// Handles `count` tasks, and returns the lateness of the measured ones in milliseconds.
    async fn work(&self, slots: usize, count: usize) -> Fallible<Vec<f64>> {
        let (sender, mut handled) = mpsc::unbounded_channel();
        let worker =
            Worker::builder(&self.client)
                .slots(slots)
                .handle(&self.task, move |_, task| {
                    let _ = sender.send(task.is_measured.then(|| now_ms() - task.due_ms as f64));
                    async { Ok(()) }
                });
        let all_handled = tokio::spawn(async move {
            let mut lateness = Vec::new();
            for _ in 0..count {
                lateness.extend(timeout(STALL_TIMEOUT, handled.recv()).await.ok()??);
            }
            Some(lateness)
        });
        let (sender, result) = tokio::sync::oneshot::channel();
        tokio::spawn(
            worker
                .build()?
                .run(async { sender.send(all_handled.await) }),
        )
        .await??;
        Ok(result.await??.ok_or("the worker has stalled")?)
    }
}

impl Payload {
    fn new(due_ms: u64, is_measured: bool) -> Self {
        let others = format!(r#"{{"due_ms":{due_ms},"is_measured":{is_measured},"padding":""}}"#);
        Self {
            due_ms,
            is_measured,
            padding: "x".repeat(PAYLOAD_BYTES - others.len()),
        }
    }
}

struct Stopwatch {
    wall: Instant,
    cpu_us: f64,
}

impl Stopwatch {
    fn start() -> Self {
        Self {
            wall: Instant::now(),
            cpu_us: cpu_us(),
        }
    }

    fn figures(&self, count: usize) -> Value {
        json!({
            "per_second": count as f64 / self.wall.elapsed().as_secs_f64(),
            "cpu_us": (cpu_us() - self.cpu_us) / count as f64,
        })
    }
}

fn cpu_us() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}

fn now_ms() -> f64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs_f64()
        * 1e3
}

fn percentile(values: &mut [f64], percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) * percent / 100]
}
