//! Checks that the settings, their types and their defaults are compatible with the release.
//!
//! The binary cannot print its settings, so they come from the library that it is built from. A
//! real node then starts with every released default spelled out.

use horolog::node::settings::Settings;
use horolog::node::settings::keys::KEYS;
use horolog::node::settings::load::Sources;
use serde_json::Value;

use crate::interface_compatibility_rules::{
    Item, RELEASES, assert_compatible, baseline, breaking_changes, is_built,
};

fn load_file(text: &str) -> Option<Settings> {
    let file = Some(("test.toml".to_owned(), text.to_owned()));
    Settings::from_sources(Sources {
        file,
        ..Sources::default()
    })
    .ok()
}

fn load_variable(path: &str, value: &str) -> Option<Settings> {
    let name = format!("HOROLOG_{}", path.to_uppercase().replace('.', "_"));
    let environment = vec![(name, value.to_owned())];
    Settings::from_sources(Sources {
        environment,
        ..Sources::default()
    })
    .ok()
}

fn describe(released: &Item) -> Item {
    let mut root = Item::default();
    let defaults = serde_json::to_value(Settings::default()).unwrap();
    for key in KEYS {
        let item = root.child(key.path);
        item.add(format!("{:?}", key.kind).to_lowercase())
            .add(key.variable());
        match key
            .path
            .split('.')
            .fold(&defaults, |value, name| &value[name])
        {
            Value::Null => item.add("unset"),
            Value::Array(items) if items.is_empty() => item.add("unset"),
            Value::Object(items) if items.is_empty() => item.add("unset"),
            Value::String(text) => item.add(format!("default={text}")),
            value => item.add(format!("default={value}")),
        };
    }
    describe_bridges(&mut root);
    add_aliases(&mut root, released);
    root
}

/// Adds to `root` those settings of the previous release that are no longer listed but still work
/// as aliases. A setting qualifies if both the configuration file and the environment accept it,
/// and setting it to its old default changes nothing.
fn add_aliases(root: &mut Item, released: &Item) {
    for (path, old) in &released.children {
        if root.children.contains_key(path) {
            continue;
        }
        let samples = ["1", "true", "1=127.0.0.1:1", ""];
        let load = |value: &str| {
            let settings = load_file(&format!("{path} = '{value}'"))?;
            (settings == load_variable(path, value)?).then_some(settings)
        };
        let accepted = match old.values("default").next() {
            Some(default) => load(default) == Some(Settings::default()),
            None => samples
                .into_iter()
                .filter_map(load)
                .any(|settings| settings != Settings::default()),
        };
        if accepted {
            *root.child(path) = old.clone();
        }
    }
}

/// Adds to `root` the settings of each kind of bridge (a connector to an external system). They are
/// found by loading a sample configuration, which fills in the defaults.
fn describe_bridges(root: &mut Item) {
    for line in include_str!("bridges.toml")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        let (path, _) = line.split_once(" = ").unwrap();
        let (section, name) = path.split_once('.').unwrap();
        let feature = name.split('-').next().unwrap();
        if !is_built(feature) {
            continue;
        }
        let settings = load_file(line).unwrap_or_else(|| panic!("no longer accepted: {line}"));
        let item = root.child(path).add(format!("feature={feature}"));
        let settings = serde_json::to_value(settings).unwrap();
        for (field, value) in settings[section][name].as_object().unwrap() {
            if value.is_object() {
                item.add(field);
            } else {
                item.add(format!("{field}={value}"));
            }
        }
    }
}

#[test]
fn settings_are_compatible() {
    assert_compatible("settings", describe);
}

#[test]
fn node_starts_with_released_defaults() {
    for release in RELEASES {
        assert_starts_with_defaults(&baseline(release, "settings"));
    }
}

fn assert_starts_with_defaults(released: &Item) {
    let mut config = String::new();
    for (path, item) in &released.children {
        if let Some(default) = item.values("default").next()
            && path != "http"
            && path != "peer"
        {
            config += &format!("{path} = '{default}'\n");
        }
    }
    assert!(config.contains("raft.timing"), "{config}");
    let dir = tempfile::tempdir().unwrap();
    let node = crate::start_node(dir.path(), &config);
    assert!(node.client().get("/v1/stats").unwrap().is_ok());
}

#[test]
fn detects_breaking_changes_only() {
    for (released, expected) in [
        ("backup.keep: default=7 number", ""),
        ("backup.keep: default=6", "backup.keep lost `default=6`"),
        ("backup.keep: unset", "backup.keep lost `unset`"),
        ("backup.keep: span", "backup.keep lost `span`"),
        ("backup.count: default=7", "backup.count was removed"),
        ("backup.path: unset", "backup.path was removed"),
    ] {
        let old = Item::parse(released);
        assert_eq!(breaking_changes(&old, &describe(&old)).join("; "), expected);
    }
}

#[test]
fn unlisted_setting_passes_if_it_still_loads_with_its_default() {
    let old = Item::parse("backup.dir: unset\nbackup.every: default=2d\nbackup.keep: default=7");
    let mut unlisted = Item::default();
    add_aliases(&mut unlisted, &old);
    assert_eq!(
        breaking_changes(&old, &unlisted),
        ["backup.every was removed"]
    );
}
