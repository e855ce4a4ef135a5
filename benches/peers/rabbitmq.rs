//! Benchmark adapter for RabbitMQ. Delayed tasks wait in a queue until their TTL expires, and are
//! then dead-lettered to the queue that the worker consumes. RabbitMQ has no indexes, so a task's
//! id and label are only part of its message.

use anyhow::{Result, bail, ensure};
use bytes::{Buf as _, BytesMut};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::task::JoinSet;

use crate::connection::BufferedConnection;
use crate::external_servers::Server;
use crate::lateness::Executions;
use crate::product::{
    CLAIM_BATCH_SIZE, Client, Product, ProductInfo, TaskBatch, launch, parse_version,
};
use crate::support::now_ms;
use crate::support::ports::free_port;

/// The real server script. The wrapper in `PATH` runs only as root or `rabbitmq`, and uses a fixed
/// directory.
const PROGRAM: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";
/// Name of the RabbitMQ queue in which tasks with short delays wait. RabbitMQ expires messages only
/// at the head of a queue, so tasks with long delays would block them and need a separate queue.
const SOON: &str = "soon";
const LATER: &str = "later";
const SOON_MS: u64 = 600_000;
/// The queue that receives due tasks.
const DUE: &str = "due";
/// The argument that declares a quorum queue: RabbitMQ's recommendation for durable data, and also
/// the faster type here.
const QUORUM: (&str, &str) = ("x-queue-type", "quorum");

/// AMQP class and method ids.
mod method {
    pub const START: u32 = 10 << 16 | 10;
    pub const START_OK: u32 = 10 << 16 | 11;
    pub const TUNE: u32 = 10 << 16 | 30;
    pub const TUNE_OK: u32 = 10 << 16 | 31;
    pub const OPEN: u32 = 10 << 16 | 40;
    pub const OPEN_OK: u32 = 10 << 16 | 41;
    pub const CLOSE: u32 = 10 << 16 | 50;
    pub const CHANNEL_OPEN: u32 = 20 << 16 | 10;
    pub const CHANNEL_OPEN_OK: u32 = 20 << 16 | 11;
    pub const CHANNEL_CLOSE: u32 = 20 << 16 | 40;
    pub const DECLARE: u32 = 50 << 16 | 10;
    pub const DECLARE_OK: u32 = 50 << 16 | 11;
    pub const QOS: u32 = 60 << 16 | 10;
    pub const QOS_OK: u32 = 60 << 16 | 11;
    pub const CONSUME: u32 = 60 << 16 | 20;
    pub const CONSUME_OK: u32 = 60 << 16 | 21;
    pub const PUBLISH: u32 = 60 << 16 | 40;
    pub const RETURN: u32 = 60 << 16 | 50;
    pub const DELIVER: u32 = 60 << 16 | 60;
    pub const ACK: u32 = 60 << 16 | 80;
    pub const NACK: u32 = 60 << 16 | 120;
    pub const CONFIRM: u32 = 85 << 16 | 10;
    pub const CONFIRM_OK: u32 = 85 << 16 | 11;
}

/// AMQP frame type of a method frame.
const METHOD: u8 = 1;
const HEADER: u8 = 2;
const BODY: u8 = 3;
const FRAME_END: u8 = 0xce;
/// Maximum frame size, in bytes.
const FRAME_MAX: u32 = 128 << 10;
/// Property flags of a message: delivery mode and expiration.
const PROPERTIES: u16 = 1 << 12 | 1 << 8;
const PERSISTENT: u8 = 2;
const DURABLE: u8 = 2;

struct Rabbit {
    server: Server,
    version: String,
    /// The Erlang port mapper (epmd), without which the server does not start.
    _epmd: Server,
}

pub async fn start() -> Result<Option<impl Product>> {
    if !Path::new(PROGRAM).exists() {
        return Ok(None);
    }
    let (epmd, server) = launch(servers).await?;
    let mut channel = Channel::open(server.port).await?;
    let dead_letter_args = [
        "x-dead-letter-exchange",
        "",
        "x-dead-letter-routing-key",
        DUE,
    ];
    for (queue, more) in [
        (SOON, &dead_letter_args[..]),
        (LATER, &dead_letter_args),
        (DUE, &[]),
    ] {
        let mut body = vec![0; 2];
        put_short_string(&mut body, queue);
        body.push(DURABLE);
        let mut settings = Vec::new();
        for pair in [&[QUORUM.0, QUORUM.1], more].concat().chunks(2) {
            put_short_string(&mut settings, pair[0]);
            settings.push(b'S');
            put_long_string(&mut settings, pair[1].as_bytes());
        }
        put_long_string(&mut body, &settings);
        channel
            .call(method::DECLARE, &body, method::DECLARE_OK)
            .await?;
    }
    Ok(Some(Rabbit {
        server,
        version: channel.version,
        _epmd: epmd,
    }))
}

