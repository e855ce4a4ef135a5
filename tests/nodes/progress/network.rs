//! A private loopback network with a packet filter.
//!
//! The test's thread moves into a new network namespace, and the threads and processes that it
//! starts inherit it. Nodes therefore need no credentials, no filter rule can affect another test,
//! and the kernel cleans up even if the test is killed.
//!
//! All nodes share one address. The filter recognises connections to a node by their port, and
//! connections from it by the group id of its process.

use rustix::thread::{UnshareFlags, move_into_link_name_space, unshare_unsafe};
use std::fs::File;
use std::os::fd::AsFd;
use std::process::Command;

use crate::support::node_process::Node;
use crate::support::skip;

/// Matches the packets, in both directions, of connections that the marked node has opened.
pub const DIALLED: &str = "ct mark 1";
/// An arbitrary group id that only the marked node has.
const MARKED_GROUP: u32 = 7_400;
const TABLE: &str = "add table ip faults;
    add chain ip faults departing { type filter hook output priority 0; };
    add chain ip faults arriving { type filter hook input priority 0; }";

/// Keeps the current thread in a private network namespace until it is dropped.
pub struct Network {
    original: File,
}

impl Network {
    /// Enters a new namespace, or reports the test as skipped.
    ///
    /// Allocate all ports first: `free_port` reserves them with a socket, which other tests can
    /// see only in the original namespace.
    pub fn enter() -> Option<Network> {
        let original = File::open("/proc/thread-self/ns/net").unwrap();
        let is_installed = |tool| Command::new(tool).arg("-V").output().is_ok();
        let has_tools = is_installed("ip") && is_installed("nft");
        // SAFETY: only unsharing the file descriptor table is unsound.
        if !has_tools || unsafe { unshare_unsafe(UnshareFlags::NEWNET) }.is_err() {
            skip(
                "a network namespace with a packet filter",
                "apt-get install iproute2 nftables, and run as root",
            );
            return None;
        }
        let network = Network { original };
        network.ip("link set lo up mtu 1500");
        run("nft", &[TABLE]);
        Some(network)
    }

    /// Makes [`DIALLED`] match the connections of a node that has not started yet.
    pub fn mark(&self, node: &mut Node) {
        node.group = Some(MARKED_GROUP);
        let rule = format!("meta skgid {MARKED_GROUP} ct direction original ct mark set 1");
        run("nft", &["add rule ip faults departing", &rule]);
    }

    /// Applies an nftables verdict to the matching packets. It does so on arrival, because the
    /// sender's kernel would notice a packet that is dropped on departure.
    pub fn filter(&self, packets: &str, verdict: &str) {
        run(
            "nft",
            &[&format!(
                "add rule ip faults arriving {packets} counter {verdict}"
            )],
        );
    }

    /// Returns whether any packet has matched a filter.
    pub fn has_filtered(&self) -> bool {
        let rules = run("nft", &["list chain ip faults arriving"]);
        rules
            .split("counter packets ")
            .skip(1)
            .any(|count| !count.starts_with('0'))
    }

    /// Runs an `ip` command in the namespace.
    pub fn ip(&self, command: &str) {
        run("ip", &Vec::from_iter(command.split(' ')));
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // With `--test-threads=1`, the next test may run on this thread.
        move_into_link_name_space(self.original.as_fd(), None).unwrap();
    }
}

fn run(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().unwrap();
    assert!(output.status.success(), "{program} {args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}
