//! Finds a Redis master through its Sentinels, and notices when they replace it.
//!
//! In a planned failover, the old master accepts writes for about ten more seconds and then
//! discards them. Only the Sentinel that leads the failover knows of it from the start, before the
//! replica is promoted. Every Sentinel is therefore asked after each write.

use futures::future::join_all;
use percent_encoding::percent_decode_str;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, ConnectionInfo, IntoConnectionInfo as _, RedisConnectionInfo,
};
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::bridge::claim::poll_delay;
use crate::bridge::error::{ConfigError, RedisBridgeError};
use crate::bridge::settings::Value;

const SCHEME_SUFFIX: &str = "+sentinel";
/// Time allowed for connecting to one Sentinel, and for its response.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a Sentinel that has failed is not asked, so that it does not delay every write.
const FAILED_SENTINEL_REST: Duration = Duration::from_secs(10);
/// How long a new connection waits for a failover to name the new master, and how often it asks.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(5);
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The URL parameter with the number of replicas that must confirm a write.
pub const WAIT_PARAMETER: &str = "wait_replicas";
/// The master at the time of connecting, and the Sentinels that watch it.
pub struct WatchedMaster {
    pub client: Client,
    /// Sentinel's configuration epoch, which each failover raises.
    pub epoch: u64,
    address: (String, u16),
    sentinels: Vec<Sentinel>,
}

/// What a Sentinel knows of the master.
struct MasterView {
    address: (String, u16),
    epoch: u64,
    /// Whether a failover has begun, but has not promoted a replica yet.
    is_switching: bool,
}

struct Sentinel {
    url: SentinelUrl,
    state: Mutex<SentinelState>,
}

#[derive(Default)]
struct SentinelState {
    connection: Option<MultiplexedConnection>,
    failed_at: Option<Instant>,
}

/// A parsed `redis+sentinel://[USER:PASSWORD@]HOST:PORT/MASTER[/DATABASE][?sentinel_password=…]`.
struct SentinelUrl {
    sentinel: ConnectionInfo,
    master: String,
    login: RedisConnectionInfo,
    /// `redis` or `rediss`.
    scheme: String,
}

impl SentinelUrl {
    fn parse(text: &str) -> Option<SentinelUrl> {
        let (scheme, rest) = text.split_once("://")?;
        let scheme = scheme.strip_suffix(SCHEME_SUFFIX)?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = rest.split_once('/')?;
        let (master, database) = path.split_once('/').unwrap_or((path, ""));
        let server = format!("{scheme}://{authority}/{database}")
            .into_connection_info()
            .ok()?;
        let decode = |text| percent_decode_str(text).decode_utf8().ok();
        let mut sentinel_login = RedisConnectionInfo::default();
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            sentinel_login = match parameter.split_once('=')? {
                ("sentinel_username", name) => sentinel_login.set_username(decode(name)?),
                ("sentinel_password", password) => sentinel_login.set_password(decode(password)?),
                (WAIT_PARAMETER, _) => sentinel_login,
                _ => return None,
            };
        }
        Some(SentinelUrl {
            login: server.redis_settings().clone(),
            sentinel: server.set_redis_settings(sentinel_login),
            master: decode(master)
                .filter(|master| !master.is_empty())?
                .into_owned(),
            scheme: scheme.to_owned(),
        })
    }

    fn master_client(
        &self,
        (host, port): &(String, u16),
        password: Option<&str>,
    ) -> Result<Client, RedisBridgeError> {
        let login =
            (password.into_iter()).fold(self.login.clone(), RedisConnectionInfo::set_password);
        let url = if host.contains(':') {
            format!("{}://[{host}]:{port}", self.scheme)
        } else {
            format!("{}://{host}:{port}", self.scheme)
        };
        Ok(Client::open(
            url.into_connection_info()?.set_redis_settings(login),
        )?)
    }
}

impl Sentinel {
    async fn view(&self) -> Result<MasterView, RedisBridgeError> {
        let (connection, failed_at) = {
            let state = self.state.lock().await;
            (state.connection.clone(), state.failed_at)
        };
        if failed_at.is_some_and(|at| at.elapsed() < FAILED_SENTINEL_REST) {
            return Err(RedisBridgeError::SentinelTimeout);
        }
        let was_connected = connection.is_some();
        let mut result = self.ask(connection).await;
        // An idle connection may have been closed.
        if was_connected && result.is_err() {
            result = self.ask(None).await;
        }
        *self.state.lock().await = SentinelState {
            connection: result.as_ref().ok().map(|(_, used)| used.clone()),
            failed_at: result.is_err().then(Instant::now),
        };
        result.map(|(view, _)| view)
    }

