//! Raises the file descriptor limit, and divides it up if it is too low for the settings.
//!
//! Every connection and file needs a descriptor. Files, peers and deliveries have reserved shares,
//! so a node flooded with client connections can still deliver and reach its peers.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::Config;

/// Descriptors reserved for the log, store, listeners, runtime and DNS lookups.
const RESERVED_FOR_FILES: usize = 64;
/// File descriptors reserved for connections to other nodes. Sized for a five-node cluster, with
/// four kinds of connection to and from each peer.
const RESERVED_FOR_PEERS: usize = 40;

/// Raises the process's soft limit to the hard limit. If that is still too low, reduces the client
/// connection and delivery limits in `config` and logs a warning.
pub fn provide(config: &mut Config) {
    let Some(limit) = raise_limit() else { return };
    let wanted = (config.limits.connections, config.total);
    let Some((clients, deliveries)) = divide_limit(limit, wanted) else {
        return;
    };
    config.limits.connections = clients;
    config.total = deliveries;
    tracing::warn!(
        "the open file limit is {limit}, but the settings need {}: accepting {clients} client \
         connections instead of {} and making {deliveries} concurrent deliveries instead of {}; \
         raise the limit (LimitNOFILE= in systemd, ulimit -Hn)",
        RESERVED_FOR_FILES + RESERVED_FOR_PEERS + wanted.0 + wanted.1,
        wanted.0,
        wanted.1,
    );
}

/// Raises the soft limit and returns the limit now in effect, or `None` if unlimited.
fn raise_limit() -> Option<usize> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    let now = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => maximum,
        Err(_) => current,
    };
    now.map(|now| usize::try_from(now).unwrap_or(usize::MAX))
}

/// Divides a file descriptor `limit` between client connections and deliveries. Returns `None` if
/// the wanted numbers fit, and otherwise reduced ones. Each of the two gets at least half of the
/// available descriptors, if it wants that many.
fn divide_limit(limit: usize, (clients, deliveries): (usize, usize)) -> Option<(usize, usize)> {
    let available = limit
        .saturating_sub(RESERVED_FOR_FILES + RESERVED_FOR_PEERS)
        .max(2);
    (clients + deliveries > available).then(|| {
        let half = available / 2;
        let deliveries = deliveries.min(available - clients.min(half));
        (clients.min(available - deliveries), deliveries)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn divides_insufficient_limit() {
        assert_eq!(divide_limit(1 << 20, (4_096, 4_096)), None);
        assert_eq!(divide_limit(1_024, (4_096, 4_096)), Some((460, 460)));
        assert_eq!(divide_limit(1_024, (100, 4_096)), Some((100, 820)));
        assert_eq!(divide_limit(1_024, (4_096, 100)), Some((820, 100)));
        assert_eq!(divide_limit(10, (4_096, 4_096)), Some((1, 1)));
    }
}
