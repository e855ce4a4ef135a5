//! A public interface as a tree of named items, its text format, and the compatibility rules.
//!
//! Each line is `name: attribute attribute …`, indented by depth. Descriptions are not recorded.
//! Every item and attribute of the baseline must still exist, and new ones may be added, with these
//! exceptions:
//!
//! * Input may lose `required` and constraints (`!minimum=0`), and may not gain them.
//! * Output may not gain a JSON type, such as `null`.
//!
//! The attributes `in` and `out` give the direction of an item and its descendants; the default is
//! input.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The releases whose interfaces are recorded in `baseline/`, oldest first.
pub const RELEASES: [&str; 3] = ["58f1d21", "e84fe9e", "e668cd3"];
pub const REQUIRED: &str = "required";
const JSON_TYPES: [&str; 7] = [
    "array", "boolean", "integer", "null", "number", "object", "string",
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Item {
    pub attributes: BTreeSet<String>,
    pub children: BTreeMap<String, Item>,
}

impl Item {
    /// The child with this name, created if necessary.
    pub fn child(&mut self, name: &str) -> &mut Item {
        self.children.entry(name.to_owned()).or_default()
    }

    pub fn add(&mut self, attribute: impl AsRef<str>) -> &mut Item {
        self.attributes.insert(attribute.as_ref().replace(' ', ","));
        self
    }

    pub fn has(&self, attribute: &str) -> bool {
        self.attributes.contains(attribute)
    }

    /// The values of all attributes of the form `key=value`.
    pub fn values<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.attributes
            .iter()
            .filter_map(move |a| a.strip_prefix(key)?.strip_prefix('='))
    }

    pub fn parse(text: &str) -> Item {
        let mut root = Item::default();
        let mut path = Vec::new();
        for line in text.lines() {
            let content = line.trim_start();
            let (name, attributes) = content.split_once(": ").unwrap_or((content, ""));
            path.truncate((line.len() - content.len()) / 2);
            path.push(name);
            let item = path.iter().fold(&mut root, |item, name| item.child(name));
            item.attributes
                .extend(attributes.split_whitespace().map(str::to_owned));
        }
        root
    }

    fn render(&self, depth: usize) -> String {
        let mut text = String::new();
        for (name, child) in &self.children {
            let attributes = Vec::from_iter(child.attributes.iter().cloned()).join(" ");
            let colon = if attributes.is_empty() { "" } else { ": " };
            text += &format!("{}{name}{colon}{attributes}\n", "  ".repeat(depth));
            text += &child.render(depth + 1);
        }
        text
    }
}

/// Every change from `old` to `new` that can break a user of `old`.
pub fn breaking_changes(old: &Item, new: &Item) -> Vec<String> {
    compare(old, new, (true, false))
}

fn compare(old: &Item, new: &Item, inherited: (bool, bool)) -> Vec<String> {
    let (input, output) = match (old.has("in"), old.has("out")) {
        (false, false) => inherited,
        direction => direction,
    };
    let restricts = |attribute: &str| attribute == REQUIRED || attribute.starts_with('!');
    let mut changes = Vec::new();
    for lost in old.attributes.difference(&new.attributes) {
        let is_direction = lost == "in" || lost == "out";
        if !is_direction && (!restricts(lost) || (output && lost == REQUIRED)) {
            changes.push(format!("lost `{lost}`"));
        }
    }
    for gained in new.attributes.difference(&old.attributes) {
        if (input && restricts(gained)) || (output && JSON_TYPES.contains(&gained.as_str())) {
            changes.push(format!("gained `{gained}`"));
        }
    }
    for (name, old) in &old.children {
        match new.children.get(name) {
            Some(new) => {
                let nested = compare(old, new, (input, output));
                changes.extend(nested.iter().map(|change| format!("{name} {change}")));
            }
            None => changes.push(format!("{name} was removed")),
        }
    }
    for (name, new) in &new.children {
        if input && new.has(REQUIRED) && !old.children.contains_key(name) {
            changes.push(format!("{name} is new and required"));
        }
    }
    changes
}

/// Whether the tests were built with a Cargo feature.
pub fn is_built(feature: &str) -> bool {
    let features = BTreeMap::from([
        ("kafka", cfg!(feature = "kafka")),
        ("otlp", cfg!(feature = "otlp")),
        ("redis", cfg!(feature = "redis")),
        ("sql", cfg!(feature = "sql")),
    ]);
    features[feature]
}

/// Asserts that a public interface has no breaking change since any of the [`RELEASES`].
///
/// `describe` returns the current interface. It is given the recorded one, so that it can test
/// whether names that are no longer listed still work as aliases. Items marked `feature=NAME` are
/// compared only in builds with that Cargo feature.
///
/// If `WRITE_BASELINE` is set, the baseline of the latest release is written first.
#[track_caller]
pub fn assert_compatible(name: &str, describe: impl Fn(&Item) -> Item) {
    if std::env::var_os("WRITE_BASELINE").is_some() {
        let [.., latest] = RELEASES;
        let path = baseline_path(latest, name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, describe(&Item::default()).render(0)).unwrap();
    }
    let mut changes = Vec::new();
    for release in RELEASES {
        let released = baseline(release, name);
        let broken = breaking_changes(&released, &describe(&released));
        changes.extend(broken.iter().map(|change| format!("{release}: {change}")));
    }
    assert_none(&changes);
}

/// Reads a recorded interface, without the items that need a Cargo feature that is not built.
pub fn baseline(release: &str, name: &str) -> Item {
    let path = baseline_path(release, name);
    let mut baseline = Item::parse(&std::fs::read_to_string(&path).unwrap());
    baseline
        .children
        .retain(|_, item| item.values("feature").all(is_built));
    assert!(!baseline.children.is_empty(), "{} is empty", path.display());
    baseline
}

fn baseline_path(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("tests/compat/baseline/{release}/{name}.txt"))
}

#[track_caller]
pub fn assert_none(changes: &[String]) {
    assert!(
        changes.is_empty(),
        "incompatible with the release:\n{}",
        changes.join("\n")
    );
}

#[test]
fn text_format_round_trips() {
    let text = "GET /a: 404 id=a\n  200\n    b: null string\n  query c: default=h:1\nd\n";
    assert_eq!(Item::parse(text).render(0), text);
}
