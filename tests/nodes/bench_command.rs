//! `horolog bench` end to end: a short run against a real node, whose task counts must reconcile.

use serde_json::Value;
use std::net::TcpListener;
use std::process::{Command, Output};

fn bench(args: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_horolog"))
        .arg("bench")
        .args(args.split(' '))
        .output()
        .expect("the binary runs")
}

#[test]
fn short_run_writes_consistent_report() {
    let dir = tempfile::tempdir().expect("a folder");
    let out = dir.path().join("figures.json");
    let args = format!(
        "submit --nodes 1 --seconds 1 --connections 4 --rate 50 --json --dir {} --out {}",
        dir.path().display(),
        out.display()
    );
    let output = bench(&args);
    let stderr = String::from_utf8_lossy(&output.stderr);
    let report: Value = serde_json::from_slice(&output.stdout).expect(&stderr);
    let written = std::fs::read_to_string(&out).expect("the file");
    assert_eq!(
        serde_json::from_str::<Value>(&written).ok().as_ref(),
        Some(&report)
    );

    // A busy machine may miss the target rate. That is the only problem that the report may list.
    let problems = report["problems"].as_array().expect("problems");
    for problem in problems {
        assert!(
            problem.to_string().contains("were sent in time"),
            "{stderr}"
        );
    }
    assert_eq!(report["valid"], problems.is_empty(), "{stderr}");
    assert_eq!(output.status.success(), problems.is_empty(), "{stderr}");
    assert_eq!(report["facts"]["version"], env!("CARGO_PKG_VERSION"));
    for fact in ["cores", "kernel", "memory_bytes", "disk", "at", "build"] {
        assert!(!report["facts"][fact].is_null(), "{fact}");
    }
    let counts = &report["books"][0];
    assert_eq!(counts["balanced"], true);
    assert_eq!(counts["submitted"], counts["pending"]);
    assert!(counts["submitted"].as_u64() > Some(0), "{counts}");

    let figures = report["figures"].as_array().expect("figures");
    let closed = figures.iter().find(|f| f["id"] == "S1").expect("S1");
    assert_eq!(closed["durability"], "D2");
    assert_eq!(closed["against"]["floor"], "H(4)");
    assert!(closed["value"].as_f64() > Some(0.0));
    assert!(closed["against"]["ratio"].as_f64() > Some(0.0));
    assert!(closed["latency"]["p99_us"].as_u64() >= closed["latency"]["p50_us"].as_u64());
    for floor in ["f", "H"] {
        assert!(figures.iter().any(|f| f["id"] == floor), "{floor}");
    }

    // The results file is the only file left behind.
    assert_eq!(
        std::fs::read_dir(dir.path()).expect("the folder").count(),
        1
    );
}

/// A benchmark that kills nodes must reject `--server` before it sends any request.
#[test]
fn failover_bench_rejects_external_server() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a free port");
    server.set_nonblocking(true).expect("a listener");
    let address = server.local_addr().expect("its address");
    let output = bench(&format!("submit failover --server http://{address}"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(
        stderr.contains("failover") && stderr.contains("leave out --server"),
        "{stderr}"
    );
    assert!(server.accept().is_err(), "no connection was made");
}

#[test]
fn usage_error_exits_with_2() {
    for args in [
        "nonsense",
        "submit --rate 0",
        "submit --nodes 0",
        "floors --seconds 0",
    ] {
        assert_eq!(bench(args).status.code(), Some(2), "{args}");
    }
}
