//! `horolog bench` end to end: a short run against a real node, whose task counts must reconcile.

use serde_json::Value;
use std::net::TcpListener;
use std::process::{Command, Output};

fn bench(args: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_horolog"))
        .arg("bench")
        .args(args.split(' '))
        // The nodes inherit this. An election on a busy machine would invalidate the run.
        .env("HOROLOG_RAFT_TIMING", "steady")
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

/// Runs a benchmark and returns its report. A busy machine may miss a target rate; any other
/// problem fails the test.
fn report_of(args: &str) -> Value {
    let output = bench(&format!("{args} --seconds 1 --json"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    let report: Value = serde_json::from_slice(&output.stdout).expect(&stderr);
    for problem in report["problems"].as_array().expect("problems") {
        assert!(
            problem.to_string().contains("were sent in time"),
            "{stderr}"
        );
    }
    report
}

#[track_caller]
fn figure<'a>(figures: &'a Value, prefix: &str) -> &'a Value {
    let mut all = figures.as_array().expect("figures").iter();
    let found = all.find(|f| {
        f["what"]
            .as_str()
            .is_some_and(|what| what.starts_with(prefix))
    });
    found.unwrap_or_else(|| panic!("no {prefix:?} in {figures}"))
}

#[test]
fn growth_measures_stored_tasks_with_two_binaries() {
    let reference = env!("CARGO_BIN_EXE_horolog");
    let report = report_of(&format!(
        "growth --pending 300 --rate 20 --compare {reference}"
    ));
    assert_eq!(report["workload"], "realistic");
    assert_eq!(report["reference"]["binary"], reference);
    for figures in [&report["figures"], &report["reference"]["figures"]] {
        for name in ["get", "list by label", "cancel"] {
            assert!(figure(figures, name)["latency"]["count"].as_u64() > Some(0));
        }
        for name in [
            "batches, the third up to 200",
            "store on disk",
            "log on disk",
            "peak memory",
            "from kill to ready",
        ] {
            assert!(
                figure(figures, name)["value"].as_f64() > Some(0.0),
                "{name}"
            );
        }
    }
    assert!(figure(&report["reference"]["ratios"], "get")["p99"].as_f64() > Some(0.0));
    // The counts are read after the restart.
    let cancels = &figure(&report["figures"], "cancel")["latency"]["count"];
    assert_eq!(report["books"][0]["cancelled"], *cancels);
}

#[test]
fn peer_delay_applies_to_replication_of_prefilled_tasks() {
    let report = report_of(
        "submit --nodes 3 --connections 1 --rate 1 --workload ordered --prefill 10 --peer-delay 30ms",
    );
    assert_eq!(report["books"][0]["pending"], 10);
    // A commit needs a round trip to a follower.
    let latency = &figure(&report["figures"], "prefill")["latency"];
    assert!(latency["p50_us"].as_u64() >= Some(60_000), "{latency}");
}

#[test]
fn cancelled_compares_the_cost_of_tasks_before_and_after() {
    let report = report_of("cancelled --pending 150");
    assert_eq!(report["books"][0]["pending"], 600);
    assert_eq!(report["books"][2]["cancelled"], 150);
    let ratio = figure(
        &report["figures"],
        "CPU per task: after 150 cancels ÷ before",
    );
    assert!(ratio["value"].is_number(), "{ratio}");
}

#[test]
fn isolate_and_limits_account_for_their_tasks() {
    let report = report_of("isolate limits --behind pause --nodes 1 --pending 8 --rate 5");
    assert_eq!(report["books"][1]["pending"], 8);
    let value = |prefix| figure(&report["figures"], prefix)["value"].as_f64();
    assert!(value("max lateness after a kill").is_some());
    assert!(value("requests for 8 tasks") >= Some(8.0));
    assert!((Some(1.0)..=Some(4.0)).contains(&value("most requests at once")));
}

#[test]
fn drain_compares_slow_reads_with_fast_ones() {
    let report = report_of("drain --pending 400 --rate 5 --cold --read-latency 1ms");
    assert_eq!(report["stored_tokens"], true);
    for counts in report["books"].as_array().expect("books") {
        assert_eq!(counts["submitted"], 400);
        assert!(
            (Some(10)..Some(40)).contains(&counts["done"].as_u64()),
            "{counts}"
        );
    }
    let figures = report["figures"].as_array().expect("figures");
    assert!(figures.iter().any(|f| f["against"]["floor"] == "warm"));
}

#[test]
fn scatter_reports_deliveries_and_purges() {
    let report = report_of(
        "scatter --pending 2000 --rate 40 --retention 1s --first-due 1s --operator-token",
    );
    for name in ["batches, the last tenth", "from kill to ready"] {
        assert!(
            figure(&report["figures"], name)["value"].as_f64() > Some(0.0),
            "{name}"
        );
    }
    assert_eq!(report["stored_tokens"], false);
    assert!(figure(&report["figures"], "deliveries")["against"]["value"].as_f64() > Some(0.0));
    assert!(figure(&report["figures"], "tasks purged")["value"].is_number());
}

/// Runs `keys` with 250 names, which takes more than one poll to cover, and checks what all shapes
/// report.
fn keys_report(shape: &str) -> Value {
    let report = report_of(&format!("keys --shape {shape} --pending 250 --rate 5"));
    let value = |prefix| figure(&report["figures"], prefix)["value"].as_f64();
    for name in ["submits", "from kill to ready", "peak memory"] {
        assert!(value(name) > Some(0.0), "{name}");
    }
    assert!(value("max lateness after a kill").is_some());
    report
}

#[test]
fn keys_drains_ordered_keys_queues_and_applications() {
    for shape in ["ordered", "queues", "apps"] {
        let report = keys_report(shape);
        assert_eq!(report["books"][1]["done"], 250, "{shape}");
        assert!(figure(&report["figures"], "drain")["value"].as_f64() > Some(0.0));
    }
}

#[test]
fn keys_runs_a_healthy_key_beside_blocked_ones() {
    let report = keys_report("blocked");
    let counts = &report["books"][1];
    assert_eq!(counts["pending"], 500);
    assert!(counts["done"].as_u64() > Some(0), "{counts}");
    let healthy = figure(&report["figures"], "lateness of the healthy key after");
    assert!(healthy["latency"]["count"].as_u64() > Some(0));
}

#[test]
#[ignore = "takes a minute"]
fn soak_plateau_accounts_for_cancelled_tasks() {
    let report = report_of(
        "plateau --cancel 90 --due-in 14s --minutes 1 --retention 5s --history 5s --rate 20",
    );
    // The run is valid only if exactly the tasks that were not cancelled have arrived.
    let cancelled = &figure(&report["figures"], "tasks cancelled")["value"];
    assert!(cancelled.as_f64() > Some(0.0));
    assert!(figure(&report["figures"], "checkpoints")["value"].as_f64() > Some(0.0));
}

#[test]
fn options_that_do_not_apply_are_rejected() {
    for (args, message) in [
        ("growth --prefill 10", "use --pending"),
        ("fair --prefill 10", "leave out --prefill"),
        ("scatter --pending 10", "store more with --pending"),
        ("schedules --operator-token", "without signing in"),
        ("keys --prefill 10", "use --pending"),
        ("batch --shape apps", "only to keys"),
        ("batch --first-due 1s", "only to scatter"),
        ("batch --saturate", "only to plateau"),
        ("batch --cancel 90", "only to plateau"),
        ("baselines --peer-delay 2ms", "starts no nodes"),
        ("batch --compare ./no-such-binary", "cannot run"),
        ("plateau --cancel 90 --minutes 8", "choose 9 or more"),
        ("failover --timing never", "--timing never"),
    ] {
        let output = bench(args);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{args}: {stderr}");
        assert!(stderr.contains(message), "{args}: {stderr}");
    }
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
        "batch --peer-delay 2s",
        "drain --read-latency 101ms",
        "plateau --cancel 101",
        "plateau --due-in 1s",
        "plateau --saturate --rate 10",
    ] {
        assert_eq!(bench(args).status.code(), Some(2), "{args}");
    }
}
