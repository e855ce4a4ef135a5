//! A node loses some of its files. It must refuse to run, or lose nothing that was acknowledged.
//!
//! The fault makes the loss matter: one node misses writes, and another one, which has their only
//! other copy, is down while the victim restarts. If the victim voted without its log, the node that
//! lags would be elected, and the checkers would find the writes missing. A victim that refuses to
//! run has told nobody anything, so it safely gets its files back.

use serde_json::json;
use std::fs;
use std::io;
use std::path::Path;

use super::bitrot::{copy_dir, empty};
use super::{Begun, Trouble};
use crate::chance::Chance;
use crate::site::Site;
use crate::support::now_ms;
use crate::work;

/// Prefixes of the names in a data directory. All of them together would be a wiped node.
const PARTS: [&str; 5] = ["log.append", "log.witness", "state", "identity", "feed"];

pub fn log(site: &mut Site, chance: &mut Chance) -> Result<Begun, Trouble> {
    lose(site, chance, &["log."])
}

pub fn any(site: &mut Site, chance: &mut Chance) -> Result<Begun, Trouble> {
    let mut parts = PARTS;
    chance.shuffle(&mut parts);
    let count = chance.between(1, 2) as usize;
    lose(site, chance, &parts[..count])
}

fn lose(site: &mut Site, chance: &mut Chance, prefixes: &[&str]) -> Result<Begun, Trouble> {
    let mut nodes = site.running();
    chance.shuffle(&mut nodes);
    let [victim, lagging, absent, ..] = nodes[..] else {
        return Err(Trouble::Failed("fewer than three nodes run".into()));
    };
    site.node(lagging).kill();
    let mut caller = site.caller(chance);
    let task = work::task(
        "witness",
        &caller.shared.id("l"),
        now_ms(),
        &site.sink.url("ok"),
    );
    let acknowledged = site.wait(|_| caller.submit(&task).is_ok().then_some(()));
    acknowledged.ok_or(Trouble::Failed("the majority accepts no write".into()))?;
    site.node(victim).kill();
    site.node(absent).kill();

    let (dir, copy) = (site.node(victim).dir.clone(), site.root.join("intact"));
    let removed = copy_dir(&dir, &copy).and_then(|()| remove(&dir, prefixes));
    let removed = removed.map_err(|error| Trouble::Failed(error.to_string()))?;
    site.node(victim).start();
    site.node(lagging).start();
    let detail = json!({ "victim": victim, "removed": removed });
    let mut begun = Begun::new(vec![victim, lagging, absent], detail, move |site| {
        let refuses = |site: &mut Site| {
            let ready = site.ask(victim, "/readyz").is_some_and(|r| r.status == 200);
            (ready || !site.node(victim).runs()).then_some(!ready)
        };
        let refused = site.wait_tolerating(&[victim], refuses);
        site.node(absent).start();
        let refused = refused.ok_or(format!("node {victim} neither serves nor exits"))?;
        if refused {
            let restored = empty(&dir).and_then(|()| copy_dir(&copy, &dir));
            restored.map_err(|error| error.to_string())?;
            site.node(victim).start();
        }
        fs::remove_dir_all(&copy).map_err(|error| error.to_string())?;
        Ok(json!({ "refused_to_run": refused }))
    });
    begun.may_die = vec![victim];
    Ok(begun)
}

/// Returns the names of the removed entries.
fn remove(dir: &Path, prefixes: &[&str]) -> io::Result<Vec<String>> {
    let mut removed = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            match entry.file_type()?.is_dir() {
                true => fs::remove_dir_all(entry.path())?,
                false => fs::remove_file(entry.path())?,
            }
            removed.push(name);
        }
    }
    match removed.is_empty() {
        true => Err(io::Error::other(format!("no file matches {prefixes:?}"))),
        false => Ok(removed),
    }
}
