//! An axum application that embeds a worker. `../../README.md` has its routes.

use std::env;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::routing::{get, post};
use horolog_client::webhook::Verifier;
use horolog_client::{Client, Definition, Error, Schedule, Schedules, Target, Task, Worker};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

const ORDER_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct Order {
    id: String,
    cents: u64,
    date: String,
}

#[derive(Clone)]
struct Shop {
    client: Client,
    place_order: Definition<Order>,
    verifier: Verifier,
    worker: Worker,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let app = env::var("APP")?;
    let client = Client::from_env()?;
    let place_order = Definition::<Order>::new(&app, &app).name("orders.place");
    let report = Schedule::new(format!("{app}.report"), Target::for_queue(&app)).cron("0 9 * * *");
    let schedules = Schedules::new(&app)
        .revision(1)
        .handle(report, |job| async move {
            println!("the report of {:?}", job.planned_at());
            Ok(())
        });
    let worker = Worker::builder(&client)
        .handle(&place_order, |_job, Order { cents, date, .. }| async move {
            Ok(format!("{}.{:02} on {date}", cents / 100, cents % 100))
        })
        .declare(schedules)
        .build()?;

    let routes = Router::new()
        .route("/health", get(health))
        .route("/orders", post(order))
        .route("/hook", post(hook))
        .with_state(Shop {
            client,
            place_order,
            verifier: Verifier::new([env::var("WEBHOOK_SECRET")?])?,
            worker: worker.clone(),
        });
    let listener = TcpListener::bind(format!("127.0.0.1:{}", env::var("PORT")?)).await?;

    // The server stops after the worker, whether that was signalled or has failed.
    let mut terminate = signal(SignalKind::terminate())?;
    let (stop_server, worker_has_stopped) = tokio::sync::oneshot::channel::<()>();
    let server = axum::serve(listener, routes).with_graceful_shutdown(async {
        let _ = worker_has_stopped.await;
    });
    let server = tokio::spawn(server.into_future());
    let result = worker.run(terminate.recv()).await;
    drop(stop_server);
    server.await??;
    Ok(result?)
}

async fn health(State(shop): State<Shop>) -> impl IntoResponse {
    match shop.worker.health().reason {
        None => (StatusCode::OK, String::new()),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason),
    }
}

async fn order(State(shop): State<Shop>) -> impl IntoResponse {
    match place_order(&shop).await {
        Ok(Task {
            result: Some(result),
            ..
        }) => (StatusCode::OK, result),
        Ok(task) => (
            StatusCode::INTERNAL_SERVER_ERROR,
            task.error.unwrap_or_default(),
        ),
        Err(error) => (StatusCode::BAD_GATEWAY, error.to_string()),
    }
}

async fn place_order(shop: &Shop) -> Result<Task, Error> {
    let order = Order {
        id: uuid::Uuid::now_v7().to_string(),
        cents: 1990,
        date: "2027-01-31".to_owned(),
    };
    let task = shop.place_order.enqueue(&shop.client, &order).await?;
    shop.client.wait(&task.app, &task.id, ORDER_TIMEOUT).await
}

async fn hook(State(shop): State<Shop>, headers: HeaderMap, body: Bytes) -> impl IntoResponse {
    shop.verifier
        .receive(&headers, body, |_delivery| async { Ok("received") })
        .await
}
