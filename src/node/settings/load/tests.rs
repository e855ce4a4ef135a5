//! Tests of loading and merging settings from files, the environment and flags.

use super::*;
use crate::model::Span;
use crate::node::settings::{Engine, Timing};

fn load(
    file: &str,
    environment: &[(&str, &str)],
    flags: &[(&'static str, &str)],
) -> Result<Settings, String> {
    let owned = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
    let sources = Sources {
        file: Some(("horolog.toml".into(), file.into())),
        environment: environment.iter().map(owned).collect(),
        flags: flags
            .iter()
            .map(|(key, value)| (*key, value.to_string()))
            .collect(),
    };
    Settings::from_sources(sources).map_err(|error| error.to_string())
}

#[test]
fn flags_override_environment_which_overrides_file() {
    let file = "http = \"127.0.0.1:1\"\n[node]\nid = 1\n[raft]\ntiming = \"fast\"";
    let variable = ("HOROLOG_HTTP", "127.0.0.1:2");
    let flag = ("http", "127.0.0.1:3");
    for (environment, flags, http) in [
        (&[][..], &[][..], "127.0.0.1:1"),
        (&[variable][..], &[][..], "127.0.0.1:2"),
        (&[variable][..], &[flag][..], "127.0.0.1:3"),
        (&[][..], &[flag][..], "127.0.0.1:3"),
    ] {
        let settings = load(file, environment, flags).unwrap();
        assert_eq!(settings.http, http);
        assert_eq!(
            (settings.node.id, settings.raft.timing),
            (Some(1), Timing::Fast)
        );
    }
    assert_eq!(load("", &[], &[]).unwrap(), Settings::default());
}

#[test]
fn secret_and_secret_file_override_each_other() {
    let file = "[cluster]\nsecret = \"a\"";
    let settings = load(file, &[], &[("cluster.secret_file", "f")]).unwrap();
    assert_eq!(
        (settings.cluster.secret, settings.cluster.secret_file),
        (None, Some("f".into()))
    );
    let file = "[api]\ntoken_file = \"f\"";
    let settings = load(file, &[("HOROLOG_API_TOKEN", "t")], &[]).unwrap();
    assert_eq!(
        (settings.api.token, settings.api.token_file),
        (Some(Hidden("t".into())), None)
    );
}

#[test]
fn parses_every_kind_from_text() {
    let settings = load(
        "",
        &[
            ("HOROLOG_CLUSTER_NODES", "1=a:1, 2=b:2"),
            ("HOROLOG_CALLBACKS_ALLOW", "10.0.0.0/8,example.org"),
            ("HOROLOG_CALLBACKS_PRIVATE", "true"),
            ("HOROLOG_RETENTION_DONE", "1h"),
            ("HOROLOG_ACCESS_LOG_KEEP_DAYS", "3"),
            ("HOROLOG_COMPAT_FIELDS", "appId=app_id"),
            ("HOROLOG_LOG_ENGINE", "sled"),
            ("HOROLOG_SERVER", "http://elsewhere"),
            ("PATH", "/bin"),
        ],
        &[],
    )
    .unwrap();
    assert_eq!(
        settings.cluster.nodes,
        [(1, "a:1".into()), (2, "b:2".into())].into()
    );
    assert_eq!(settings.callbacks.allow, ["10.0.0.0/8", "example.org"]);
    assert_eq!(settings.callbacks.private, Some(true));
    assert_eq!(settings.retention.done, Span::hours(1));
    assert_eq!(settings.access_log.keep_days, 3);
    assert_eq!(settings.compat.name("appId"), "app_id");
    assert_eq!(settings.log.engine, Engine::Sled);
    let table = load("[cluster.nodes]\n1 = \"a:1\"\n2 = \"b:2\"", &[], &[]).unwrap();
    assert_eq!(table.cluster.nodes, settings.cluster.nodes);
    let text = load("[cluster]\nnodes = \"1=a:1,2=b:2\"", &[], &[]).unwrap();
    assert_eq!(text.cluster.nodes, settings.cluster.nodes);
    let text = load("callbacks = { allow = \"a,b\", total = \"12\" }", &[], &[]).unwrap();
    assert_eq!((text.callbacks.allow.len(), text.callbacks.total), (2, 12));
}

#[test]
fn errors_name_the_key_and_its_source() {
    for (file, environment, parts) in [
        (
            "[log]\nengin = \"redb\"",
            &[][..],
            &["horolog.toml", "log.engin", "log.engine"][..],
        ),
        ("colour = 1", &[][..], &["horolog.toml", "colour"][..]),
        (
            "[log]\nengine = \"sqlite\"",
            &[][..],
            &["horolog.toml", "log.engine", "sqlite"][..],
        ),
        ("node = 3", &[][..], &["node"][..]),
        ("a = ", &[][..], &["horolog.toml"][..]),
        (
            "",
            &[("HOROLOG_LOG_ENGIN", "redb")][..],
            &["HOROLOG_LOG_ENGIN;", "HOROLOG_LOG_ENGINE?"][..],
        ),
        (
            "",
            &[("HOROLOG_NODE_ID", "one")][..],
            &["HOROLOG_NODE_ID", "node.id"][..],
        ),
        (
            "",
            &[("HOROLOG_RETENTION_DONE", "soon")][..],
            &["HOROLOG_RETENTION_DONE", "retention.done"][..],
        ),
        (
            "",
            &[("HOROLOG_CLUSTER_NODES", "a:1")][..],
            &["HOROLOG_CLUSTER_NODES", "name=value"][..],
        ),
    ] {
        let error = load(file, environment, &[]).unwrap_err();
        for part in parts {
            assert!(error.contains(part), "{part} is not in {error}");
        }
    }
}

#[test]
fn unitless_duration_warns_or_fails() {
    let file = "[retention]\ndone = 604800000\ndead = 0\n[node]\ntimeout = 30";
    let settings = load(file, &[("HOROLOG_API_WAIT_MAX", "90000")], &[]).unwrap();
    assert_eq!(settings.retention.done, Span::days(7));
    assert_eq!(settings.node.timeout, Span::millis(30));
    let warnings = settings.doubts.join("\n");
    for part in [
        "horolog.toml: retention.done: 604800000 has no unit, and is read as milliseconds; write 7d\n",
        "write 30ms, or 30s for seconds",
        "HOROLOG_API_WAIT_MAX: api.wait_max: 90000 ",
    ] {
        assert!(
            format!("{warnings}\n").contains(part),
            "{part:?} is not in {warnings}"
        );
    }
    assert_eq!(settings.doubts.len(), 3, "{warnings}");
    for (file, environment) in [
        ("retention.done = 7", &[][..]),
        ("history.retention = \"7\"", &[][..]),
        ("", &[("HOROLOG_RETENTION_DEAD", "7")][..]),
    ] {
        let error = load(file, environment, &[]).unwrap_err();
        assert!(error.contains("7 ms; write 7d for days"), "{error}");
    }
    // A duration of `7` without a unit would be rejected, but here the environment overrides it, so
    // it causes no error or warning.
    let overridden = load(
        "retention.done = 7",
        &[("HOROLOG_RETENTION_DONE", "7d")],
        &[],
    );
    assert!(overridden.unwrap().doubts.is_empty());
}

#[test]
fn warns_about_ignored_proxy_variable() {
    let variable = ("HTTPS_PROXY", "http://u:s3cret@proxy:3128");
    let warnings = load("", &[variable], &[]).unwrap().doubts.join("");
    let names = warnings.contains("HTTPS_PROXY") && warnings.contains("callbacks.proxy");
    assert!(names && !warnings.contains("s3cret"), "{warnings}");
    let own = ("HOROLOG_CALLBACKS_PROXY", "http://proxy:3128");
    assert!(load("", &[variable, own], &[]).unwrap().doubts.is_empty());
}

#[test]
fn accepts_bom_and_crlf_but_not_utf16() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("horolog.toml");
    std::fs::write(&path, "\u{feff}[log]\r\nengine = \"sled\"\r\n").unwrap();
    let (name, text) = read_text(&path).unwrap();
    assert_eq!(load(&text, &[], &[]).unwrap().log.engine, Engine::Sled);
    std::fs::write(&path, b"\xff\xfe[\0l\0").unwrap();
    let error = read_text(&path).unwrap_err().to_string();
    assert!(
        error.starts_with(&name) && error.contains("UTF-16"),
        "{error}"
    );
}

#[test]
fn errors_do_not_reveal_secrets() {
    for (file, part) in [
        (
            "[cluster]\nsecret = s3cret",
            "horolog.toml, line 2, column 10: ",
        ),
        ("[api]\ntoken = \"s3cret", "horolog.toml, line 2, column "),
        (
            "[api]\ntoken = 53637265",
            "api.token: must be text, in quotes",
        ),
        (
            "[cluster]\nsecret = [\"s3cret\"]",
            "cluster.secret: must be text",
        ),
    ] {
        let error = load(file, &[], &[]).unwrap_err();
        assert!(error.contains(part), "{error}");
        assert!(
            !error.contains("s3cret") && !error.contains("5363"),
            "{error}"
        );
    }
}

#[test]
fn reads_secret_from_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("secret");
    std::fs::write(&path, "abc\n").unwrap();
    let mut secret = None;
    read_secret("cluster.secret", &mut secret, &Some(path.clone())).unwrap();
    assert_eq!(secret, Some(Hidden("abc".into())));
    assert!(read_secret("cluster.secret", &mut secret, &Some(path)).is_err());
}

#[test]
fn options_tell_whether_the_timing_is_set() {
    let sources = |timing: Option<&str>| Sources {
        file: timing.map(|name| ("a.toml".into(), format!("raft.timing = '{name}'"))),
        ..Sources::default()
    };
    assert_eq!(Settings::merge(sources(None)).unwrap().1.timing, None);
    for timing in TimingProfile::ALL {
        let (_, options) = Settings::merge(sources(Some(timing.name()))).unwrap();
        assert_eq!(options.timing, Some(*timing));
    }
    let error = |name| {
        Settings::from_sources(sources(Some(name)))
            .unwrap_err()
            .to_string()
    };
    assert!(error("balanced").contains("read_with_options"));
    let unknown = error("slow");
    assert!(
        unknown.starts_with("a.toml: raft.timing: ") && unknown.contains("balanced"),
        "{unknown}"
    );
}
