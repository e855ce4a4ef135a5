//! Benchmark adapter for horolog, with default settings. Tasks are HTTP deliveries,
//! and count as run once the receiver has read them.

use anyhow::{Context as _, Result, ensure};
use bytes::Buf as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::connection::BufferedConnection;
use crate::http_parser::{ResponseParser, head_end, header, parse_decimal};
use crate::lateness::Executions;
use crate::product::{Client, Product, ProductInfo, TaskBatch, launch, parse_version};
use crate::request_template::{RequestSpec, RequestTemplate};
use crate::support::cluster::Cluster;
use crate::support::node_process;
use crate::workload::Workload;

const OK_RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

struct Horolog {
    cluster: Cluster,
    version: String,
    receiver: Arc<TcpListener>,
    /// Describes the submit requests that the benchmark sends.
    kind: RequestSpec,
}

/// Starts nodes from `program`, or else from this build's binary.
pub async fn start(
    replicated: bool,
    program: Option<PathBuf>,
    workload: Workload,
) -> Result<impl Product> {
    let receiver = Arc::new(TcpListener::bind("127.0.0.1:0").await?);
    let url = format!("http://{}/", receiver.local_addr()?);
    let program = program.unwrap_or_else(node_process::program);
    let output = Command::new(&program).arg("--version").output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    let start = move || {
        let mut cluster = Cluster::new(if replicated { 3 } else { 1 });
        for node in &mut cluster.nodes {
            node.binary = Some(program.clone());
        }
        cluster.start()
    };
    Ok(Horolog {
        cluster: launch(start).await?,
        version: parse_version(&String::from_utf8_lossy(&output.stdout))?,
        receiver,
        kind: RequestSpec::new(workload, "peers", &url, None),
    })
}

impl Product for Horolog {
    fn info(&self) -> ProductInfo {
        ProductInfo {
            version: self.version.clone(),
            settings: "defaults",
        }
    }

    fn connect(&self, number: usize) -> BoxFuture<'_, Result<Box<dyn Client>>> {
        let nodes = &self.cluster.nodes;
        let port = nodes[number % nodes.len()].http.port();
        async move {
            let client = HttpClient {
                connection: BufferedConnection::connect(port).await?,
                responses: ResponseParser::default(),
                kind: self.kind.clone(),
                template: None,
            };
            Ok(Box::new(client) as Box<dyn Client>)
        }
        .boxed()
    }

    fn spawn_workers(
        &self,
        executions: &Arc<Executions>,
        workers: &mut JoinSet<Result<()>>,
    ) -> bool {
        let receiver = self.receiver.clone();
        let executions = executions.clone();
        workers.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (stream, _) = receiver.accept().await?;
                connections.spawn(receive(stream, executions.clone()));
            }
        });
        true
    }
}

struct HttpClient {
    connection: BufferedConnection,
    responses: ResponseParser,
    kind: RequestSpec,
    /// The cached request template, and the number of tasks that it holds.
    template: Option<(usize, RequestTemplate)>,
}

impl Client for HttpClient {
    fn submit(&mut self, tasks: TaskBatch) -> BoxFuture<'_, Result<()>> {
        let TaskBatch { first, count, .. } = tasks;
        let template = match &mut self.template {
            Some((cached_count, template)) if *cached_count == count => template,
            other => {
                let kind = self.kind.clone();
                let kind = if count == 1 {
                    kind
                } else {
                    kind.with_lines(count)
                };
                &mut other.insert((count, kind.template())).1
            }
        };
        let request = template.fill(first, |number| tasks.due_ms(number));
        self.connection.out.extend_from_slice(request);
        async move {
            self.connection.send().await?;
            let response = loop {
                if let Some(response) = self.responses.next()? {
                    break response;
                }
                self.connection.read_more().await?;
                self.responses
                    .buffer()
                    .unsplit(self.connection.input.split());
            };
            let created = if count == 1 {
                usize::from(response.status == 201)
            } else {
                response.created as usize
            };
            let status = response.status;
            ensure!(
                created == count,
                "{created} of {count} tasks were accepted: {status}"
            );
            Ok(())
        }
        .boxed()
    }
}

/// Acts as the webhook receiver on one connection, and records each delivery in `executions`. It is
/// kept as lightweight as the receiver of `horolog bench`.
async fn receive(mut stream: TcpStream, executions: Arc<Executions>) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut input = bytes::BytesMut::with_capacity(4 << 10);
    while stream.read_buf(&mut input).await? > 0 {
        while let Some(end) = head_end(&input) {
            let head = &input[..end];
            let body = header(head, b"content-length").and_then(parse_decimal);
            let length = end + body.unwrap_or(0);
            if input.len() < length {
                break;
            }
            if let Some(id) = header(head, b"horolog-task") {
                executions.record(id);
            }
            input.advance(length);
            stream.write_all(OK_RESPONSE).await?;
        }
    }
    Ok(())
}
