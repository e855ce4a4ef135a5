//! `horolog import`: resumable, with refused lines apart.

use serde_json::{Value, json};

use super::task::{task, with};
use crate::support::node::shared;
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

/// A folder, and the words that import a file of it.
struct Folder(tempfile::TempDir);

impl Folder {
    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    fn import(&self, file: &str, status: i32) -> (Value, String) {
        let (file, state, rejects) = (self.path(file), self.path("state"), self.path("rejects"));
        let words = [
            "import",
            &file,
            "--state",
            &state,
            "--rejects",
            &rejects,
            "--json",
        ];
        let ran = shared().cli(&words);
        assert_eq!(ran.code, Some(status), "{ran:?}");
        (serde_json::from_str(&ran.out).unwrap_or_default(), ran.err)
    }
}

fn counts(skipped: u64, created: u64, existed: u64, rejected: u64) -> Value {
    json!({ "skipped": skipped, "created": created, "existed": existed, "rejected": rejected })
}

#[test]
fn a_second_run_tries_what_was_refused_and_skips_the_rest() {
    let dir = Folder(tempfile::tempdir().unwrap());
    let (file, state) = (dir.path("tasks"), dir.path("state"));
    let bad = "{ no json\n\n{\"app\":\"i-all\",\"target\":{}}\n{\"app\":\"i-all\",\"id\":\"x\",\"nonsense\":1}\n";
    std::fs::write(&file, tasks(1_100) + bad).unwrap();
    let (first, told) = dir.import("tasks", 1);
    assert_eq!(first, counts(0, 1_100, 0, 3));
    assert!(told.contains("line 1103: it has no id"), "{told}");
    let rejects = std::fs::read_to_string(dir.path("rejects")).unwrap();
    assert_eq!(rejects, bad.replace("\n\n", "\n"));

    // One of them is mended in its place, and more have come.
    let (more, new) = (tasks(1_101), tasks(1_102));
    let (mended, new) = (more.lines().last().unwrap(), new.lines().last().unwrap());
    let mended = bad.replace("{ no json", mended);
    std::fs::write(&file, format!("{}{mended}{new}\n", tasks(1_100))).unwrap();
    assert_eq!(dir.import("tasks", 1).0, counts(1_100, 2, 0, 2));

    std::fs::write(dir.path("tuesday"), tasks(3).replace("i-all", "i-tuesday")).unwrap();
    let (_, told) = dir.import("tuesday", 1);
    assert!(told.contains("tuesday has other lines"), "{told}");
    shared().get("/v1/tasks/i-tuesday/t-0").problem(404);

    // A note of the version before, which knew a number only, and is behind as after a crash.
    std::fs::write(&state, "1000\n").unwrap();
    assert_eq!(dir.import("tasks", 1).0, counts(1_000, 0, 102, 2));
    assert_eq!(dir.import("tasks", 1).0, counts(1_102, 0, 0, 2));
}

#[test]
fn an_array_is_taken_and_a_table_is_refused_once() {
    let dir = Folder(tempfile::tempdir().unwrap());
    let lines = tasks(3).replace("i-all", "i-array");
    let items: Vec<Value> = lines
        .lines()
        .map(|l| serde_json::from_str(l).unwrap())
        .collect();
    let array = format!("\u{feff}{}", serde_json::to_string_pretty(&items).unwrap());
    std::fs::write(dir.path("array"), array).unwrap();
    assert_eq!(dir.import("array", 0).0, counts(0, 3, 0, 0));

    std::fs::write(dir.path("table"), "app,id,url\n".repeat(50)).unwrap();
    let (_, told) = dir.import("table", 1);
    assert!(told.contains("CSV") && told.lines().count() <= 3, "{told}");
}
