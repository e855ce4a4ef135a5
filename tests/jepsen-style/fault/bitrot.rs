//! Corrupts a file of a stopped node: a flipped bit, a truncation, or a block written over another.
//!
//! The node is then started on the corrupt file, isolated from its peers. It may detect the
//! corruption and exit, or keep running if the corruption is harmless. Any state that it reports
//! must be correct (invariant I-28 in docs/internals/testing.md).
//!
//! Afterwards the original files are restored. No peer saw what the node did in between, so the
//! restore does not act as a loss of durable data.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::network_partition::isolating_links;
use super::{ActiveFault, FaultError};
use crate::rng::Rng;
use crate::support::node_process::binary;
use crate::test_cluster::TestCluster;

const LOG: &str = "log.append";
const STORE: &str = "state/state.redb";
/// Size of a disk block, in bytes.
const BLOCK: u64 = 4_096;

pub fn log(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    corrupt(cluster, rng, LOG, Corruption::flip)
}

pub fn store(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    corrupt(cluster, rng, STORE, Corruption::flip)
}

pub fn truncate(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let name = *rng.pick(&[LOG, STORE]);
    corrupt(cluster, rng, name, Corruption::truncate)
}

pub fn misplaced(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let name = *rng.pick(&[LOG, STORE]);
    corrupt(cluster, rng, name, Corruption::misplace)
}

type ChooseCorruption = fn(&Path, &mut Rng) -> std::io::Result<Corruption>;

fn corrupt(
    cluster: &mut TestCluster,
    rng: &mut Rng,
    name: &str,
    choose: ChooseCorruption,
) -> Result<ActiveFault, FaultError> {
    let running = cluster.running();
    if running.len() < cluster.nodes.len() {
        return Err(FaultError::Failed("not all nodes are running".into()));
    }
    let victim = *rng.pick(&running);
    let others: Vec<u64> = running.into_iter().filter(|id| *id != victim).collect();
    cluster.node(victim).kill();
    let dir = cluster.node(victim).dir.clone();
    let copy = cluster.root.join("sound");
    let failed = |e: std::io::Error| FaultError::Failed(e.to_string());
    copy_dir(&dir, &copy).map_err(failed)?;
    let (corruption, detected) = choose_detectable(&copy, name, choose, rng).map_err(failed)?;
    corruption.apply_to(&dir.join(name)).map_err(failed)?;
    let links = isolating_links(cluster, victim);
    cluster.partition(links).map_err(FaultError::Failed)?;
    cluster.node(victim).start();
    let detail = json!({
        "file": name, "damage": format!("{corruption:?}").to_lowercase(), "verify_noticed": detected,
    });
    let mut fault = ActiveFault::new(vec![victim], detail, move |cluster| {
        let detected = !cluster.node(victim).is_started();
        let divergence = find_divergence(cluster, victim, &others);
        if !detected {
            cluster.node(victim).kill();
        }
        let restored = clear_dir(&dir).and_then(|()| copy_dir(&copy, &dir));
        restored
            .and_then(|()| fs::remove_dir_all(&copy))
            .map_err(|e| e.to_string())?;
        cluster.heal_partition()?;
        cluster.node(victim).start();
        match divergence {
            None => Ok(json!({ "refused_to_run": detected })),
            Some(message) => Err(format!("I-28: {message}")),
        }
    });
    fault.may_exit = vec![victim];
    Ok(fault)
}

/// A corruption of a file.
#[derive(Debug)]
enum Corruption {
    Flip { byte: u64, bit: u64 },
    Truncate { to: u64 },
    Misplace { from: u64, to: u64 },
}

impl Corruption {
    fn apply_to(&self, path: &Path) -> std::io::Result<()> {
        let file = fs::File::options().read(true).write(true).open(path)?;
        match *self {
            Corruption::Flip { byte: at, bit } => {
                let mut byte = [0];
                file.read_exact_at(&mut byte, at)?;
                file.write_all_at(&[byte[0] ^ (1 << bit)], at)?;
            }
            Corruption::Truncate { to } => file.set_len(to)?,
            Corruption::Misplace { from, to } => {
                let mut block = vec![0; BLOCK as usize];
                file.read_exact_at(&mut block, from)?;
                file.write_all_at(&block, to)?;
            }
        }
        file.sync_all()
    }

