//! A virtual network: one network namespace per node, each connected to a bridge by a veth pair.
//!
//! ```text
//! node 1 [10.x.y.1] ──┐
//! node 2 [10.x.y.2] ──┤ bridge [10.x.y.254] ── the harness: client proxies, the sink
//! node 3 [10.x.y.3] ──┘
//! ```
//!
//! Partitions drop real packets without needing a packet filter: the sender gets a static neighbour
//! entry with a wrong MAC address for the target. Nodes connect to each other directly, bypassing
//! the TCP proxies; clients still use the proxies.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering};

use crate::fault::FaultError;

/// A MAC address that no device has.
const UNUSED_MAC: &str = "02:00:00:00:00:01";
/// Last octet of the harness's own address.
const HOST_OCTET: u8 = 254;

/// A Linux bridge device and the nodes' network namespaces. Dropping this value removes them.
pub struct NetnsNetwork {
    /// Prefix that distinguishes this network's devices from those of other test runs.
    tag: String,
    subnet: [u8; 3],
    nodes: Vec<u64>,
    cut: BTreeSet<(u64, u64)>,
}

impl NetnsNetwork {
    /// Creates a Linux network bridge with no nodes attached yet.
    ///
    /// # Errors
    /// `Skipped` if this process lacks the privileges or the tools.
    pub fn new() -> Result<NetnsNetwork, FaultError> {
        static CREATED: AtomicU8 = AtomicU8::new(0);
        let pid = std::process::id();
        let instance = CREATED.fetch_add(1, Ordering::Relaxed);
        let tag = format!("hj{:x}{instance:x}", pid & 0xf_ffff);
        let bridge = format!("{tag}b");
        ip(&["link", "add", &bridge, "type", "bridge"]).map_err(FaultError::from_tool_error)?;
        // Concurrent test runs have adjacent pids, and their subnets must not collide.
        let subnet_index = pid * 16 + u32::from(instance % 16);
        let net = NetnsNetwork {
            tag,
            subnet: [
                10,
                100 + (subnet_index >> 8 & 0x7f) as u8,
                subnet_index as u8,
            ],
            nodes: Vec::new(),
            cut: BTreeSet::new(),
        };
        let address = format!("{}/24", net.host());
        ip(&["addr", "add", &address, "dev", &bridge]).map_err(FaultError::Failed)?;
        ip(&["link", "set", &bridge, "up"]).map_err(FaultError::Failed)?;
        Ok(net)
    }

    /// Returns the address on which the harness listens.
    pub fn host(&self) -> IpAddr {
        self.address_with_octet(HOST_OCTET)
    }

    pub fn node_address(&self, node: u64) -> IpAddr {
        self.address_with_octet(u8::try_from(node).expect("node id fits in one octet"))
    }

    fn address_with_octet(&self, octet: u8) -> IpAddr {
        let [a, b, c] = self.subnet;
        Ipv4Addr::new(a, b, c, octet).into()
    }

    fn bridge(&self) -> String {
        format!("{}b", self.tag)
    }

    fn namespace_name(&self, node: u64) -> String {
        format!("{}-{node}", self.tag)
    }

    fn veth_name(&self, node: u64) -> String {
        format!("{}p{node}", self.tag)
    }

    /// Returns the path of the node's network namespace file.
    pub fn namespace_path(&self, node: u64) -> PathBuf {
        PathBuf::from("/var/run/netns").join(self.namespace_name(node))
    }

    /// Creates a namespace for `node` and connects it to the bridge.
    ///
    /// # Errors
    /// The error output of `ip`.
    pub fn add_node(&mut self, node: u64) -> Result<(), String> {
        let namespace = self.namespace_name(node);
        let veth = self.veth_name(node);
        let bridge = self.bridge();
        ip(&["netns", "add", &namespace])?;
        self.nodes.push(node);
        let veth_args = ["type", "veth", "peer", "name", "eth0", "netns", &namespace];
        ip(&[&["link", "add", &veth][..], &veth_args].concat())?;
        ip(&["link", "set", &veth, "master", &bridge, "up"])?;
        let address = format!("{}/24", self.node_address(node));
        ip(&["-n", &namespace, "addr", "add", &address, "dev", "eth0"])?;
        ip(&["-n", &namespace, "link", "set", "eth0", "up"])?;
        ip(&["-n", &namespace, "link", "set", "lo", "up"])
    }

    /// Drops all packets on each `(from, to)` link, in that direction only.
    ///
    /// # Errors
    /// If `ip` fails or the neighbour entry does not take effect.
    pub fn cut(&mut self, links: &[(u64, u64)]) -> Result<(), String> {
        for (from, to) in links {
            let namespace = self.namespace_name(*from);
            let to_ip = self.node_address(*to).to_string();
            let entry = ["lladdr", UNUSED_MAC, "dev", "eth0", "nud", "permanent"];
            ip(&[&["-n", &namespace, "neigh", "replace", &to_ip][..], &entry].concat())?;
            self.cut.insert((*from, *to));
            let neighbours = ip_output(&["-n", &namespace, "neigh", "show", "to", &to_ip])?;
            if !(neighbours.contains(UNUSED_MAC) && neighbours.contains("PERMANENT")) {
                return Err(format!(
                    "node {from} can still resolve node {to}: {neighbours}"
                ));
            }
        }
        Ok(())
    }

