//! A sink that appends change-feed events to a Redis stream.

use redis::cmd;

use super::connection::RedisConnection;
use super::stream_source::ADD_PROBES;
use crate::bridge::error::RedisBridgeError;
use crate::bridge::settings::RedisEvents;
use crate::bridge::sink::{Sink, SinkEvent};

/// A sink that appends each event to a Redis stream.
pub struct StreamSink {
    connection: RedisConnection,
    stream: String,
    max_entries: u64,
}

impl StreamSink {
    pub async fn check(settings: &RedisEvents) -> Result<(), RedisBridgeError> {
        let connection = RedisConnection::connect(&settings.redis).await?;
        connection.probe(&settings.stream, ADD_PROBES).await
    }

    pub async fn open(settings: &RedisEvents) -> Result<StreamSink, RedisBridgeError> {
        Ok(StreamSink {
            connection: RedisConnection::connect(&settings.redis).await?,
            stream: settings.stream.clone(),
            max_entries: settings.max_entries,
        })
    }
}

impl Sink for StreamSink {
    type Error = RedisBridgeError;

    fn epoch(&self) -> Option<u64> {
        self.connection.epoch()
    }

    async fn check_server(&mut self) -> Result<(), RedisBridgeError> {
        self.connection.check_master().await
    }

    async fn send(&mut self, events: &[SinkEvent]) -> Result<u64, RedisBridgeError> {
        let add = |event: &SinkEvent| {
            let mut add = cmd("XADD");
            add.arg(&self.stream)
                .arg("MAXLEN")
                .arg("~")
                .arg(self.max_entries)
                .arg("*");
            add.arg("id").arg(&event.id).arg("event").arg(&event.json);
            add
        };
        let mut all = redis::pipe();
        for event in events {
            all.add_command(add(event)).ignore();
        }
        self.connection.run_pipeline::<()>(&all).await?;
        self.connection.confirm_writes().await.map(|()| 0)
    }
}