fn servers() -> (Server, Server) {
    let folder = || TempDir::with_prefix("horolog-rabbitmq-").unwrap();
    let epmd_port = free_port();
    let port = free_port();
    let dist_port = free_port();
    let epmd = Server::new(epmd_port, folder(), move |_| {
        let mut command = Command::new("epmd");
        command.args(["-address", "127.0.0.1", "-port", &epmd_port.to_string()]);
        command
    });
    let server = Server::new(port, folder(), move |dir| {
        let mut command = Command::new(PROGRAM);
        command
            // Without this variable, the start script leaves a shell in between, and signals do not
            // reach the server.
            .env("RABBITMQ_ALLOW_INPUT", "1")
            .arg("-noinput")
            .args(["-kernel", "inet_dist_use_interface", "{127,0,0,1}"])
            .env("HOME", dir)
            .env("ERL_EPMD_PORT", epmd_port.to_string())
            .env("RABBITMQ_NODENAME", "horolog-peers@localhost")
            .env("RABBITMQ_NODE_IP_ADDRESS", "127.0.0.1")
            .env("RABBITMQ_NODE_PORT", port.to_string())
            .env("RABBITMQ_DIST_PORT", dist_port.to_string())
            .env("RABBITMQ_MNESIA_BASE", dir.join("data"))
            .env("RABBITMQ_LOG_BASE", dir)
            .env("RABBITMQ_LOGS", "-")
            // Point at files that do not exist, so that the system's RabbitMQ configuration is not
            // used.
            .env("RABBITMQ_CONFIG_FILE", dir.join("settings"))
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", dir.join("plugins"));
        command
    });
    (epmd, server)
}

impl Product for Rabbit {
    fn info(&self) -> ProductInfo {
        ProductInfo {
            version: self.version.clone(),
            settings: "durable quorum queues, persistent messages, publisher confirms; delay by time to \
                       live and dead letters",
        }
    }

    fn connect(&self, _: usize) -> BoxFuture<'_, Result<Box<dyn Client>>> {
        async {
            let mut channel = Channel::open(self.server.port).await?;
            let confirm = channel.call(method::CONFIRM, &[0], method::CONFIRM_OK);
            confirm.await?;
            let publisher = Publisher {
                channel,
                published: 0,
            };
            Ok(Box::new(publisher) as Box<dyn Client>)
        }
        .boxed()
    }

    fn spawn_workers(
        &self,
        executions: &Arc<Executions>,
        workers: &mut JoinSet<Result<()>>,
    ) -> bool {
        workers.spawn(run_worker(self.server.port, executions.clone()));
        true
    }
}

struct Publisher {
    channel: Channel,
    /// Number of messages published so far, which matches the server's delivery tags.
    published: u64,
}

impl Client for Publisher {
    fn submit(&mut self, tasks: TaskBatch) -> BoxFuture<'_, Result<()>> {
        let now = now_ms();
        for task in tasks.tasks() {
            let left = task.due_ms.saturating_sub(now);
            let mut publish = vec![0; 3];
            put_short_string(&mut publish, if left < SOON_MS { SOON } else { LATER });
            publish.push(1); // The mandatory flag: return the message if the queue does not exist.
            let label = task.label.unwrap_or_default();
            let text = format!("{} {label} {}", task.id, task.payload);
            let mut header = vec![0, 60, 0, 0];
            header.extend_from_slice(&(text.len() as u64).to_be_bytes());
            header.extend_from_slice(&PROPERTIES.to_be_bytes());
            header.push(PERSISTENT);
            put_short_string(&mut header, &left.to_string());
            self.channel.method(method::PUBLISH, &publish);
            self.channel.frame(HEADER, &header);
            self.channel.frame(BODY, text.as_bytes());
        }
        let first = self.published + 1;
        self.published += tasks.count as u64;
        let mut unconfirmed: BTreeSet<u64> = (first..=self.published).collect();
        async move {
            self.channel.connection.send().await?;
            while !unconfirmed.is_empty() {
                let (kind, mut body) = self.channel.next().await?;
                ensure!(kind == METHOD, "unexpected frame type {kind}");
                match body.try_get_u32()? {
                    method::ACK => {
                        let tag = body.try_get_u64()?;
                        if body.try_get_u8()? == 1 {
                            unconfirmed = unconfirmed.split_off(&(tag + 1));
                        } else {
                            unconfirmed.remove(&tag);
                        }
                    }
                    other => unexpected_method(other, &body)?,
                }
            }
            Ok(())
        }
        .boxed()
    }
}