    async fn ask(
        &self,
        connection: Option<MultiplexedConnection>,
    ) -> Result<(MasterView, MultiplexedConnection), RedisBridgeError> {
        let mut connection = match connection {
            Some(connection) => connection,
            None => {
                let config = AsyncConnectionConfig::new()
                    .set_connection_timeout(Some(LOOKUP_TIMEOUT))
                    .set_response_timeout(Some(LOOKUP_TIMEOUT));
                let client = Client::open(self.url.sentinel.clone())?;
                (client.get_multiplexed_async_connection_with_config(&config)).await?
            }
        };
        // The first names the old master until the failover ends, the second only until the promotion.
        let mut both = redis::pipe();
        for question in ["MASTER", "GET-MASTER-ADDR-BY-NAME"] {
            both.cmd("SENTINEL").arg(question).arg(&self.url.master);
        }
        let (master, address): (HashMap<String, String>, (String, u16)) =
            both.query_async(&mut connection).await?;
        let field = |name: &str| master.get(name).map_or("", String::as_str);
        let epoch = field("config-epoch").parse();
        let view = MasterView {
            epoch: epoch.map_err(|_| RedisBridgeError::UnexpectedResponse("SENTINEL MASTER"))?,
            is_switching: field("flags").contains("failover_in_progress")
                && field("ip") == address.0
                && field("port").parse() == Ok(address.1),
            address,
        };
        Ok((view, connection))
    }
}

/// Returns the newest view of the Sentinels that respond, or an error if none does.
async fn newest_view(sentinels: &[Sentinel]) -> Result<MasterView, RedisBridgeError> {
    let views = join_all(sentinels.iter().map(Sentinel::view)).await;
    let rank = |view: &Result<MasterView, _>| {
        (view.as_ref().ok()).map(|view| (view.epoch, view.is_switching))
    };
    let newest = views.into_iter().max_by_key(rank);
    newest.unwrap_or(Err(RedisBridgeError::SentinelTimeout))
}

impl WatchedMaster {
    /// Finds the current master. Returns `None` if `servers` are not Sentinel URLs.
    pub async fn find(
        servers: &[Value],
        password: Option<&str>,
    ) -> Result<Option<WatchedMaster>, RedisBridgeError> {
        let urls: Vec<String> = servers.iter().map(Value::to_string).collect();
        let is_sentinel = |url: &String| {
            url.split_once("://")
                .is_some_and(|(scheme, _)| scheme.ends_with(SCHEME_SUFFIX))
        };
        if !urls.iter().any(is_sentinel) {
            return Ok(None);
        }
        let sentinel = |url: &String| {
            let url = SentinelUrl::parse(url).ok_or(ConfigError::InvalidSentinelUrl)?;
            let state = Mutex::default();
            Ok(Sentinel { url, state })
        };
        let sentinels: Result<Vec<Sentinel>, ConfigError> = urls.iter().map(sentinel).collect();
        let sentinels = sentinels?;
        let deadline = Instant::now() + SWITCH_TIMEOUT;
        let mut view = newest_view(&sentinels).await?;
        while view.is_switching && Instant::now() < deadline {
            poll_delay(SWITCH_POLL_INTERVAL).await;
            view = newest_view(&sentinels).await?;
        }
        Ok(Some(WatchedMaster {
            client: sentinels[0].url.master_client(&view.address, password)?,
            epoch: view.epoch,
            address: view.address,
            sentinels,
        }))
    }

    /// Fails if a failover has begun since the master was found. While no Sentinel responds, the
    /// master stays in use.
    pub async fn check(&self) -> Result<(), RedisBridgeError> {
        let Ok(view) = newest_view(&self.sentinels).await else {
            return Ok(());
        };
        let has_moved = view.epoch == self.epoch && view.address != self.address;
        if view.is_switching || view.epoch > self.epoch || has_moved {
            return Err(RedisBridgeError::MasterSwitched);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separates_the_logins_of_master_and_sentinel() {
        let url = SentinelUrl::parse(
            "rediss+sentinel://app:p%40ss@host:26379/main/2?sentinel_password=s%26",
        )
        .unwrap();
        assert_eq!(
            (url.login.username(), url.login.password(), url.login.db()),
            (Some("app"), Some("p@ss"), 2)
        );
        let sentinel = url.sentinel.redis_settings();
        assert_eq!(
            (sentinel.username(), sentinel.password(), sentinel.db()),
            (None, Some("s&"), 0)
        );
        assert!(url.scheme == "rediss" && url.master == "main");
        for invalid in [
            "redis+sentinel://host:26379",
            "redis+sentinel://host/",
            "redis+sentinel://host/main?typo=1",
        ] {
            assert!(SentinelUrl::parse(invalid).is_none(), "{invalid}");
        }
    }
}
