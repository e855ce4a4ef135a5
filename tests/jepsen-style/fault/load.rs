//! Too much at once; somebody who was away for too long; and nothing at all.

use serde_json::json;
use std::sync::atomic::Ordering;

use super::{Begun, Trouble};
use crate::chance::Chance;
use crate::site::Site;

/// The workload of an overload, as a multiple of the usual.
const TENFOLD: u64 = 10;
/// With so much, the log gets longer than a node that is away may lag.
const BUSY: u64 = 4;

/// Quiet runs find bugs too.
pub fn nothing(_: &mut Site, _: &mut Chance) -> Result<Begun, Trouble> {
    Ok(Begun::new(vec![], json!(null), |_| Ok(json!(null))))
}

pub fn tenfold(site: &mut Site, _: &mut Chance) -> Result<Begun, Trouble> {
    site.pressure.set(TENFOLD);
    Ok(Begun::new(vec![], json!({ "times": TENFOLD }), |site| {
        site.pressure.set(1);
        Ok(json!(null))
    }))
}

/// One application floods the cluster; what it sends beyond its bound is refused.
pub fn greedy(site: &mut Site, _: &mut Chance) -> Result<Begun, Trouble> {
    let pressure = site.pressure.clone();
    let sent = move || {
        let (taken, refused) = (&pressure.taken, &pressure.refused);
        (
            taken.load(Ordering::Relaxed),
            refused.load(Ordering::Relaxed),
        )
    };
    let before = sent();
    site.pressure.let_greedy(true);
    Ok(Begun::new(vec![], json!(null), move |site| {
        site.wait(|_| (sent().0 > before.0).then_some(()));
        site.pressure.let_greedy(false);
        let now = sent();
        let (taken, refused) = (now.0 - before.0, now.1 - before.1);
        match taken {
            0 => Err("no task of it was taken".into()),
            _ => Ok(json!({ "taken": taken, "refused": refused })),
        }
    }))
}

/// A node is down while the others write and purge more than it can get from their logs.
pub fn lagging(site: &mut Site, chance: &mut Chance) -> Result<Begun, Trouble> {
    let leader = site.leader();
    let mut nodes = site.running();
    nodes.retain(|id| Some(*id) != leader);
    let victim = *chance.pick(&nodes);
    site.node(victim).kill();
    site.pressure.set(BUSY);
    let detail = json!({ "leader": leader });
    Ok(Begun::new(vec![victim], detail, move |site| {
        site.pressure.set(1);
        site.node(victim).start();
        Ok(json!("started again"))
    }))
}
