//! A Redis list as a target that due tasks are pushed to.

use redis::cmd;
use tokio::sync::Mutex;

use super::connection::RedisConnection;
use super::list_source::PUSH_PROBES;
use crate::bridge::error::RedisBridgeError;
use crate::bridge::settings::RedisTarget;

/// A Redis list that due tasks are pushed to.
pub struct ListTarget {
    settings: RedisTarget,
    /// The cached connection, dropped after an error.
    connection: Mutex<Option<RedisConnection>>,
}

impl ListTarget {
    pub fn new(settings: &RedisTarget) -> ListTarget {
        ListTarget {
            settings: settings.clone(),
            connection: Mutex::new(None),
        }
    }

    pub async fn check(settings: &RedisTarget) -> Result<(), RedisBridgeError> {
        let connection = RedisConnection::connect(&settings.redis).await?;
        connection.probe(&settings.list, PUSH_PROBES).await
    }

    /// Pushes a message and waits for the server's reply.
    pub async fn send(&self, value: &str) -> Result<(), RedisBridgeError> {
        let mut cached = self.connection.lock().await;
        let connection = match cached.take() {
            Some(connection) => connection,
            None => RedisConnection::connect(&self.settings.redis).await?,
        };
        let push = cmd("LPUSH").arg(&self.settings.list).arg(value).clone();
        connection.query::<u64>(&push).await?;
        *cached = Some(connection);
        Ok(())
    }
}