/// Consumes, records and acknowledges due tasks.
async fn run_worker(port: u16, executions: Arc<Executions>) -> Result<()> {
    let mut channel = Channel::open(port).await?;
    let mut qos = vec![0; 4];
    qos.extend_from_slice(&(CLAIM_BATCH_SIZE as u16).to_be_bytes());
    qos.push(0);
    channel.call(method::QOS, &qos, method::QOS_OK).await?;
    let mut consume = vec![0; 2];
    put_short_string(&mut consume, DUE);
    consume.extend_from_slice(&[0; 6]);
    channel
        .call(method::CONSUME, &consume, method::CONSUME_OK)
        .await?;
    let mut tag = 0_u64;
    loop {
        if !channel.has_next() && tag > 0 {
            // Acknowledge all deliveries up to this tag.
            let ack = [&tag.to_be_bytes()[..], &[1]].concat();
            channel.method(method::ACK, &ack);
            channel.connection.send().await?;
            tag = 0;
        }
        let (kind, mut body) = channel.next().await?;
        match kind {
            METHOD => match body.try_get_u32()? {
                method::DELIVER => {
                    let consumer = body.try_get_u8()?;
                    ensure!(
                        body.len() > usize::from(consumer) + 8,
                        "truncated delivery frame"
                    );
                    body.advance(consumer.into());
                    tag = body.get_u64();
                }
                other => unexpected_method(other, &body)?,
            },
            BODY => {
                let end = body.iter().position(|byte| *byte == b' ');
                executions.record(&body[..end.unwrap_or_default()]);
            }
            _ => {}
        }
    }
}

/// Converts an unexpected method from the server into an error.
fn unexpected_method(method: u32, body: &[u8]) -> Result<()> {
    let text = String::from_utf8_lossy(body);
    match method {
        method::NACK => bail!("RabbitMQ rejected a task"),
        method::RETURN | method::CLOSE | method::CHANNEL_CLOSE => {
            bail!("RabbitMQ returned an error: {text}")
        }
        other => bail!(
            "unexpected method from RabbitMQ: {}.{}",
            other >> 16,
            other & 0xffff
        ),
    }
}

/// An AMQP connection with a single channel.
struct Channel {
    connection: BufferedConnection,
    number: u16,
    version: String,
}

impl Channel {
    async fn open(port: u16) -> Result<Channel> {
        let mut channel = Channel {
            connection: BufferedConnection::connect(port).await?,
            number: 0,
            version: String::new(),
        };
        channel
            .connection
            .out
            .extend_from_slice(b"AMQP\0\0\x09\x01");
        let about = channel.expect(method::START).await?;
        let about = String::from_utf8_lossy(&about).into_owned();
        channel.version = parse_version(about.rsplit("version").next().unwrap_or_default())?;
        let mut hello = vec![0; 4];
        put_short_string(&mut hello, "PLAIN");
        put_long_string(&mut hello, b"\0guest\0guest");
        put_short_string(&mut hello, "en_US");
        channel.call(method::START_OK, &hello, method::TUNE).await?;
        // Negotiate the connection's limits: one channel, `FRAME_MAX` bytes per frame, and no
        // heartbeats.
        let tune = [&[0, 1][..], &FRAME_MAX.to_be_bytes(), &[0, 0]].concat();
        channel.method(method::TUNE_OK, &tune);
        channel
            .call(method::OPEN, b"\x01/\0\0", method::OPEN_OK)
            .await?;
        channel.number = 1;
        channel
            .call(method::CHANNEL_OPEN, &[0], method::CHANNEL_OPEN_OK)
            .await?;
        Ok(channel)
    }

    fn frame(&mut self, kind: u8, body: &[u8]) {
        let out = &mut self.connection.out;
        out.push(kind);
        out.extend_from_slice(&self.number.to_be_bytes());
        out.extend_from_slice(&(body.len() as u32).to_be_bytes());
        out.extend_from_slice(body);
        out.push(FRAME_END);
    }

    fn method(&mut self, method: u32, arguments: &[u8]) {
        self.frame(METHOD, &[&method.to_be_bytes(), arguments].concat());
    }

    async fn call(&mut self, method: u32, arguments: &[u8], reply: u32) -> Result<BytesMut> {
        self.method(method, arguments);
        self.expect(reply).await
    }

    /// Sends the buffered frames, and waits for the method `reply`.
    async fn expect(&mut self, reply: u32) -> Result<BytesMut> {
        self.connection.send().await?;
        let (_, mut body) = self.next().await?;
        let method = body.try_get_u32()?;
        if method != reply {
            unexpected_method(method, &body)?;
        }
        Ok(body)
    }

    /// Returns the length of the next frame, including its header and end marker.
    fn next_length(&self) -> Option<usize> {
        let length = self.connection.input.get(3..7)?.try_into().ok()?;
        Some(u32::from_be_bytes(length) as usize + 8)
    }

    fn has_next(&self) -> bool {
        self.next_length()
            .is_some_and(|length| self.connection.input.len() >= length)
    }

    async fn next(&mut self) -> Result<(u8, BytesMut)> {
        while !self.has_next() {
            self.connection.read_more().await?;
        }
        let length = self.next_length().unwrap_or_default();
        let mut frame = self.connection.input.split_to(length);
        ensure!(frame.last() == Some(&FRAME_END), "missing frame end marker");
        frame.truncate(length - 1);
        let kind = frame.get_u8();
        frame.advance(6);
        Ok((kind, frame))
    }
}

fn put_short_string(out: &mut Vec<u8>, text: &str) {
    out.push(text.len() as u8);
    out.extend_from_slice(text.as_bytes());
}

fn put_long_string(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}
