//! The runner that stops hung tests, tried on scripts that print what a test binary would.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

/// Runs a shell script in the place of a test binary. Returns the exit code and the output.
fn watch(script: &str, timeout_scale: &str) -> (Option<i32>, String) {
    let dir = tempfile::tempdir().unwrap();
    let binary = dir.path().join("deps/sh");
    fs::create_dir(dir.path().join("deps")).unwrap();
    symlink("/bin/sh", &binary).unwrap();

    let output = Command::new("tests/support/watchdog")
        .arg(binary)
        .args(["-c", script])
        .env("TEST_TIMEOUT_SCALE", timeout_scale)
        .output()
        .unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

#[test]
fn passes_on_the_exit_code() {
    for (script, code) in [
        ("echo 'test result: ok'", 0),
        ("echo 'test result: FAILED'; exit 101", 101),
        ("echo 'test a ... ok'; kill -KILL $$", 137),
    ] {
        assert_eq!(watch(script, "1").0, Some(code), "{script}");
    }
}

/// `sleep` holds standard error open, so this test ends only if the child process is killed too.
#[test]
fn names_the_hung_tests_and_kills_their_processes() {
    let script = "echo 'test a::slow has been running for over 60 seconds'
        echo 'test a::stuck has been running for over 60 seconds'
        echo 'test a::slow ... ok <70.000s>'
        printf 'test a::alone ... '
        sleep 1000; true";

    let (code, output) = watch(script, "0.01");

    let mut hung = Vec::from_iter(
        output
            .lines()
            .filter_map(|line| line.strip_suffix(" ... FAILED (hung)")),
    );
    hung.sort_unstable();
    assert_eq!(
        (code, hung),
        (Some(101), vec!["test a::alone", "test a::stuck"])
    );
}
