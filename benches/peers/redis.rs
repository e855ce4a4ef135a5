//! Benchmark adapter for Redis: the usual delayed-task pattern of a sorted set scored by due time,
//! with one worker that polls its head.

use anyhow::{Result, bail, ensure};
use bytes::Buf as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::io::Write as _;
use std::ops::Range;
use std::sync::Arc;
use tokio::task::JoinSet;

use crate::buffered_tcp_connection::BufferedConnection;
use crate::external_servers::{self, Server};
use crate::lateness_and_burst_drain::Executions;
use crate::product_traits::{
    CLAIM_BATCH_SIZE, Client, Product, ProductInfo, TaskBatch, WORKER_POLL_INTERVAL, launch,
    parse_version, retry_until_ready,
};
use crate::request_template::payload;
use crate::support::now_ms;

const KEY: &str = "tasks";

struct Redis {
    server: Server,
    replica: Option<Server>,
    version: String,
}

pub async fn start(replicated: bool) -> Result<Option<impl Product>> {
    if launch(external_servers::redis).await?.is_none() {
        return Ok(None);
    }
    // Disable RDB snapshots: the append-only file provides durability, and snapshots would only
    // cost time.
    let args = |more: &[&str]| {
        let more = [&["--save", ""], more].concat();
        more.into_iter().map(str::to_owned).collect::<Vec<_>>()
    };
    let more = args(&["--repl-diskless-sync-delay", "0"]);
    let server = launch(|| external_servers::start_redis(more)).await?;
    let mut connection = BufferedConnection::connect(server.port).await?;
    let about = call(&mut connection, &["INFO", "server"]).await?.concat();
    let found = about.split("redis_version:").nth(1).unwrap_or_default();
    let version = parse_version(found)?;
    let mut replica = None;
    if replicated {
        let more = args(&["--replicaof", "127.0.0.1", &server.port.to_string()]);
        replica = Some(launch(|| external_servers::start_redis(more)).await?);
        retry_until_ready(async || {
            call(&mut connection, &["SET", "replicated", "yes"]).await?;
            let replicas = call(&mut connection, &["WAIT", "1", "100"]).await?;
            ensure!(replicas == ["1"], "the replica has not caught up yet");
            Ok(())
        })
        .await?;
    }
    Ok(Some(Redis {
        server,
        replica,
        version,
    }))
}

impl Product for Redis {
    fn info(&self) -> ProductInfo {
        ProductInfo {
            version: self.version.clone(),
            settings: match self.replica {
                None => "`appendonly yes`, `appendfsync always`, `save \"\"`; `ZADD`",
                Some(_) => "the same, and `WAIT 1 0` after each command that writes",
            },
        }
    }

    fn connect(&self, _: usize) -> BoxFuture<'_, Result<Box<dyn Client>>> {
        async {
            let client = RedisClient {
                connection: BufferedConnection::connect(self.server.port).await?,
                wait: self.replica.is_some(),
                payload: payload(),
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
        workers.spawn(run_worker(
            self.server.port,
            self.replica.is_some(),
            executions.clone(),
        ));
        true
    }
}

struct RedisClient {
    connection: BufferedConnection,
    wait: bool,
    payload: String,
}

impl Client for RedisClient {
    fn submit(&mut self, tasks: TaskBatch) -> BoxFuture<'_, Result<()>> {
        let due = tasks.due_ms.to_string();
        write_array_header(&mut self.connection.out, 2 + 2 * tasks.count);
        write_bulk_string(&mut self.connection.out, "ZADD");
        write_bulk_string(&mut self.connection.out, KEY);
        for id in tasks.ids() {
            write_bulk_string(&mut self.connection.out, &due);
            write_bulk_string(&mut self.connection.out, &format!("{id} {}", self.payload));
        }
        async move {
            let added = send_durably(&mut self.connection, self.wait).await?;
            let count = tasks.count;
            ensure!(
                added == count.to_string(),
                "{added} of {count} tasks were added"
            );
            Ok(())
        }
        .boxed()
    }
}

