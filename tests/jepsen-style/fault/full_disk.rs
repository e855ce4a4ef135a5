//! One node's disk stays full until probe tasks, which are spread over the shards, were delivered.

use serde_json::json;
use std::fs;

use super::{Begun, Trouble, disk};
use crate::chance::Chance;
use crate::check::full_disk::APP;
use crate::site::Site;
use crate::support::now_ms;
use crate::work::{self, Caller, Request};

/// Enough that each of three nodes almost certainly owns one.
const PROBES: u32 = 16;
/// How long to wait until every node owns shards. On an overloaded machine the leader keeps them all.
const SPREAD_WAIT_MS: u64 = 10_000;
const BALLAST_BYTES: u64 = 256 << 10;
/// More than a follower applies from memory while its writes block.
const UNSYNCED_BYTES: u64 = 5 * BALLAST_BYTES;

pub fn stays(site: &mut Site, chance: &mut Chance) -> Result<Begun, Trouble> {
    let give_up_ms = now_ms() + SPREAD_WAIT_MS;
    site.wait(|site| {
        let view = site.ask(site.leader()?, "/v1/cluster")?.json();
        let owns = |id: &u64| view["shards"]["owned"][id.to_string()].as_u64() > Some(0);
        (site.ids().iter().all(owns) || now_ms() > give_up_ms).then_some(())
    });
    let mut begun = disk::full(site, chance)?;
    let (victim, make_space, caller) = (begun.nodes[0], begun.end, site.caller(chance));
    begun.end = Box::new(move |site| {
        let probed = probe(site, victim, caller);
        let detail = make_space(site)?;
        probed.ok_or("the healthy majority accepts no submit")?;
        Ok(detail)
    });
    Ok(begun)
}

/// Polls, and meanwhile takes any space that the victim frees.
fn wait<T>(site: &mut Site, victim: u64, mut poll: impl FnMut(&Site) -> Option<T>) -> Option<T> {
    let filler = site.node(victim).dir.join(disk::FILLER);
    site.wait_tolerating(&[victim], |site| {
        disk::fill(&filler).expect("the filler can be written");
        poll(site)
    })
}

fn probe(site: &mut Site, victim: u64, mut caller: Caller) -> Option<()> {
    let doors = site.doors.read().unwrap().clone();
    let (healthy, door) = doors.into_iter().find(|(id, _)| *id != victim)?;
    let submit = |site: &mut Site, caller: &mut Caller| {
        wait(site, victim, |_| {
            let id = caller.shared.id("p");
            caller
                .submit_at(healthy, door, APP, &id)
                .is_ok()
                .then_some(id)
        })
    };

    // The victim can append until its preallocated log file is used up. A conflicting submit takes
    // space in the log and leaves the state unchanged.
    let mut pending = vec![submit(site, &mut caller)?];
    let mut ballast = work::task(APP, &pending[0], now_ms(), &site.sink.url("ok"));
    ballast["target"]["http"]["body"] = json!("x".repeat(BALLAST_BYTES as usize));
    let ballast = Request::new("POST", "/v1/tasks").json(&ballast);
    let log = fs::metadata(site.node(victim).dir.join("log.append")).expect("a log file");
    for _ in 0..(log.len() + UNSYNCED_BYTES).div_ceil(BALLAST_BYTES) {
        wait(site, victim, |_| {
            caller
                .exchange(door, &ballast)
                .ok()
                .filter(|r| r.status == 409)
        })?;
    }

    for _ in 1..PROBES {
        pending.push(submit(site, &mut caller)?);
    }
    // After the deadline, the checker reports the probes that are missing.
    wait(site, victim, |site| {
        while let Some(id) = pending.last() {
            let task = site.ask(healthy, &format!("/v1/tasks/{APP}/{id}"))?.json();
            task["finished_at"].as_str()?;
            pending.pop();
        }
        Some(())
    });
    Some(())
}
