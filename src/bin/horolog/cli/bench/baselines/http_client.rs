//! Baseline for deliveries (`X` in reports): the HTTP client that nodes use, measured on its own.

use anyhow::Result;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cli::bench::histogram::{LatencyHistogram, new_histogram, record_duration};
use crate::cli::bench::load::workload::Workload;
use crate::cli::bench::receiver::BenchReceiver;
use horolog::executor::{Delivery as _, DeliveryRequest, Guard, HttpDelivery, Settings};
use horolog::model::{Body, Fence, Http, Key, Seq, Span, Time};

/// Throughput and latency of the HTTP client.
pub struct HttpClientStats {
    pub rate: f64,
    pub latency: LatencyHistogram,
}

/// Sends requests for `duration` with the given concurrency, on a runtime like a node's.
///
/// # Errors
/// Fails if any request fails.
pub fn measure(
    workload: Workload,
    concurrency: usize,
    duration: Duration,
) -> Result<HttpClientStats> {
    let sink = BenchReceiver::start()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    runtime.block_on(send_requests(workload, concurrency, duration, sink.url()))
}

async fn send_requests(
    workload: Workload,
    concurrency: usize,
    duration: Duration,
    url: String,
) -> Result<HttpClientStats> {
    let delivery = Arc::new(HttpDelivery::new(&Settings::new(1, Guard::open())));
    let numbers = Arc::new(AtomicU64::new(0));
    let begin = Instant::now();
    let mut callers = JoinSet::new();
    for _ in 0..concurrency {
        let delivery = delivery.clone();
        let numbers = numbers.clone();
        let url = url.clone();
        callers.spawn(async move {
            let mut latency = new_histogram();
            while begin.elapsed() < duration {
                let number = numbers.fetch_add(1, Ordering::Relaxed);
                let start = Instant::now();
                let delivered = delivery.deliver(new_request(workload, number, &url)).await;
                record_duration(&mut latency, start.elapsed());
                if let Some(failure) = delivered.failure {
                    anyhow::bail!("a request to the sink failed: {}", failure.text);
                }
            }
            Ok(latency)
        });
    }
    let mut latency = new_histogram();
    while let Some(result) = callers.join_next().await {
        latency.add(result??)?;
    }
    let rate = latency.len() as f64 / begin.elapsed().as_secs_f64();
    Ok(HttpClientStats { rate, latency })
}

fn new_request(workload: Workload, number: u64, url: &str) -> DeliveryRequest {
    DeliveryRequest {
        work: 0,
        seq: Seq(number),
        fence: Fence::default(),
        key: Key {
            app: "bench".into(),
            id: workload.id(number, 0).into(),
        },
        due: Time(0),
        group: None,
        endpoint: None,
        node: 1,
        started: Time(0),
        http: Http {
            url: url.into(),
            body: Body::Json(workload.payload(number)),
            ..Http::default()
        },
        timeout: Span::seconds(10),
    }
}
