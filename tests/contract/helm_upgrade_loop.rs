//! Runs the upgrade loop from the Helm chart's notes against a mock `kubectl`.

use std::fs;
use std::process::Command;

use super::helm_helpers::{Release, has_helm};

/// Mocks kubectl 1.28, the oldest version that the chart supports. A deleted pod is missing for
/// the next two requests. Pods that are listed in the file `unready` never become ready, and with
/// `BAD_IMAGE` every deleted pod joins them.
const MOCKS: &str = r#"
sleep() { :; }
kubectl() {
    shift 2
    echo "$*" >>requests
    case "$*" in *--for=create*) return 1 ;; esac
    pods=$(echo "$*" | grep -o 'horolog-[0-9]*')
    if [ "$1" = delete ]; then
        echo "$pods" >>deleted
        [ -z "$BAD_IMAGE" ] || echo "$pods" >>unready
        return 0
    fi
    if tail -n 3 requests | grep -q ^delete; then
        return 1
    fi
    [ "$1" != wait ] || ! echo "$pods" | grep -qxFf unready
}
"#;

/// Returns the pods that the loop deletes, and whether it succeeds.
fn upgrade(unready: &str, bad_image: bool) -> (Vec<String>, bool) {
    let release = Release::render("horolog", "").unwrap();
    let mut paragraphs = release.notes().split("\n\n");
    let commands = paragraphs.find(|text| text.contains("for n in")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("unready"), unready).unwrap();
    fs::write(dir.path().join("deleted"), "").unwrap();
    // The last command shows that the loop does not close the operator's shell.
    let output = Command::new("sh")
        .args(["-c", &format!("{MOCKS}{commands}\necho $?")])
        .env("BAD_IMAGE", if bad_image { "yes" } else { "" })
        .current_dir(&dir)
        .output()
        .unwrap();
    assert!(!output.stdout.is_empty(), "{output:?}");
    let deleted = fs::read_to_string(dir.path().join("deleted")).unwrap();
    let deleted = deleted.lines().map(str::to_owned).collect();
    (deleted, output.stdout == b"0\n")
}

#[test]
fn replaces_every_pod() {
    if has_helm() {
        let all = ["horolog-1", "horolog-2", "horolog-3"].map(str::to_owned);
        assert_eq!(upgrade("", false), (all.into(), true));
    }
}

#[test]
fn stops_after_first_pod_that_fails() {
    if has_helm() {
        assert_eq!(upgrade("", true), (vec!["horolog-1".into()], false));
    }
}

#[test]
fn deletes_nothing_while_a_pod_is_down() {
    if has_helm() {
        assert_eq!(upgrade("horolog-3\n", false), (vec![], false));
    }
}
