//! Chooses the peer address to advertise if `--cluster` lists another one than `--peer`.
//!
//! The listed address may be a proxy or a NAT in front of the node, or the node may have moved away
//! from it. The settings look the same in both cases, so the data directory records a listed address
//! on which the node itself has listened. Once it listens elsewhere, that address is out of date.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

const FILE: &str = "peer-address";
/// How long a start waits for DNS. Without an answer, the listed address is used.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the address at which peers should dial a node that listens on `listen`.
pub(super) async fn choose(dir: &Path, listed: Option<&str>, listen: SocketAddr) -> String {
    let Some(listed) = listed else {
        return listen.to_string();
    };
    if listen.ip().is_unspecified() {
        return listed.to_owned();
    }
    let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(listed));
    let Ok(Ok(resolved)) = lookup.await else {
        return listed.to_owned();
    };
    let resolved: Vec<SocketAddr> = resolved.collect();
    let file = dir.join(FILE);
    let has_listened_there = std::fs::read_to_string(&file).is_ok_and(|text| text == listed);
    if resolved.contains(&listen) {
        if !has_listened_there && let Err(error) = std::fs::write(&file, listed) {
            tracing::warn!("cannot write {}: {error}", file.display());
        }
        return listed.to_owned();
    }
    let is_behind_local_proxy =
        listen.ip().is_loopback() && !resolved.iter().any(|address| address.ip().is_loopback());
    if has_listened_there && !is_behind_local_proxy {
        tracing::warn!(
            "this node has moved to {listen}, so its address in --cluster, {listed}, is ignored; \
             if that is now a proxy for this node, delete {} and restart",
            file.display()
        );
        return listen.to_string();
    }
    tracing::warn!(
        "this node listens on {listen}, but peers will dial its address in --cluster, {listed}; \
         unless that is forwarded to this node, correct --cluster"
    );
    listed.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_address_is_used_if_the_lookup_does_not_end() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .max_blocking_threads(1)
            .build()
            .unwrap();
        let dir = tempfile::tempdir().unwrap();
        let listed = "localhost:1";
        std::fs::write(dir.path().join(FILE), listed).unwrap();
        let chosen =
            || runtime.block_on(choose(dir.path(), Some(listed), ([127, 0, 0, 1], 2).into()));
        assert_eq!(chosen(), "127.0.0.1:2");

        // A lookup needs the only blocking thread.
        let (_release, released) = std::sync::mpsc::channel::<()>();
        runtime.spawn_blocking(move || released.recv());
        assert_eq!(chosen(), listed);
    }
}