    /// Chooses a random bit, preferably in a non-zero byte.
    fn flip(path: &Path, rng: &mut Rng) -> std::io::Result<Corruption> {
        const MAX_SAMPLES: u32 = 400;
        let file = fs::File::open(path)?;
        let length = file.metadata()?.len();
        let mut byte = [0];
        let mut at = 0;
        for _ in 0..MAX_SAMPLES {
            at = rng.below(length);
            file.read_exact_at(&mut byte, at)?;
            if byte != [0] {
                break;
            }
        }
        let bit = rng.below(8);
        Ok(Corruption::Flip { byte: at, bit })
    }

    fn truncate(path: &Path, rng: &mut Rng) -> std::io::Result<Corruption> {
        let length = fs::metadata(path)?.len();
        Ok(Corruption::Truncate {
            to: rng.below(length),
        })
    }

    /// Chooses a block to copy over a different one.
    fn misplace(path: &Path, rng: &mut Rng) -> std::io::Result<Corruption> {
        let blocks = fs::metadata(path)?.len() / BLOCK;
        let from = rng.below(blocks);
        let to = (from + 1 + rng.below(blocks - 1)) % blocks;
        Ok(Corruption::Misplace {
            from: from * BLOCK,
            to: to * BLOCK,
        })
    }
}

/// Picks a random corruption of the file `name`, preferring one that `horolog log verify` detects
/// on a copy; many would only hit unused space. After `TRIES` undetected ones, any is accepted.
/// Returns the corruption and whether it was detected.
fn choose_detectable(
    original: &Path,
    name: &str,
    choose: ChooseCorruption,
    rng: &mut Rng,
) -> std::io::Result<(Corruption, bool)> {
    const TRIES: u32 = 10;
    let probe = original.with_file_name("probe");
    let mut tried = 0;
    loop {
        tried += 1;
        copy_dir(original, &probe)?;
        let corruption = choose(&probe.join(name), rng)?;
        corruption.apply_to(&probe.join(name))?;
        let verified = binary().args(["log", "verify"]).arg(&probe).output()?;
        fs::remove_dir_all(&probe)?;
        let detected = !verified.status.success();
        if detected || tried == TRIES {
            return Ok((corruption, detected));
        }
    }
}

/// Deletes the contents of `dir`, but not the directory, which may be a mount point.
pub(super) fn clear_dir(dir: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?
        } else {
            fs::remove_file(entry.path())?
        }
    }
    Ok(())
}

pub(super) fn copy_dir(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?
        } else {
            fs::copy(entry.path(), &target)?;
            // Sync the copy, because a power cut may follow.
            fs::File::open(target)?.sync_all()?;
        }
    }
    Ok(())
}

/// Compares the hashes of the state machine that `victim` and `others` report for the same log
/// index. Returns a description of the first mismatch, if any.
fn find_divergence(cluster: &TestCluster, victim: u64, others: &[u64]) -> Option<String> {
    let hashes_of = |id: u64| reported_hashes(&cluster.get(id, "/v1/cluster")?.json(), id);
    let own = hashes_of(victim)?;
    others
        .iter()
        .filter_map(|id| hashes_of(*id))
        .find_map(|peer_hashes| {
            let mismatch = own
                .iter()
                .find(|(index, hash)| peer_hashes.get(*index).is_some_and(|t| t != *hash));
            mismatch
                .map(|(index, _)| format!("node {victim} serves a wrong state at index {index}"))
        })
}

/// Extracts node `id`'s state hashes, by index, from its `/v1/cluster` response.
pub fn reported_hashes(view: &Value, id: u64) -> Option<BTreeMap<u64, String>> {
    let nodes = view["nodes"].as_array()?;
    let own = nodes.iter().find(|node| node["id"] == id)?;
    let hashes = own["state_hashes"].as_array()?.iter();
    hashes
        .map(|h| Some((h["index"].as_u64()?, h["hash"].as_str()?.to_owned())))
        .collect()
}
