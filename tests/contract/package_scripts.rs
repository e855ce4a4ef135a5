//! Runs the scripts in `deploy/package`: the post-install script on a temporary settings directory,
//! and the one that writes the licence notices.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Output};

use crate::support::{has_program, skip};

const SCRIPT: &str = include_str!("../../deploy/package/installed.sh");
/// Replaces the commands that need root. `chown` prints its arguments.
const MOCKS: &str = r#"
getent() { :; }
systemctl() { :; }
chown() { echo "$@"; }
"#;

/// The script's arguments from dpkg and from rpm.
const FIRST_INSTALL: [&[&str]; 2] = [&["configure", ""], &["1"]];
const UPGRADE: [&[&str]; 2] = [&["configure", "0.1.0"], &["2"]];

/// Runs the script with `dir` as `/etc/horolog`, and returns the arguments of its `chown` calls.
fn run(dir: &Path, args: &[&str]) -> String {
    let script = SCRIPT.replace("/etc/horolog", dir.to_str().unwrap());
    let output = Command::new("sh")
        .args(["-c", &format!("{MOCKS}{script}"), "postinst"])
        .args(args)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn create(path: &Path, mode: u32) {
    fs::write(path, "original").unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn first_install_lets_node_read_its_files() {
    for args in FIRST_INSTALL {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        create(&dir.join("node.env"), 0o644);
        create(&dir.join("horolog.toml"), 0o644);
        create(&dir.join("secret"), 0o600);
        let chowned = run(dir, args);
        assert_eq!(mode(dir), 0o750);
        for name in ["node.env", "horolog.toml", "secret", "token"] {
            let file = dir.join(name);
            assert_eq!(mode(&file), 0o640, "{name}");
            assert!(chowned.contains(&format!("root:horolog {}\n", file.display())));
        }
        assert_eq!(fs::read(dir.join("secret")).unwrap(), b"original");
        assert_eq!(fs::read(dir.join("token")).unwrap().len(), 64);
    }
}

#[test]
fn operator_files_keep_owner_and_mode() {
    for args in FIRST_INSTALL.into_iter().chain(UPGRADE) {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        fs::create_dir(dir.join("certs")).unwrap();
        let certs_mode = mode(&dir.join("certs"));
        create(&dir.join("ca-key.pem"), 0o600);
        create(&dir.join("certs/linked"), 0o400);
        symlink("certs/linked", dir.join("secret")).unwrap();
        // A link to a file that appears later, such as one that a secret manager writes.
        symlink("certs/pending", dir.join("token")).unwrap();
        let chowned = run(dir, args);
        assert_eq!(mode(&dir.join("certs")), certs_mode);
        assert_eq!(mode(&dir.join("ca-key.pem")), 0o600);
        assert_eq!(mode(&dir.join("certs/linked")), 0o400);
        assert!(!dir.join("certs/pending").exists());
        for name in ["/certs", "/ca-key.pem", "/secret", "/token"] {
            assert!(!chowned.contains(name), "{chowned}");
        }
    }
}

#[test]
fn upgrade_changes_no_permissions() {
    for args in UPGRADE {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        let files = ["node.env", "horolog.toml", "secret", "token"].map(|name| dir.join(name));
        files.iter().for_each(|file| create(file, 0o400));
        let dir_mode = mode(dir);
        assert_eq!(run(dir, args), "");
        assert_eq!(mode(dir), dir_mode);
        assert!(files.iter().all(|file| mode(file) == 0o400));
    }
}

/// Writes the licence notices to `dir`, with `system` as those of the system's libraries. Returns
/// `None` if the test is skipped.
fn write_notices(dir: &Path, system: &Path) -> Option<Output> {
    let succeeds = |script: &str| {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", script])
            .current_dir(env!("CARGO_MANIFEST_DIR"));
        shell.output().unwrap().status.success()
    };
    if !has_program("python3") {
        return None;
    }
    if !succeeds("cargo fetch --locked --offline --target $(rustc --print host-tuple)") {
        skip("some crates are not downloaded", "run `cargo fetch`");
        return None;
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/package/notices");
    let output = Command::new(script)
        .arg(dir)
        .env("CARGO_NET_OFFLINE", "true")
        .env("SYSTEM_NOTICES", system)
        .output();
    Some(output.unwrap())
}

/// An updated dependency must not leave the notices, and with them the next release, broken.
#[test]
fn notices_cover_linked_crates_and_what_they_bundle() {
    let dir = tempfile::tempdir().unwrap();
    let system = dir.path().join("system");
    fs::write(&system, "terms of the system").unwrap();
    let Some(output) = write_notices(dir.path(), &system) else {
        return;
    };
    assert!(output.status.success(), "{output:?}");
    assert!(dir.path().join("LICENSE-APACHE").exists() && dir.path().join("LICENSE-MIT").exists());
    let notices = fs::read_to_string(dir.path().join("THIRD-PARTY-NOTICES")).unwrap();
    for expected in [
        "\nopenraft ",
        "openssl/LICENSE.txt",
        "The OpenSSL Project Authors",
        "librdkafka/LICENSE.snappy",
        "zstd/LICENSE",
        "src/zlib/LICENSE",
        "third_party/fiat/LICENSE",
        "Daan Leijen",
        "The author disclaims copyright to this source code",
        "The Rust Project Developers",
        "miniz_oxide",
        "Unicode CLDR",
        "terms of the system",
    ] {
        assert!(notices.contains(expected), "{expected}");
    }
    assert!(!notices.contains("\nproptest "), "only tests use it");
}

#[test]
fn component_without_licence_text_fails_the_notices() {
    let dir = tempfile::tempdir().unwrap();
    let system = dir.path().join("system");
    fs::write(&system, "\n").unwrap();
    let Some(output) = write_notices(dir.path(), &system) else {
        return;
    };
    assert!(!output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("has no licence text"));
    assert!(!dir.path().join("THIRD-PARTY-NOTICES").exists());
}
