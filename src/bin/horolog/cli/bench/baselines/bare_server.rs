//! Baseline for the API (`H` in reports): an axum server that parses the same JSON as a node and
//! sends responses of the same size, but stores nothing. Like a node, it runs in its own process.

use anyhow::{Context as _, Result, bail};
use axum::body::Bytes;
use axum::extract::DefaultBodyLimit;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::post;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::io::BufRead as _;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use crate::cli::bench::report::system_info::cpu_time;
use crate::cli::output::print_line;
use horolog::model::Time;

/// A submit request, parsed field by field as the real API does.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BareSubmission {
    app: String,
    id: String,
    due_at: Time,
    target: BareTarget,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct BareTarget {
    http: BareHttpTarget,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct BareHttpTarget {
    url: String,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    body: Option<Box<RawValue>>,
}

/// A task as the API returns it.
#[derive(Serialize)]
struct BareTask {
    app: String,
    id: String,
    stage: &'static str,
    due_at: Time,
    attempt: u32,
    created_at: Time,
    finished_at: Option<Time>,
    shard: u16,
    owner: Option<u64>,
    index: u64,
    labels: BTreeMap<String, String>,
    target: BareTarget,
}

/// The result of one line of a batch.
#[derive(Serialize)]
struct BareBatchResult {
    status: u16,
    id: String,
    index: u64,
}

async fn submit_one(Json(submission): Json<BareSubmission>) -> impl IntoResponse {
    let task = BareTask {
        app: submission.app,
        id: submission.id,
        stage: "scheduled",
        due_at: submission.due_at,
        attempt: 0,
        created_at: submission.due_at,
        finished_at: None,
        shard: 1,
        owner: Some(1),
        index: 1,
        labels: submission.labels.unwrap_or_default(),
        target: submission.target,
    };
    (StatusCode::CREATED, Json(task))
}

async fn submit_batch(body: Bytes) -> Result<impl IntoResponse, StatusCode> {
    let mut out = Vec::with_capacity(body.len() / 4);
    for text in body.split(|byte| *byte == b'\n').filter(|t| !t.is_empty()) {
        let submission: BareSubmission =
            serde_json::from_slice(text).map_err(|_| StatusCode::UNPROCESSABLE_ENTITY)?;
        let result = BareBatchResult {
            status: 201,
            id: submission.id,
            index: submission.due_at.0,
        };
        serde_json::to_writer(&mut out, &result).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
        out.push(b'\n');
    }
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], out))
}

/// Runs the baseline server until standard input is closed. This is the internal command `horolog
/// bench answer`.
pub fn serve() -> Result<()> {
    std::thread::spawn(|| {
        // Treat a read error as the end of input.
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        std::process::exit(0);
    });
    let router = Router::new()
        .route("/v1/tasks", post(submit_one))
        .route("/v1/tasks/batch", post(submit_batch))
        .layer(DefaultBodyLimit::disable());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        print_line(&listener.local_addr()?.to_string());
        let listener = axum::serve::ListenerExt::tap_io(listener, |stream| {
            // Disable Nagle's algorithm as the API does; it would delay responses.
            let _ = stream.set_nodelay(true);
        });
        axum::serve(listener, router).await?;
        Ok(())
    })
}

/// The child process that runs the minimal HTTP server, which stores nothing and serves as a
/// baseline. Stops when dropped.
pub struct BareServer {
    pub address: SocketAddr,
    child: Child,
}

impl BareServer {
    pub fn start() -> Result<BareServer> {
        let mut child = Command::new(
            std::env::current_exe().context("cannot determine the path of this executable")?,
        )
        .args(["bench", "answer"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot start the bare server for baseline H")?;
        let mut text = String::new();
        if let Some(stdout) = child.stdout.take() {
            std::io::BufReader::new(stdout).read_line(&mut text)?;
        }
        let Ok(address) = text.trim().parse() else {
            bail!("the bare server for baseline H did not start: {text:?}");
        };
        Ok(BareServer { address, child })
    }

    /// Returns the CPU time that the process has used.
    pub fn cpu(&self) -> Option<std::time::Duration> {
        cpu_time(self.child.id())
    }
}

impl Drop for BareServer {
    fn drop(&mut self) {
        // Closing standard input stops the server.
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}
