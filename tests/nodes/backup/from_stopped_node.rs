//! `backup save --dir`: a backup from a stopped node.

use super::*;
use std::collections::BTreeMap;

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| {
        if path.is_dir() {
            contents(&path)
        } else {
            BTreeMap::from([(path.clone(), fs::read(path).unwrap())])
        }
    };
    paths.flat_map(read).collect()
}

#[test]
fn best_of_a_stopped_majority_has_every_acknowledged_task() {
    let mut cluster = Cluster::new(3).start();
    enqueue(cluster.node(1), APP, "checkpointed");
    for node in &cluster.nodes {
        node.post("/v1/lifecycle/checkpoint", &json!({}))
            .expect(200);
    }
    // The followers die before they have recorded that the last entry is committed.
    let leader = cluster.wait_ready();
    enqueue(cluster.node(leader), APP, "last");
    let followers = cluster.nodes.iter_mut().filter(|node| node.id != leader);
    followers.for_each(Node::kill);

    let root = tempdir().unwrap();
    let survivor = cluster.node(leader);
    let file = root.path().join("refused");
    assert_fails(
        &backup(&["save", utf8(&file), "--dir", utf8(&survivor.dir)]),
        "stop the node first",
    );
    wait_for("the online save to suggest --dir", || {
        let online = survivor.cli(&["backup", "save", utf8(&file)]);
        online.stderr.contains("backup save --dir").then_some(())
    });

    let followers = cluster.nodes.iter().filter(|node| node.id != leader);
    let backups = followers.map(|node| {
        let before = contents(&node.dir);
        let file = root.path().join(format!("{}.backup", node.id));
        let output = backup(&["save", utf8(&file), "--dir", utf8(&node.dir), "--json"]);
        let report: Value = serde_json::from_str(&assert_success(&output)).unwrap();
        assert!(contents(&node.dir) == before, "the directory has changed");
        (
            ["term", "index"].map(|field| report["source"][field].as_u64().unwrap()),
            file,
        )
    });
    let (_, best) = backups.max().unwrap();
    let (node, _) = start_restored(root.path(), utf8(&best));
    assert_eq!(stage(&node, "test/checkpointed"), "triggered");
    assert_eq!(stage(&node, "test/last"), "triggered");
}

#[test]
fn incomplete_directory_is_rejected() {
    let root = tempdir().unwrap();
    let (mut node, _) = start_restored(root.path(), GOLDEN);
    node.kill();
    let save = || backup(&["save", "-", "--dir", utf8(&node.dir)]);
    assert!(assert_success(&save()).starts_with("HBAK"));
    for name in ["log.append", "new/backup"] {
        let inside = node.dir.join(name);
        let output = backup(&["save", utf8(&inside), "--dir", utf8(&node.dir)]);
        assert_fails(&output, "inside the data directory");
    }
    fs::remove_dir_all(node.dir.join("state")).unwrap();
    assert_fails(&save(), "use another node");
    fs::remove_file(node.dir.join("log.append")).unwrap();
    assert_fails(&save(), "its log is missing");
}
