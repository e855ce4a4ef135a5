//! Drives horolog's Rust client. `../README.md` lists the commands.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use horolog_client::{Client, Definition, Error, Worker};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

const CALLERS: usize = 64;
const SLOTS: usize = 1000;
const NOTE: &str =
    "order.payment_timeout: remind the customer, then release all reserved items into the stock";

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

#[derive(Serialize, Deserialize)]
struct Payload {
    n: u64,
    order: String,
    customer: String,
    note: String,
}

struct Driver {
    client: Client,
    task: Definition<Payload>,
    runs: Arc<Mutex<Vec<(u64, u64)>>>,
    worker: Option<RunningWorker>,
}

struct RunningWorker {
    /// Dropping this stops the worker.
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), Error>>,
}

#[tokio::main]
async fn main() -> Fallible<()> {
    let mut driver = Driver {
        client: Client::from_env()?,
        task: Definition::new("bench", "bench"),
        runs: Arc::default(),
        worker: None,
    };
    println!("horolog's Rust client: {SLOTS} slots");
    // Blocking is harmless here, because spawned tasks run on other threads.
    for line in std::io::stdin().lines() {
        println!("{}", driver.execute(&line?).await?);
    }
    Ok(())
}

impl Driver {
    async fn execute(&mut self, line: &str) -> Fallible<Value> {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["submit", ref words @ ..] => {
                let numbers: Result<Vec<u64>, _> = words.iter().map(|word| word.parse()).collect();
                Ok(self.submit(numbers?[..].try_into()?).await?.into())
            }
            ["start"] => self.start_worker().map(|()| Value::Null),
            ["stop"] => {
                let worker = self.worker.take().ok_or("no worker is running")?;
                drop(worker.stop);
                worker.task.await??;
                Ok(Value::Null)
            }
            ["count"] => Ok(self.runs.lock().unwrap().len().into()),
            ["runs"] => Ok(json!(std::mem::take(&mut *self.runs.lock().unwrap()))),
            _ => Err(format!("unknown command {line}").into()),
        }
    }

    async fn submit(&self, numbers: [u64; 6]) -> Result<u64, Error> {
        let [first, count, start_ms, until_ms, interval_ms, delay_ms] = numbers;
        let taken = Arc::new(AtomicU64::new(0));
        let mut callers = JoinSet::new();
        for _ in 0..CALLERS {
            let client = self.client.clone();
            let task = self.task.clone();
            let taken = taken.clone();
            callers.spawn(async move {
                while now_ms() < until_ms {
                    let index = taken.fetch_add(1, Ordering::Relaxed);
                    if index >= count {
                        break;
                    }
                    let mut send_ms = now_ms();
                    if interval_ms > 0 {
                        send_ms = start_ms + index * interval_ms;
                        let early = Duration::from_millis(send_ms.saturating_sub(now_ms()));
                        sleep_until(Instant::now() + early).await;
                    }
                    let mut enqueue = task.enqueue(&client, &Payload::new(first + index));
                    if delay_ms > 0 {
                        let due = Duration::from_millis(send_ms + delay_ms);
                        enqueue = enqueue.due_at(SystemTime::UNIX_EPOCH + due);
                    }
                    enqueue.await?;
                }
                Ok::<_, Error>(())
            });
        }
        for result in callers.join_all().await {
            result?;
        }
        Ok(taken.load(Ordering::Relaxed).min(count))
    }

    fn start_worker(&mut self) -> Fallible<()> {
        let runs = self.runs.clone();
        let builder = Worker::builder(&self.client).slots(SLOTS);
        let builder = builder.handle(&self.task, move |_, task| {
            let run = (task.n, now_micros());
            runs.lock().unwrap().push(run);
            async { Ok(()) }
        });
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(builder.build()?.run(stopped));
        self.worker = Some(RunningWorker { stop, task });
        Ok(())
    }
}

impl Payload {
    fn new(n: u64) -> Self {
        Self {
            n,
            order: format!("{:032x}", fastrand::u128(..)),
            customer: format!("{:032x}", fastrand::u128(..)),
            note: NOTE.to_owned(),
        }
    }
}

fn now_micros() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_micros() as u64
}

fn now_ms() -> u64 {
    now_micros() / 1000
}
