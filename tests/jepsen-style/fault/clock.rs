//! Wall-clock jumps, injected with libfaketime. Monotonic clocks are not affected.

use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};

use super::{ActiveFault, FaultError};
use crate::rng::Rng;
use crate::test_cluster::TestCluster;

/// Returns the path of libfaketime, if it is installed.
pub fn find_libfaketime() -> Option<PathBuf> {
    fs::read_dir("/usr/lib").ok()?.flatten().find_map(|entry| {
        let path = entry.path().join("faketime/libfaketimeMT.so.1");
        path.exists().then_some(path)
    })
}

/// Returns the file that holds a node's clock offset. libfaketime rereads it every second.
fn offset_file(root: &Path, id: u64) -> PathBuf {
    root.join(format!("clock-{id}"))
}

fn set_offset(root: &Path, id: u64, offset: &str) -> std::io::Result<()> {
    let path = offset_file(root, id);
    let temporary = path.with_extension("part");
    fs::write(&temporary, format!("{offset}\n"))?;
    fs::rename(temporary, path)
}

/// Returns the environment variables that let the harness shift a node's clock later.
pub fn faketime_env(root: &Path, id: u64, library: &Path) -> Vec<(String, String)> {
    set_offset(root, id, "+0s").expect("failed to write to the run directory");
    let path = |path: &Path| path.to_str().expect("a path in UTF-8").to_owned();
    vec![
        ("LD_PRELOAD".into(), path(library)),
        (
            "FAKETIME_TIMESTAMP_FILE".into(),
            path(&offset_file(root, id)),
        ),
        ("FAKETIME_CACHE_DURATION".into(), "1".into()),
        ("FAKETIME_DONT_FAKE_MONOTONIC".into(), "1".into()),
    ]
}

fn jump(cluster: &mut TestCluster, victim: u64, offset: String) -> Result<ActiveFault, FaultError> {
    if cluster.faketime.is_none() {
        return Err(FaultError::Skipped("libfaketime is not installed".into()));
    }
    let failed = |e: std::io::Error| FaultError::Failed(e.to_string());
    set_offset(&cluster.root, victim, &offset).map_err(failed)?;
    let detail = json!({ "leader": cluster.leader(), "offset": offset });
    Ok(ActiveFault::new(vec![victim], detail, move |cluster| {
        set_offset(&cluster.root, victim, "+0s").map_err(|e| e.to_string())?;
        Ok(json!("clock restored"))
    }))
}

pub fn jump_forward(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let victim = cluster.choose_target(rng);
    jump(cluster, victim, format!("+{}s", rng.between(2, 7_200)))
}

pub fn jump_back(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let victim = cluster.choose_target(rng);
    jump(cluster, victim, format!("-{}s", rng.between(2, 7_200)))
}

/// Shifts a clock by less than the skew that nodes tolerate.
pub fn small_skew(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let victim = cluster.choose_target(rng);
    let sign = *rng.pick(&["+", "-"]);
    jump(cluster, victim, format!("{sign}0.{}s", rng.between(1, 3)))
}
