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

    /// Pushes a message and waits until the write counts.
    pub async fn send(&self, value: &str) -> Result<(), RedisBridgeError> {
        let connection = self.connection().await?;
        let push = cmd("LPUSH").arg(&self.settings.list).arg(value).clone();
        let result = match connection.query::<u64>(&push).await {
            Ok(_) => connection.confirm_writes().await,
            Err(error) => Err(error),
        };
        if result.is_err() {
            *self.connection.lock().await = None;
        }
        result
    }

    /// Returns a connection to the current master. A failover since the last push costs no attempt.
    async fn connection(&self) -> Result<RedisConnection, RedisBridgeError> {
        let cached = self.connection.lock().await.clone();
        if let Some(connection) = cached {
            if connection.check_master().await.is_ok() {
                return Ok(connection);
            }
            let mut cached = self.connection.lock().await;
            cached.take_if(|cached| cached.epoch() == connection.epoch());
        }
        // Concurrent pushes wait here, and share the new connection.
        let mut cached = self.connection.lock().await;
        let connection = match cached.take() {
            Some(connection) => connection,
            None => RedisConnection::connect(&self.settings.redis).await?,
        };
        Ok(cached.insert(connection).clone())
    }
}
