//! Runs `deploy/release program` with a mock compiler.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

/// Replaces the build with one that records its arguments. `readelf` prints `$DYNAMIC_SECTION`.
const MOCKS: &str = r#"
rustc() { echo 'host: test-host'; }
cargo() {
    mkdir -p "$CARGO_TARGET_DIR/test-host/dist"
    echo "$@" >"$CARGO_TARGET_DIR/test-host/dist/horolog"
}
strip() { cp "$4" "$3"; }
readelf() { echo "$DYNAMIC_SECTION"; }
export -f rustc cargo strip readelf
"#;

/// Runs a copy of the script from `dir`, with the relative target directory `build`.
fn release(dir: &Path, dynamic_section: &str) -> Output {
    fs::create_dir_all(dir.join("checkout/deploy")).unwrap();
    let script = include_str!("../../deploy/release");
    fs::write(dir.join("checkout/deploy/release"), script).unwrap();
    fs::write(dir.join("checkout/Cargo.toml"), "version = \"1.2.3\"\n").unwrap();
    fs::write(dir.join("roots.pem"), "roots\n").unwrap();
    Command::new("bash")
        .arg("-c")
        .arg(format!("{MOCKS}bash checkout/deploy/release program"))
        .env("CARGO_TARGET_DIR", "build")
        .env("CA_BUNDLE", "roots.pem")
        .env("DYNAMIC_SECTION", dynamic_section)
        .current_dir(dir)
        .output()
        .unwrap()
}

#[test]
fn image_has_all_features_and_root_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let output = release(dir.path(), "");
    assert!(output.status.success(), "{output:?}");
    let root = dir.path().join("build/package/root");
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap();
    assert!(read("usr/local/bin/horolog").contains("--features full "));
    assert_eq!(read("etc/ssl/certs/ca-certificates.crt"), "roots\n");
    assert!(!dir.path().join("checkout/target").exists());
}

#[test]
fn binary_that_needs_shared_library_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let output = release(dir.path(), "(NEEDED) Shared library: [libz.so.1]");
    assert!(!output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("not statically linked"));
}
