//! Detects that this process is out of file descriptors, ports or memory.
//!
//! Such a failure is the node's own, so it costs a task no retry and is not held against the
//! receiver's health.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use rustix::io::Errno;

/// Returns whether the error means that this node is out of file descriptors, buffers or memory.
pub(crate) fn is_exhaustion(error: &io::Error) -> bool {
    let exhaustion_errors = [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM];
    let errno = error.raw_os_error().map(Errno::from_raw_os_error);
    errno.is_some_and(|errno| exhaustion_errors.contains(&errno))
}

/// Like `is_exhaustion`, for a connect error, which can also mean that no ephemeral port is free.
pub(crate) fn is_connect_exhaustion(error: &io::Error, address: SocketAddr) -> bool {
    is_exhaustion(error)
        || error.kind() == io::ErrorKind::AddrNotAvailable && has_route(address).unwrap_or(true)
}

/// Returns whether this machine has a source address that can reach `address`, or `None` if
/// unknown. Without one, `AddrNotAvailable` means an unreachable network rather than port
/// exhaustion. Sends nothing.
fn has_route(address: SocketAddr) -> Option<bool> {
    let local: SocketAddr = match address {
        SocketAddr::V4(_) => ([0, 0, 0, 0], 0).into(),
        SocketAddr::V6(_) => ([0u16; 8], 0).into(),
    };
    match UdpSocket::bind(local).and_then(|socket| socket.connect(address)) {
        Ok(()) => Some(true),
        Err(error) if is_exhaustion(&error) => None,
        Err(_) => Some(false),
    }
}

/// Returns whether this process can open another file right now.
pub(crate) fn has_free_descriptors() -> bool {
    !std::fs::File::open("/dev/null").is_err_and(|error| is_exhaustion(&error))
}
