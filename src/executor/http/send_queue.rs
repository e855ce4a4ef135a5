//! Asks Linux whether the peer of a TCP connection acknowledges what is sent, through `sock_diag(7)`.
//!
//! `TCP_INFO` has the same figures but needs unsafe code. `TCP_USER_TIMEOUT` would also end a connection
//! whose peer is only slow to read.

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpStream;

const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
/// The sizes of `nlmsghdr`, `inet_diag_req_v2` and `inet_diag_msg`.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: usize = 56;
const RESPONSE_BYTES: usize = 72;
/// The offsets of `nlmsg_type`, `idiag_retrans` and `idiag_wqueue` in a response.
const TYPE_AT: usize = 4;
const RETRANS_AT: usize = HEADER_BYTES + 3;
const WQUEUE_AT: usize = HEADER_BYTES + 60;

/// The bytes of a connection that are written and not yet acknowledged.
#[derive(Debug)]
pub(super) struct SendQueue {
    pub bytes: u32,
    /// The retransmissions or window probes since the peer last responded.
    pub retries: u8,
}

impl SendQueue {
    /// Reads the state of a connection. Does not block: the kernel responds within the `send`.
    pub fn of(stream: &TcpStream) -> io::Result<SendQueue> {
        SendQueue::between(stream.local_addr()?, stream.peer_addr()?)
    }

    /// Like [`SendQueue::of`], for the connection with these addresses.
    pub fn between(local: SocketAddr, peer: SocketAddr) -> io::Result<SendQueue> {
        let request = encode_request(local, peer);
        let protocol = Protocol::from(NETLINK_SOCK_DIAG);
        let mut socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, Some(protocol))?;
        socket.set_nonblocking(true)?;
        socket.send(&request)?;
        let mut response = [0; HEADER_BYTES + RESPONSE_BYTES];
        let length = socket.read(&mut response)?;
        if length < response.len()
            || !response[TYPE_AT..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes())
        {
            return Err(io::Error::other("the kernel does not list the connection"));
        }
        Ok(SendQueue {
            bytes: u32::from_ne_bytes(std::array::from_fn(|index| response[WQUEUE_AT + index])),
            retries: response[RETRANS_AT],
        })
    }
}

fn encode_request(local: SocketAddr, peer: SocketAddr) -> Vec<u8> {
    let length = (HEADER_BYTES + REQUEST_BYTES) as u32;
    let family = i32::from(Domain::for_address(local)) as u8;
    let fields: [&[u8]; 12] = [
        &length.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8], // sequence number and sender
        &[family, IPPROTO_TCP, 0, 0],
        &[0xff; 4], // any state
        &local.port().to_be_bytes(),
        &peer.port().to_be_bytes(),
        &padded(local.ip()),
        &padded(peer.ip()),
        &[0; 4],    // any interface
        &[0xff; 8], // no cookie
    ];
    fields.concat()
}

fn padded(ip: IpAddr) -> [u8; 16] {
    match ip {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    }
}
