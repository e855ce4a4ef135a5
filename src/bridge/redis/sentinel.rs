//! Finds a Redis master through its Sentinels. After a failover the old master rejects writes or
//! closes the connection, and the bridge asks again when it reconnects.

use percent_encoding::percent_decode_str;
use redis::sentinel::{Sentinel, SentinelNodeConnectionInfo};
use redis::{Client, ConnectionInfo, IntoConnectionInfo as _, RedisConnectionInfo, TlsMode};
use std::time::Duration;

use crate::bridge::error::{ConfigError, RedisBridgeError};
use crate::bridge::settings::Value;

const SCHEME_SUFFIX: &str = "+sentinel";
/// Time allowed for one Sentinel to name the master, and for the master to confirm its role.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// A parsed `redis+sentinel://[USER:PASSWORD@]HOST:PORT/MASTER[/DATABASE][?sentinel_password=…]`.
struct SentinelUrl {
    sentinel: ConnectionInfo,
    master: String,
    login: RedisConnectionInfo,
    uses_tls: bool,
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
                _ => return None,
            };
        }
        Some(SentinelUrl {
            login: server.redis_settings().clone(),
            sentinel: server.set_redis_settings(sentinel_login),
            master: decode(master)
                .filter(|master| !master.is_empty())?
                .into_owned(),
            uses_tls: scheme == "rediss",
        })
    }

    async fn lookup(self, password: Option<&str>) -> Result<Client, RedisBridgeError> {
        let login = password
            .into_iter()
            .fold(self.login, RedisConnectionInfo::set_password);
        let mut node = SentinelNodeConnectionInfo::default().set_redis_connection_info(login);
        if self.uses_tls {
            node = node.set_tls_mode(TlsMode::Secure);
        }
        let mut sentinel = Sentinel::build(vec![self.sentinel])?;
        let found = tokio::time::timeout(
            LOOKUP_TIMEOUT,
            sentinel.async_master_for(&self.master, Some(&node)),
        );
        Ok(found
            .await
            .map_err(|_| RedisBridgeError::SentinelTimeout)??)
    }
}

/// Returns a client for the current master, or `None` if `servers` are not Sentinel URLs.
pub async fn find_master(
    servers: &[Value],
    password: Option<&str>,
) -> Result<Option<Client>, RedisBridgeError> {
    let urls: Vec<String> = servers.iter().map(Value::to_string).collect();
    let is_sentinel = |url: &String| {
        url.split_once("://")
            .is_some_and(|(scheme, _)| scheme.ends_with(SCHEME_SUFFIX))
    };
    if !urls.iter().any(is_sentinel) {
        return Ok(None);
    }
    let urls: Option<Vec<SentinelUrl>> = urls.iter().map(|url| SentinelUrl::parse(url)).collect();
    let mut result = Ok(None);
    for url in urls.ok_or(ConfigError::InvalidSentinelUrl)? {
        result = url.lookup(password).await.map(Some);
        if result.is_ok() {
            break;
        }
    }
    result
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
        assert!(url.uses_tls && url.master == "main");
        for invalid in [
            "redis+sentinel://host:26379",
            "redis+sentinel://host/",
            "redis+sentinel://host/main?typo=1",
        ] {
            assert!(SentinelUrl::parse(invalid).is_none(), "{invalid}");
        }
    }
}