/// Reads, runs and then removes due tasks, so that a worker crash loses none.
async fn run_worker(port: u16, wait: bool, executions: Arc<Executions>) -> Result<()> {
    let mut connection = BufferedConnection::connect(port).await?;
    let limit = CLAIM_BATCH_SIZE.to_string();
    loop {
        let now = now_ms().to_string();
        let range = ["ZRANGEBYSCORE", KEY, "-inf", &now, "LIMIT", "0", &limit];
        let due = call(&mut connection, &range).await?;
        if due.is_empty() {
            tokio::time::sleep(WORKER_POLL_INTERVAL).await;
            continue;
        }
        write_array_header(&mut connection.out, 2 + due.len());
        write_bulk_string(&mut connection.out, "ZREM");
        write_bulk_string(&mut connection.out, KEY);
        for task in &due {
            let id = task.split(' ').next().unwrap_or_default();
            executions.record(id.as_bytes());
            write_bulk_string(&mut connection.out, task);
        }
        send_durably(&mut connection, wait).await?;
    }
}

/// Sends the buffered write command and returns its reply once the write is durable, and replicated
/// if `wait` is set.
async fn send_durably(connection: &mut BufferedConnection, wait: bool) -> Result<String> {
    if wait {
        command(&mut connection.out, &["WAIT", "1", "0"]);
    }
    connection.send().await?;
    let reply = read_reply(connection).await?.concat();
    if wait {
        let replicas = self::read_reply(connection).await?;
        ensure!(
            replicas == ["1"],
            "{replicas:?} replicas acknowledged the write"
        );
    }
    Ok(reply)
}

async fn call(connection: &mut BufferedConnection, words: &[&str]) -> Result<Vec<String>> {
    command(&mut connection.out, words);
    connection.send().await?;
    read_reply(connection).await
}

fn command(out: &mut Vec<u8>, words: &[&str]) {
    write_array_header(out, words.len());
    words.iter().for_each(|text| write_bulk_string(out, text));
}

/// Writes the RESP array header of a command with `words` arguments.
fn write_array_header(out: &mut Vec<u8>, words: usize) {
    let _ = write!(out, "*{words}\r\n"); // Writing to a `Vec` cannot fail.
}

fn write_bulk_string(out: &mut Vec<u8>, text: &str) {
    let _ = write!(out, "${}\r\n{text}\r\n", text.len());
}

/// Reads the next reply: a single value, or the elements of an array.
async fn read_reply(connection: &mut BufferedConnection) -> Result<Vec<String>> {
    loop {
        let (mut end, mut texts) = (0, Vec::new());
        if parse_reply(&connection.input, &mut end, &mut texts)? {
            let text = |range| String::from_utf8_lossy(&connection.input[range]).into_owned();
            let texts = texts.into_iter().map(text).collect();
            connection.input.advance(end);
            return Ok(texts);
        }
        connection.read_more().await?;
    }
}

/// Parses the RESP reply at `at`, collecting the byte ranges of its values. Returns `false` if the
/// reply is incomplete.
fn parse_reply(input: &[u8], at: &mut usize, texts: &mut Vec<Range<usize>>) -> Result<bool> {
    let begin = *at + 1;
    let Some(length) = input[*at..].windows(2).position(|pair| pair == b"\r\n") else {
        return Ok(false);
    };
    let end = *at + length;
    let text = String::from_utf8_lossy(&input[begin..end]);
    *at = end + 2;
    match input[begin - 1] {
        b'+' | b':' => texts.push(begin..end),
        b'$' => {
            let length: usize = text.parse()?;
            texts.push(*at..*at + length);
            *at += length + 2;
        }
        b'*' => {
            for _ in 0..text.parse()? {
                if *at >= input.len() || !parse_reply(input, at, texts)? {
                    return Ok(false);
                }
            }
        }
        _ => bail!("Redis returned an error: {text}"),
    }
    Ok(*at <= input.len())
}
