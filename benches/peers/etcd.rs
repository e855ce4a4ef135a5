//! Benchmark adapter for etcd, with one key per task and one per index entry. Only submits are
//! measured, because etcd cannot run due tasks.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use h2::client::SendRequest;
use http::Request;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::external_servers::Server;
use crate::lateness::Executions;
use crate::product::{
    Client, Product, ProductInfo, TaskBatch, launch, parse_version, retry_until_ready,
};
use crate::support::ports::free_port;

/// Protobuf tags of the length-delimited fields in etcd's messages.
mod field {
    pub const KEY: u8 = 1 << 3 | 2;
    pub const VALUE: u8 = 2 << 3 | 2;
    /// `TxnRequest.success`: the operations to run if all comparisons hold. No comparisons are
    /// sent.
    pub const SUCCESS: u8 = 2 << 3 | 2;
    /// Protobuf tag of `RequestOp.request_put`.
    pub const PUT: u8 = 2 << 3 | 2;
}

struct Etcd {
    members: Vec<Server>,
    version: String,
}

pub async fn start(replicated: bool) -> Result<Option<impl Product>> {
    let Ok(output) = Command::new("etcd").arg("--version").output() else {
        return Ok(None);
    };
    let etcd = Etcd {
        members: launch(move || members(if replicated { 3 } else { 1 })).await?,
        version: parse_version(&String::from_utf8_lossy(&output.stdout))?,
    };
    for number in 0..etcd.members.len() {
        retry_until_ready(async || {
            let put = encode_field(field::KEY, b"ready");
            etcd.client(number).await?.call("Put", put).await
        })
        .await?;
    }
    Ok(Some(etcd))
}

fn members(count: usize) -> Vec<Server> {
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let peers: Vec<String> = (0..count).map(|_| url(free_port())).collect();
    let named = peers
        .iter()
        .enumerate()
        .map(|(n, peer)| format!("{n}={peer}"));
    let cluster = named.collect::<Vec<_>>().join(",");
    let member = |(n, peer): (usize, &String)| {
        let port = free_port();
        let peer = peer.clone();
        let cluster = cluster.clone();
        let dir = TempDir::with_prefix("horolog-etcd-").unwrap();
        Server::new(port, dir, move |dir| {
            let mut command = Command::new("etcd");
            command
                .args(["--name", &n.to_string(), "--max-txn-ops", "1500"])
                .args(["--quota-backend-bytes", "8589934592"])
                .args(["--listen-client-urls", &url(port)])
                .args(["--advertise-client-urls", &url(port)])
                .args(["--listen-peer-urls", &peer])
                .args(["--initial-advertise-peer-urls", &peer])
                .args(["--initial-cluster", &cluster])
                .arg("--data-dir")
                .arg(dir.join("data"));
            command
        })
    };
    peers.iter().enumerate().map(member).collect()
}

impl Etcd {
    async fn client(&self, number: usize) -> Result<EtcdClient> {
        let port = self.members[number % self.members.len()].port;
        let stream = TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], port))).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = h2::client::handshake(stream).await?;
        // The connection task ends when the sender is dropped. Its errors also fail the request.
        tokio::spawn(connection.map(drop));
        let base = format!("http://127.0.0.1:{port}/etcdserverpb.KV");
        Ok(EtcdClient { sender, base })
    }
}

impl Product for Etcd {
    fn info(&self) -> ProductInfo {
        ProductInfo {
            version: self.version.clone(),
            settings: "one transaction over gRPC, with a key for the task and for each index; \
                       `--max-txn-ops 1500`, an 8 GiB quota",
        }
    }

    fn connect(&self, number: usize) -> BoxFuture<'_, Result<Box<dyn Client>>> {
        async move { Ok(Box::new(self.client(number).await?) as Box<dyn Client>) }.boxed()
    }

    fn spawn_workers(&self, _: &Arc<Executions>, _: &mut JoinSet<Result<()>>) -> bool {
        false
    }
}

struct EtcdClient {
    sender: SendRequest<Bytes>,
    base: String,
}

impl Client for EtcdClient {
    fn submit(&mut self, tasks: TaskBatch) -> BoxFuture<'_, Result<()>> {
        let mut message = Vec::new();
        let mut put = |key: String, value: &str| {
            let mut put = encode_field(field::KEY, key.as_bytes());
            put.extend(encode_field(field::VALUE, value.as_bytes()));
            message.extend(encode_field(
                field::SUCCESS,
                &encode_field(field::PUT, &put),
            ));
        };
        for task in tasks.tasks() {
            let id = task.id;
            put(format!("tasks/{id}"), &task.payload);
            put(format!("due/{}/{id}", task.due_ms), "");
            if let Some(label) = task.label {
                put(format!("labels/{label}/{id}"), "");
            }
        }
        self.call("Txn", message).boxed()
    }
}

impl EtcdClient {
    /// Makes one unary gRPC call.
    async fn call(&mut self, method: &str, message: Vec<u8>) -> Result<()> {
        let request = Request::post(format!("{}/{method}", self.base))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let mut sender = self.sender.clone().ready().await?;
        let (response, mut body) = sender.send_request(request, false)?;
        // gRPC message prefix: the uncompressed flag, then the length.
        let mut framed = vec![0];
        framed.extend_from_slice(&(message.len() as u32).to_be_bytes());
        framed.extend(message);
        body.send_data(framed.into(), true)?;
        let response = response.await?;
        let (head, mut body) = response.into_parts();
        while let Some(data) = body.data().await {
            body.flow_control().release_capacity(data?.len())?;
        }
        // An error response has no body, and carries its status in the headers.
        let trailers = body.trailers().await?.unwrap_or(head.headers);
        let status = trailers
            .get("grpc-status")
            .context("the response has no gRPC status")?;
        ensure!(status == "0", "etcd returned an error: {trailers:?}");
        Ok(())
    }
}

/// Encodes a length-delimited protobuf field.
fn encode_field(field: u8, bytes: &[u8]) -> Vec<u8> {
    let mut out = vec![field];
    let mut length = bytes.len();
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    out.extend_from_slice(bytes);
    out
}
