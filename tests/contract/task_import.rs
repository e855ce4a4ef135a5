//! `horolog import`: resuming, and writing rejected lines to a separate file.

use serde_json::{Value, json};

use super::task_helpers::{task, with};
use crate::support::node_process::shared;
use crate::support::ports::closed_url;

fn tasks(n: usize) -> String {
    let line = |n| {
        with(
            task("i-all", &format!("t-{n}"), closed_url()),
            json!({ "delay": "1h" }),
        )
    };
    (0..n).map(|n| format!("{}\n", line(n))).collect()
}

/// A temporary directory with the input, state and rejects files of an import.
struct ImportDir(tempfile::TempDir);

impl ImportDir {
    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    fn import(&self, file: &str, status: i32) -> (Value, String) {
        let file = self.path(file);
        let state = self.path("state");
        let rejects = self.path("rejects");
        let args = [
            "import",
            &file,
            "--state",
            &state,
            "--rejects",
            &rejects,
            "--json",
        ];
        let output = shared().cli(&args);
        assert_eq!(output.code, Some(status), "{output:?}");
        (
            serde_json::from_str(&output.stdout).unwrap_or_default(),
            output.stderr,
        )
    }
}

fn counts(skipped: u64, created: u64, existed: u64, rejected: u64) -> Value {
    json!({ "skipped": skipped, "created": created, "existed": existed, "rejected": rejected })
}

#[test]
fn second_run_retries_only_rejected_lines() {
    let dir = ImportDir(tempfile::tempdir().unwrap());
    let file = dir.path("tasks");
    let state = dir.path("state");
    let bad = "{ no json\n\n{\"app\":\"i-all\",\"target\":{}}\n{\"app\":\"i-all\",\"id\":\"x\",\"nonsense\":1}\n";
    std::fs::write(&file, tasks(1_100) + bad).unwrap();
    let (first, stderr) = dir.import("tasks", 1);
    assert_eq!(first, counts(0, 1_100, 0, 3));
    assert!(stderr.contains("line 1103: the task has no id"), "{stderr}");
    let rejects = std::fs::read_to_string(dir.path("rejects")).unwrap();
    assert_eq!(rejects, bad.replace("\n\n", "\n"));

    // Fix one rejected line in place and append a new task.
    let more = tasks(1_101);
    let new = tasks(1_102);
    let fixed = more.lines().last().unwrap();
    let new = new.lines().last().unwrap();
    let fixed = bad.replace("{ no json", fixed);
    std::fs::write(&file, format!("{}{fixed}{new}\n", tasks(1_100))).unwrap();
    assert_eq!(dir.import("tasks", 1).0, counts(1_100, 2, 0, 2));

    std::fs::write(dir.path("tuesday"), tasks(3).replace("i-all", "i-tuesday")).unwrap();
    let (_, stderr) = dir.import("tuesday", 1);
    assert!(stderr.contains("tuesday has different lines"), "{stderr}");
    shared().get("/v1/tasks/i-tuesday/t-0").problem(404);

    // Write the import's progress file in the older format, which holds only the number of lines
    // imported. The number is too low, as it would be after a crash.
    std::fs::write(&state, "1000\n").unwrap();
    assert_eq!(dir.import("tasks", 1).0, counts(1_000, 0, 102, 2));
    assert_eq!(dir.import("tasks", 1).0, counts(1_102, 0, 0, 2));
}

#[test]
fn accepts_json_array_and_rejects_csv() {
    let dir = ImportDir(tempfile::tempdir().unwrap());
    let lines = tasks(3).replace("i-all", "i-array");
    let items: Vec<Value> = lines
        .lines()
        .map(|l| serde_json::from_str(l).unwrap())
        .collect();
    let array = format!("\u{feff}{}", serde_json::to_string_pretty(&items).unwrap());
    std::fs::write(dir.path("array"), array).unwrap();
    assert_eq!(dir.import("array", 0).0, counts(0, 3, 0, 0));

    std::fs::write(dir.path("table"), "app,id,url\n".repeat(50)).unwrap();
    let (_, stderr) = dir.import("table", 1);
    assert!(
        stderr.contains("CSV") && stderr.lines().count() <= 3,
        "{stderr}"
    );
}