    /// Brings the node's network link up or down.
    ///
    /// # Errors
    /// The error output of `ip`.
    pub fn set_link_up(&self, node: u64, is_up: bool) -> Result<(), String> {
        let state = if is_up { "up" } else { "down" };
        ip(&["link", "set", &self.veth_name(node), state])
    }

    /// Limits the node's bandwidth in both directions; `None` removes the limit.
    ///
    /// # Errors
    /// The error output of `tc`.
    pub fn limit_bandwidth(&self, node: u64, kbit: Option<u64>) -> Result<(), String> {
        let namespace = self.namespace_name(node);
        let veth = self.veth_name(node);
        let ends = [vec!["-n", &namespace, "qdisc"], vec!["qdisc"]];
        for (mut args, device) in ends.into_iter().zip(["eth0", &veth]) {
            let rate = format!("{}kbit", kbit.unwrap_or_default());
            match kbit {
                Some(_) => args.extend([
                    "add", "dev", device, "root", "tbf", "rate", &rate, "burst", "8kb", "latency",
                    "200ms",
                ]),
                None => args.extend(["del", "dev", device, "root"]),
            }
            command_output("tc", &args)?;
        }
        Ok(())
    }

    /// Returns how often the node's bandwidth limit delayed or dropped a packet.
    ///
    /// # Errors
    /// The error output of `tc`.
    pub fn throttled_packets(&self, node: u64) -> Result<u64, String> {
        let namespace = self.namespace_name(node);
        let veth = self.veth_name(node);
        let outbound = command_output(
            "tc",
            &["-n", &namespace, "-s", "qdisc", "show", "dev", "eth0"],
        )?;
        let inbound = command_output("tc", &["-s", "qdisc", "show", "dev", &veth])?;
        Ok([outbound, inbound]
            .iter()
            .map(|text| overlimits(text))
            .sum())
    }

    /// Removes all partitions.
    ///
    /// # Errors
    /// The error output of `ip`.
    pub fn heal(&mut self) -> Result<(), String> {
        for (from, to) in std::mem::take(&mut self.cut) {
            let namespace = self.namespace_name(from);
            let to_ip = self.node_address(to).to_string();
            ip(&["-n", &namespace, "neigh", "del", &to_ip, "dev", "eth0"])?;
        }
        Ok(())
    }
}

impl Drop for NetnsNetwork {
    fn drop(&mut self) {
        // Deleting a namespace deletes its veth pair, but only once no process is left in it.
        for node in &self.nodes {
            let deleted = ip(&["netns", "del", &self.namespace_name(*node)]);
            // The veth pair may already have been deleted with the namespace.
            let _ = ip(&["link", "del", &self.veth_name(*node)]);
            if let Err(error) = deleted {
                eprintln!("{error}");
            }
        }
        if let Err(error) = ip(&["link", "del", &self.bridge()]) {
            eprintln!("{error}");
        }
    }
}

/// Parses the `overlimits` counter from `tc -s` output: `… (dropped 1, overlimits 23 requeues 0)`.
fn overlimits(text: &str) -> u64 {
    let mut words = text.split_whitespace();
    let found = words.find(|word| *word == "overlimits");
    found
        .and(words.next())
        .and_then(|n| n.parse().ok())
        .unwrap_or(0)
}

fn ip(args: &[&str]) -> Result<(), String> {
    ip_output(args).map(drop)
}

fn ip_output(args: &[&str]) -> Result<String, String> {
    command_output("ip", args)
}

fn command_output(program: &str, args: &[&str]) -> Result<String, String> {
    match Command::new(program).args(args).output() {
        Ok(out) if out.status.success() => Ok(String::from_utf8_lossy(&out.stdout).into_owned()),
        Ok(out) => Err(format!(
            "{program} {}: {}",
            args.join(" "),
            String::from_utf8_lossy(&out.stderr).trim()
        )),
        Err(error) => Err(format!("{program}: {error}")),
    }
}

#[test]
fn partition_drops_packets_until_healed() {
    let mut net = match NetnsNetwork::new() {
        Ok(net) => net,
        Err(FaultError::Skipped(reason)) => {
            return crate::support::skip(&reason, "apt-get install iproute2, and run as root");
        }
        Err(FaultError::Failed(reason)) => panic!("{reason}"),
    };
    net.add_node(1).unwrap();
    net.add_node(2).unwrap();
    // Nothing listens on the port, so the connection is refused immediately if packets pass, and
    // times out if they are dropped.
    let is_reachable = |net: &NetnsNetwork, from: u64, to: u64| {
        let reach = format!("exec 3<>/dev/tcp/{}/9", net.node_address(to));
        let namespace = format!("--net={}", net.namespace_path(from).display());
        let output = Command::new("nsenter")
            .args([&namespace, "timeout", "2", "bash", "-c", &reach])
            .output();
        // `timeout` exits with 124 when the command times out.
        output.unwrap().status.code() != Some(124)
    };
    assert!(is_reachable(&net, 1, 2) && is_reachable(&net, 2, 1));
    net.cut(&[(1, 2)]).unwrap();
    assert!(!is_reachable(&net, 1, 2), "the request is dropped");
    assert!(!is_reachable(&net, 2, 1), "the response is dropped");
    net.heal().unwrap();
    assert!(is_reachable(&net, 1, 2));
    net.set_link_up(2, false).unwrap();
    assert!(!is_reachable(&net, 1, 2));
    net.set_link_up(2, true).unwrap();
    assert!(is_reachable(&net, 1, 2));
}
