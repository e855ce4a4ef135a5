//! Chooses the API address that a node tells the cluster.

use std::net::SocketAddr;

/// Replaces a wildcard host such as `0.0.0.0`, which would lead every client to its own machine,
/// with the host at which the other nodes reach this one.
pub(super) fn reachable_address(http: String, peer: &str) -> String {
    let wildcard = http
        .parse::<SocketAddr>()
        .ok()
        .filter(|address| address.ip().is_unspecified());
    match wildcard.zip(peer.rsplit_once(':')) {
        Some((address, (host, _))) => format!("{host}:{}", address.port()),
        None => http,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wildcard_is_replaced() {
        for (http, peer, expected) in [
            (
                "0.0.0.0:7400",
                "horolog-1.horolog:7500",
                "horolog-1.horolog:7400",
            ),
            ("[::]:7400", "[fd00::1]:7500", "[fd00::1]:7400"),
            ("127.0.0.1:7400", "10.0.0.1:7500", "127.0.0.1:7400"),
            ("api.example:7400", "10.0.0.1:7500", "api.example:7400"),
        ] {
            assert_eq!(reachable_address(http.into(), peer), expected);
        }
    }
}
