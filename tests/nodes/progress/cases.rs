//! The faults under which the progress guarantee is tested. `just progress` runs the full cases.

use super::fault::Fault::{
    self, BlockedLog, Drain, Hung, NoDescriptors, Packets, SlowDisk, StaleAllowList,
};
use super::fault::Loss::{
    Congestion, Inbound, LargeFromPeers, LargeToPeers, LargeToReceiver, Outbound, ReceiverDropped,
    ReceiverRejected,
};
use super::trial::Role::{Follower, Leader};
use super::trial::{assert_delivers, assert_guarantee};

/// An fsync takes a day.
const HUNG_DISK: Fault = SlowDisk(86_400_000);
const WRONG_MTU: [Fault; 3] = [
    Packets(LargeFromPeers),
    Packets(LargeToPeers),
    Packets(LargeToReceiver),
];

/// Defines one ignored test per line.
macro_rules! full_cases {
    ($($name:ident: $role:expr, $faults:expr;)*) => {$(
        #[test]
        #[ignore = "soak"]
        fn $name() {
            assert_guarantee($role, &$faults);
        }
    )*};
}

full_cases! {
    soak_leader_inbound_dropped: Leader, [Packets(Inbound)];
    soak_leader_outbound_dropped: Leader, [Packets(Outbound)];
    soak_leader_large_packets_in: Leader, [Packets(LargeFromPeers)];
    soak_leader_large_packets_out: Leader, [Packets(LargeToPeers)];
    soak_leader_congested: Leader, [Packets(Congestion)];
    soak_leader_wrong_mtu: Leader, WRONG_MTU;
    soak_leader_disk_1500ms: Leader, [SlowDisk(1_500)];
    soak_leader_disk_4s: Leader, [SlowDisk(4_000)];
    soak_leader_disk_hung: Leader, [HUNG_DISK];
    soak_leader_blocked_log: Leader, [BlockedLog];
    soak_leader_hung_timer: Leader, [Hung("the delivery timer")];
    soak_leader_receiver_rejected: Leader, [Packets(ReceiverRejected)];
    soak_leader_receiver_dropped: Leader, [Packets(ReceiverDropped)];
    soak_leader_stale_allow_list: Leader, [StaleAllowList];
    soak_leader_no_descriptors: Leader, [NoDescriptors];
    soak_leader_log_and_disk: Leader, [BlockedLog, HUNG_DISK];
    soak_leader_inbound_and_disk: Leader, [Packets(Inbound), SlowDisk(1_500)];
    soak_leader_hung_trigger: Leader, [Hung("the trigger loop")];
    soak_leader_hung_assigner: Leader, [Hung("horolog::raft::shards"), Drain];
    soak_leader_log_and_drain: Leader, [BlockedLog, Drain];

    soak_follower_inbound_dropped: Follower, [Packets(Inbound)];
    soak_follower_outbound_dropped: Follower, [Packets(Outbound)];
    soak_follower_large_packets_in: Follower, [Packets(LargeFromPeers)];
    soak_follower_large_packets_out: Follower, [Packets(LargeToPeers)];
    soak_follower_congested: Follower, [Packets(Congestion)];
    soak_follower_wrong_mtu: Follower, WRONG_MTU;
    soak_follower_disk_1500ms: Follower, [SlowDisk(1_500)];
    soak_follower_disk_4s: Follower, [SlowDisk(4_000)];
    soak_follower_disk_hung: Follower, [HUNG_DISK];
    soak_follower_blocked_log: Follower, [BlockedLog];
    soak_follower_hung_timer: Follower, [Hung("the delivery timer")];
    soak_follower_receiver_rejected: Follower, [Packets(ReceiverRejected)];
    soak_follower_receiver_dropped: Follower, [Packets(ReceiverDropped)];
    soak_follower_stale_allow_list: Follower, [StaleAllowList];
    soak_follower_no_descriptors: Follower, [NoDescriptors];
    soak_follower_log_and_disk: Follower, [BlockedLog, HUNG_DISK];
    soak_follower_outbound_and_disk: Follower, [Packets(Outbound), SlowDisk(1_500)];
}

#[test]
fn delivers_despite_follower_that_cannot_be_dialled() {
    assert_delivers(Follower, &[Packets(Inbound)]);
}

#[test]
fn delivers_despite_leader_that_loses_large_packets() {
    assert_delivers(Leader, &[Packets(LargeToPeers)]);
}

#[test]
fn delivers_despite_leader_with_a_blocked_log() {
    assert_delivers(Leader, &[BlockedLog, Drain]);
}

#[test]
fn delivers_despite_leader_with_a_hung_trigger_loop() {
    assert_delivers(Leader, &[Hung("the trigger loop")]);
}

#[test]
fn delivers_despite_follower_that_cannot_reach_the_receiver() {
    assert_delivers(Follower, &[StaleAllowList]);
}
