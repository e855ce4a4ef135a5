//! Backup file handling: directory layouts, full disks, signals, and writers that share a location.

use super::*;
use crate::support::child_process::{Process, SpawnGuarded};
use crate::support::node_process::{program, without_settings};
use crate::support::skip;
use rustix::process::{Pid, Signal, kill_process};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _, symlink};
use std::process::Command;

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names: Vec<_> = entries
        .map(|e| e.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// Starts a CLI command and pipes all but the last bytes of a backup to its standard input, so that
/// it blocks part-way. Returns the process and the open pipe.
fn stalled(args: &[&str], tmpdir: &Path) -> (Process, std::process::ChildStdin) {
    let bytes = fs::read(GOLDEN).unwrap();
    let mut command = binary();
    command.arg("backup").args(args).env("TMPDIR", tmpdir);
    let mut child = command.stdin(Stdio::piped()).spawn_guarded().unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(&bytes[..bytes.len() - 8]).unwrap();
    (child, input)
}

/// Starts `backup save` against a mock server, and returns the connection on which the command
/// awaits the response body.
fn mock_save(file: &Path) -> (Process, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    let child = binary()
        .args(["backup", "save", utf8(file), "--server", &server])
        .spawn_guarded()
        .unwrap();
    let (mut connection, _) = listener.accept().unwrap();
    assert!(connection.read(&mut [0; 1_024]).unwrap() > 0);
    connection
        .write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n")
        .unwrap();
    (child, connection)
}

#[test]
fn restores_through_a_symlink_beside_lost_and_found() {
    let root = tempdir().unwrap();
    let volume = root.path().join("volume");
    let link = Node::new(root.path(), 1).dir.clone();
    fs::create_dir_all(volume.join("lost+found")).unwrap();
    symlink(&volume, &link).unwrap();
    let (node, _) = start_restored(root.path(), GOLDEN);
    assert_eq!(stage(&node, "shop/later"), "scheduled");
    assert!(link.is_symlink() && volume.join("lost+found").exists());
}

#[test]
fn mount_point_is_used_if_large_enough_and_left_empty_if_not() {
    let root = tempdir().unwrap();
    let on_tmpfs = |kib: u32, script: &str| {
        let script = format!("mount -t tmpfs -o size={kib}k tmpfs \"$TMPDIR\" || exit; {script}");
        let mut command = without_settings(Command::new("unshare"));
        command
            .args(["-rm", "sh", "-c", &script])
            .arg(program())
            .arg(GOLDEN);
        command.env("TMPDIR", root.path()).output()
    };
    if !on_tmpfs(4, "true").is_ok_and(|output| output.status.success()) {
        return skip(
            "mount namespaces",
            "apt-get install util-linux, and run as root",
        );
    }
    let limit = crate::support::deadline().as_secs();
    for verb in ["restore --dir \"$TMPDIR\"", "check --deep"] {
        let script =
            format!("timeout {limit} \"$0\" backup {verb} \"$1\" >&2; echo $?; ls -A \"$TMPDIR\"");
        // Retry with a little more free disk space each time, so that the command runs out of space
        // at a different point, until it succeeds.
        let fits = (0..40).position(|step| {
            let output = on_tmpfs(8 + 4 * step * step, &script).unwrap();
            let status = assert_success(&output);
            let error = String::from_utf8_lossy(&output.stderr);
            let fits = status.starts_with("0\n");
            assert!(
                fits || status == "1\n" && error.contains("No space left"),
                "{status}{error}"
            );
            fits
        });
        assert!(fits > Some(0), "{verb}: {fits:?}");
    }
}

#[test]
fn temporary_state_is_private_and_removed_on_sigterm() {
    let root = tempdir().unwrap();
    let dir = root.path().join("new");
    for (args, store) in [
        (&["check", "-", "--deep"][..], "state"),
        (
            &["restore", "-", "--dir", utf8(&dir)],
            ".restoring/state/state.redb",
        ),
    ] {
        let (mut child, _input) = stalled(args, root.path());
        let scratch = wait_for("a store", || {
            let scratch = root.path().join(names(root.path()).pop()?);
            scratch.join(store).exists().then_some(scratch)
        });
        assert_eq!(scratch.metadata().unwrap().permissions().mode() & 0o077, 0);
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        assert!(!child.wait().unwrap().success());
        assert_eq!(names(root.path()), [""; 0]);
    }
}

#[test]
fn killed_restore_blocks_serve_and_can_be_repeated() {
    let root = tempdir().unwrap();
    let mut node = Node::new(root.path(), 1);
    let dir = node.dir.clone();
    let restore = || backup(&["restore", GOLDEN, "--dir", utf8(&dir)]);
    let (mut child, _input) = stalled(&["restore", "-", "--dir", utf8(&dir)], root.path());
    let store = dir.join(".restoring/state/state.redb");
    wait_for("a store", || store.exists().then_some(()));
    assert!(
        !restore().status.success() && store.exists(),
        "one restore at a time"
    );
    child.kill().unwrap();
    child.wait().unwrap();
    node.start();
    assert!(!node.wait_exit().success());
    assert!(node.logs().contains("unfinished restore"));
    assert_success(&restore());

    // Simulate a restore that was killed just before its last rename.
    fs::create_dir(dir.join(".restoring")).unwrap();
    fs::rename(dir.join("identity"), dir.join(".restoring/identity")).unwrap();
    assert_success(&restore());
    assert_fails(&restore(), "the directory is not empty");
    node.start();
    node.wait_ready();
    assert_eq!(stage(&node, "shop/later"), "scheduled");
}

#[test]
fn failed_saves_do_not_damage_an_overlapping_one() {
    let root = tempdir().unwrap();
    let bytes = fs::read(GOLDEN).unwrap();
    let file = root.path().join("today");
    let begin = |length: usize| {
        let (child, mut connection) = mock_save(&file);
        connection.write_all(&bytes[..length]).unwrap();
        wait_for("a partial file", || {
            let mut entries = fs::read_dir(root.path()).unwrap().flatten();
            entries.find(|entry| {
                entry
                    .metadata()
                    .is_ok_and(|meta| meta.len() == length as u64)
            })
        });
        (child, connection)
    };
    let (mut good, mut connection) = begin(1_000);
    let (mut killed, _open) = begin(500);
    killed.kill().unwrap();
    killed.wait().unwrap();
    let (mut broken, cut) = begin(200);
    connection.write_all(&bytes[1_000..]).unwrap();
    drop(connection);
    assert!(good.wait().unwrap().success());
    drop(cut);
    assert!(!broken.wait().unwrap().success());
    assert!(fs::read(&file).unwrap() == bytes);
    assert_eq!(names(root.path()), ["today"]);
}

#[test]
fn save_rejects_unknown_schemes_and_special_files() {
    let node = Node::single(&[]);
    let root = tempdir().unwrap();
    let pipe = root.path().join("pipe");
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    symlink(&pipe, root.path().join("link")).unwrap();
    for (target, error) in [
        ("gs://bucket/x", "unsupported URL"),
        ("S3://bucket/x", "unsupported URL"),
        ("s3:/bucket/x", "unsupported URL"),
        ("file:///x", "unsupported URL"),
        ("pipe", "not a regular file"),
        ("link", "not a regular file"),
        (".", "not a regular file"),
    ] {
        let mut command = binary();
        command.args(["backup", "save", target, "--server", &node.url()]);
        assert_fails(&command.current_dir(root.path()).output().unwrap(), error);
    }
    assert_eq!(names(root.path()), ["link", "pipe"]);
    assert!(pipe.metadata().unwrap().file_type().is_fifo());
}

#[test]
fn retention_counts_and_deletes_only_its_own_cluster() {
    let root = tempdir().unwrap();
    let dir = root.path();
    let settings = [
        ("HOROLOG_BACKUP_DIR", utf8(dir)),
        ("HOROLOG_BACKUP_KEEP", "2"),
    ];
    let wait_backup = |node: &Node| {
        wait_for("a backup", || {
            node.logs().contains("made a backup").then_some(())
        })
    };
    wait_backup(&Node::single(&settings));
    let mut kept = names(dir);

    let mut node = Node::single(&[]);
    let own = node.get("/v1/backup").body;
    let foreign = fs::read(GOLDEN).unwrap();
    let manual = node
        .cli(&["backup", "save", utf8(&dir.join("manual.backup")), "--json"])
        .json();
    kept.push("manual.backup".into());
    let id = manual["cluster"].as_str().unwrap();
    for (date, suffix, bytes, stays) in [
        ("2020-01-01", "backup", &foreign[..], true),
        ("2020-01-02", "backup.part", &foreign, true),
        ("2020-01-03", "backup", b"unreadable", true),
        ("2020-01-04", "backup.part", &own, false),
        ("2020-01-05", "backup", &own, false),
        ("2020-01-06", &format!("{id}.backup"), &own, false),
        (
            "2020-01-07",
            &format!("{id}.backup.0123456789abcdef.part"),
            &own,
            false,
        ),
        ("2020-01-08", "backup", &own, true),
        ("2099-01-01", "backup", &own, false),
    ] {
        let name = format!("{date}T00-00-00.000Z.{suffix}");
        fs::write(dir.join(&name), bytes).unwrap();
        kept.extend(stays.then_some(name));
    }
    node.env
        .extend(settings.map(|(name, value)| (name.into(), value.into())));
    let restarted = now_ms() / 1_000;
    node.crash_and_restart();
    wait_backup(&node);
    let (old, new): (Vec<_>, Vec<_>) = names(dir).into_iter().partition(|name| kept.contains(name));
    assert_eq!((old.len(), new.len()), (kept.len(), 1), "{old:?} {new:?}");
    assert!(assert_success(&backup(&["check", utf8(&dir.join(&new[0])), "--deep"])).contains(id));
    assert_eq!(metric(&mut node.client(), "horolog_backup_overdue"), 0);
    assert!(metric(&mut node.client(), "horolog_backup_last_seconds") >= restarted);
}

#[test]
fn truncated_or_corrupt_backup_is_rejected() {
    let root = tempdir().unwrap();
    let intact = fs::read(GOLDEN).unwrap();
    let bad = root.path().join("bad");
    let dir = root.path().join("restored");
    let mut flipped = intact.clone();
    flipped[intact.len() / 2] ^= 1;
    for (bytes, error) in [
        (&intact[..intact.len() - 8], "the file is truncated"),
        (&intact[..intact.len() / 2], "the file is truncated"),
        (&flipped[..], "is corrupt"),
        (&b"something else"[..], "not a horolog backup"),
    ] {
        fs::write(&bad, bytes).unwrap();
        assert_fails(&backup(&["check", utf8(&bad)]), error);
        assert_fails(
            &backup(&["restore", utf8(&bad), "--dir", utf8(&dir)]),
            error,
        );
        assert!(!dir.exists());
    }
}

#[test]
fn backup_period_may_be_below_a_minute() {
    let root = tempdir().unwrap();
    let node = Node::single(&[
        ("HOROLOG_BACKUP_DIR", utf8(root.path())),
        ("HOROLOG_BACKUP_EVERY", "1s"),
    ]);
    wait_for("three backups", || {
        (node.logs().matches("made a backup").count() >= 3).then_some(())
    });
}
