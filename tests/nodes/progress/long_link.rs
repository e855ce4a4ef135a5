//! A long round trip between nodes, for every packet including TCP's handshake.
//!
//! Nodes listen on 127.0.0.1 but dial each other at [`FAR`], which is routed to a TUN device. A
//! thread holds each packet, swaps its source and destination addresses, and sends it back. The
//! swap leaves the checksums valid. Unlike `netem`, this also works on minimal kernels.

use rustix::fs::{Mode, OFlags};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{Read, Write};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use super::network::Network;
use crate::support::cluster::Cluster;
use crate::support::{now_ms, skip};

const NEAR: &str = "127.0.0.1";
const FAR: &str = "127.0.0.2";
const DEVICE: &str = "far";
const MTU: usize = 1_500;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Carries the packets between nodes until it is dropped.
pub struct LongLink {
    _stop: mpsc::Sender<()>,
}

impl LongLink {
    /// Connects nodes that have not started yet, or reports the test as skipped.
    pub fn connect(
        network: &Network,
        cluster: &mut Cluster,
        round_trip_ms: u64,
    ) -> Option<LongLink> {
        let Ok(device) = create_device() else {
            skip("a TUN device", "modprobe tun, and run as root");
            return None;
        };
        std::fs::write(
            format!("/proc/sys/net/ipv4/conf/{DEVICE}/route_localnet"),
            "1",
        )
        .unwrap();
        network.ip(&format!("link set {DEVICE} up mtu {MTU}"));
        network.ip(&format!(
            "route add {FAR} dev {DEVICE} src {NEAR} table local"
        ));
        for argument in cluster.nodes.iter_mut().flat_map(|node| &mut node.args) {
            *argument = argument.replace(NEAR, FAR);
        }
        let (stop, stopped) = mpsc::channel();
        std::thread::spawn(move || reflect(device, round_trip_ms / 2, &stopped));
        Some(LongLink { _stop: stop })
    }
}

fn create_device() -> rustix::io::Result<File> {
    const TUNSETIFF: Opcode = opcode::write::<i32>(b'T', 202);
    const IFF_TUN: u16 = 0x0001;
    const IFF_NO_PI: u16 = 0x1000;
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let device = rustix::fs::open("/dev/net/tun", flags, Mode::empty())?;
    // A `struct ifreq`: 16 bytes of name, then the flags.
    let mut request = [0_u8; 40];
    request[..DEVICE.len()].copy_from_slice(DEVICE.as_bytes());
    request[16..18].copy_from_slice(&(IFF_TUN | IFF_NO_PI).to_ne_bytes());
    // SAFETY: TUNSETIFF reads and writes one `struct ifreq`, which fits in `request`.
    unsafe { ioctl(&device, Updater::<TUNSETIFF, _>::new(&mut request)) }?;
    Ok(device.into())
}

fn reflect(mut device: File, delay_ms: u64, stopped: &mpsc::Receiver<()>) {
    let mut in_flight = VecDeque::new();
    let mut buffer = [0; MTU];
    while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        while let Ok(length) = device.read(&mut buffer) {
            let is_ipv4 = buffer[0] >> 4 == 4;
            if is_ipv4 {
                let addresses = &mut buffer[12..20];
                addresses.rotate_left(4);
                in_flight.push_back((now_ms() + delay_ms, buffer[..length].to_vec()));
            }
        }
        let arrived = in_flight.partition_point(|(arrival_ms, _)| *arrival_ms < now_ms());
        for (_, packet) in in_flight.drain(..arrived) {
            device.write_all(&packet).unwrap();
        }
    }
}
