//! Allocates TCP ports that no other test uses, in this process or another.
//!
//! A process reserves a block of ports by binding the block's first port for UDP until it exits,
//! and uses each port of the block only once. Blocks lie below the ephemeral range, so the OS does
//! not give a port to someone else while its node is down.

use rustix::process::{Resource, getrlimit, setrlimit};
use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::{LazyLock, Mutex};
use tokio::net::TcpSocket;

const PORTS: Range<u16> = 10_000..32_000;
/// Number of ports in each block that a process claims; enough for one `horolog dev` cluster.
const BLOCK: u16 = 200;

/// A URL on a reserved port that nothing listens on.
pub fn closed_url() -> &'static str {
    static URL: LazyLock<String> = LazyLock::new(|| format!("http://{}/hook", free_address()));
    &URL
}

pub fn free_address() -> SocketAddr {
    loopback(free_port())
}

pub fn free_port() -> u16 {
    free_ports(1)
}

/// Reserves `count` consecutive ports and returns the first.
pub fn free_ports(count: u16) -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    assert!(count <= BLOCK);
    let mut unused = UNUSED.lock().unwrap();
    loop {
        if unused.len() < usize::from(count) {
            *unused = claim_block();
        }
        let first = unused.start;
        unused.start += count;
        if (first..first + count).all(is_free) {
            return first;
        }
    }
}

/// Raises this process's limit on file descriptors. The connections of concurrent tests exceed the
/// usual default of 1,024.
fn raise_descriptor_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
}

fn claim_block() -> Range<u16> {
    // Every test that starts a node passes here first.
    raise_descriptor_limit();
    let claim = |first| {
        std::mem::forget(UdpSocket::bind(loopback(first)).ok()?);
        Some(first..first + BLOCK)
    };
    let claimed = PORTS.step_by(BLOCK.into()).find_map(claim);
    claimed.expect("all port blocks are in use")
}

/// Returns whether `port` can be bound. It does not listen, because a child that another thread
/// forks would keep the listener open until its exec.
fn is_free(port: u16) -> bool {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(loopback(port)).is_ok()
}

fn loopback(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}
