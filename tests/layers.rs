//! Enforces the layering of the crate: a module may use only modules in lower layers.
//!
//! The compiler cannot check this, so the test scans the source line by line. Every path counts, in
//! a `use` or inline, but comments do not. The same scan keeps the state machine deterministic by
//! banning clocks, randomness, I/O and hash maps from the lowest layers.
//!
//! The submodules of the largest layers are ordered and checked in the same way. Elsewhere,
//! sibling modules need no fixed order, but must not import each other in a cycle.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Each top-level module and its layer number.
const LAYERS: [(&str, u8); 24] = [
    ("bugs", 0),
    ("capacity", 0),
    ("exhaustion", 0),
    ("rng", 0),
    ("stderr", 0),
    ("supervisor", 0),
    ("model", 1),
    ("wheel", 2),
    ("calendar", 2),
    ("log", 2),
    ("state", 3),
    ("holidays", 3),
    ("feed", 4),
    ("rpc", 4),
    ("raft", 5),
    ("scheduler", 6),
    ("executor", 7),
    ("queue", 7),
    ("api", 8),
    ("bridge", 9),
    ("console", 9),
    ("node", 10),
    ("bin", 11),
    ("fuzz", 12),
];

/// For each large top-level module, its submodules in dependency order: each may use only those
/// listed before it. The module's other files may use all of them.
const SUBMODULES: [(&str, &[&str]); 4] = [
    (
        "model",
        &[
            "primitives",
            "task",
            "spec",
            "schedule",
            "notification",
            "event",
            "resource",
        ],
    ),
    (
        "state",
        &[
            "record", "store", "table", "apply", "preload", "query", "trigger", "snapshot",
        ],
    ),
    (
        "raft",
        &[
            "common",
            "consensus",
            "proposal",
            "peers",
            "disk",
            "health",
            "forward",
            "shards",
            "leader",
            "membership",
        ],
    ),
    (
        "api",
        &[
            "types",
            "serve",
            "request",
            "tasks",
            "queues",
            "feed",
            "schedules",
            "endpoints",
            "notifications",
            "shard_sets",
            "cluster",
            "legacy",
            "bridges",
        ],
    ),
];

/// The modules in which no files may form a cycle, not even a file and its own `mod.rs`.
const ACYCLIC_MODULES: [&str; 2] = ["bridge", "calendar"];

/// The imports that may close a cycle between siblings, as (module, sibling that it uses, reason).
const INHERENT_CYCLES: [(&str, &str, &str); 3] = [
    (
        "console::layout",
        "console::forms",
        "a form is rendered in the layout, whose navigation marks the page that the form belongs to",
    ),
    (
        "raft::consensus::replica",
        "raft::consensus::snapshot",
        "a replica owns its snapshot transfers, and a received snapshot is installed in the replica",
    ),
    (
        "raft::consensus::types",
        "raft::consensus::state_machine",
        "openraft's handle names the state machine, which is written in terms of openraft's types",
    ),
];

/// For each module, the modules that it uses.
type ImportGraph = BTreeMap<String, BTreeSet<String>>;

/// Pairs of (module, module that it must not use), although the layer order would allow it. The
/// timer wheel works in ticks and must know nothing of tasks. The state machine must not depend on
/// time-zone rules, which change between releases.
const FORBIDDEN_DEPENDENCIES: [(&str, &str); 2] = [("wheel", "model"), ("state", "calendar")];

const IO: &[&str] = &[
    "std::fs",
    "tokio",
    "std::net::Tcp",
    "std::thread",
    "std::env",
];

/// Banned identifiers, as (modules, identifiers, reason).
const BANNED: [(&[&str], &[&str], &str); 3] = [
    (
        &["model", "wheel", "calendar", "state"],
        &[
            "SystemTime",
            "Instant::now",
            "Timestamp::now",
            "Zoned::now",
            "now_v7",
            "rand::",
            "thread_rng",
            "getrandom",
        ],
        "the state machine must be deterministic: the leader puts times and random values into \
         the event",
    ),
    (
        &["model", "wheel", "calendar", "state"],
        &[
            "std::fs",
            "tokio",
            "std::net::Tcp",
            "std::thread",
            "std::env",
        ],
        "the lowest layers must not do I/O or use an async runtime",
    ),
    (
        &["wheel", "calendar", "state"],
        &["HashMap", "HashSet", "RandomState"],
        "hash map order differs between nodes; use a BTreeMap or BTreeSet",
    ),
];

fn layer_of(module: &str) -> Option<u8> {
    let found = LAYERS.iter().find(|(name, _)| *name == module);
    found.map(|(_, layer)| *layer)
}

/// Returns whether module `user` may depend on module `used`.
fn may_use(user: &str, used: &str) -> bool {
    match (layer_of(user), layer_of(used)) {
        (Some(above), Some(below)) => {
            user == used || (below < above && !FORBIDDEN_DEPENDENCIES.contains(&(user, used)))
        }
        // The crate root, the binary and names that are not modules have no layer.
        _ => true,
    }
}

/// Strips a trailing `//` comment. A `//` inside a string literal also cuts the line, which can
/// only hide a violation, never report a false one.
fn code(line: &str) -> &str {
    line.split("//").next().unwrap_or("")
}

fn without_inline_tests(source: &str) -> &str {
    source.split("#[cfg(test)]\nmod tests {").next().unwrap()
}

/// Returns the module names that directly follow one of `roots` in `line`. Handles a single-line
/// `use crate::{a, b}`.
fn referenced_modules(line: &str, roots: [&str; 2]) -> Vec<String> {
    let mut modules = Vec::new();
    for root in roots {
        for (at, _) in line.match_indices(root) {
            let before = line[..at].chars().next_back();
            if before.is_some_and(|c| c.is_alphanumeric() || c == '_' || c == '$') {
                continue;
            }
            let rest = &line[at + root.len()..];
            match rest.strip_prefix('{') {
                Some(list) => modules.extend(list.split(',').map(first_word)),
                None => modules.push(first_word(rest)),
            }
        }
    }
    modules
}

fn first_word(text: &str) -> String {
    let word = |c: &char| c.is_alphanumeric() || *c == '_';
    text.trim_start().chars().take_while(word).collect()
}

/// Returns every layering or determinism violation in one file. Test files may do I/O, to read
/// fixtures and documentation.
fn violations(module: &str, file: &str, source: &str, is_test: bool) -> Vec<String> {
    let mut found = Vec::new();
    for (n, line) in source.lines().enumerate() {
        let line = code(line);
        let location = format!("{file}:{}", n + 1);
        if line.trim_end().ends_with("crate::{") {
            found.push(format!(
                "{location}: write one `use crate::module::…` per line, so that this test can \
                 parse it"
            ));
        }
        for used in referenced_modules(line, ["crate::", "horolog::"]) {
            if !may_use(module, &used) {
                found.push(format!(
                    "{location}: `{module}` must not use `{used}`: only lower layers are \
                     allowed, see LAYERS in tests/layers.rs"
                ));
            }
        }
        for (modules, words, reason) in BANNED {
            // Files in `src/state/store/` may do I/O, because they are the state machine's disk
            // backend. It is behind a trait, and applying a log entry never calls it.
            let is_store = file.starts_with("src/state/store/");
            if (is_test || is_store) && words == IO {
                continue;
            }
            let hit = words.iter().find(|word| line.contains(**word));
            if let Some(word) = hit.filter(|_| modules.contains(&module)) {
                found.push(format!(
                    "{location}: `{word}` is not allowed in `{module}`: {reason}"
                ));
            }
        }
    }
    found
}

/// Returns the layering violations of `file` within its top-level module `layer`. `submodules`
/// lists that module's parts from lowest to highest, and a part may depend only on lower ones.
/// Inline test modules are exempt, because they may start a whole node.
fn submodule_violations(layer: &str, submodules: &[&str], file: &str, source: &str) -> Vec<String> {
    let rank = |submodule: &str| submodules.iter().position(|name| *name == submodule);
    let module = file.trim_end_matches(".rs").trim_end_matches("/mod");
    let submodule = module.split('/').next().unwrap();
    let Some(own) = rank(submodule) else {
        return Vec::new();
    };
    let root = format!("crate::{layer}::");
    let up = "super::".repeat(module.split('/').count());
    let code_only = without_inline_tests(source);
    let mut found = Vec::new();
    for (n, line) in code_only.lines().enumerate() {
        for used in referenced_modules(code(line), [&root, &up]) {
            if used != submodule && rank(&used).is_none_or(|used| used >= own) {
                let location = format!("src/{layer}/{file}:{}", n + 1);
                found.push(format!(
                    "{location}: `{submodule}` must not use `{used}`: only lower submodules are \
                     allowed, by name and with one path per line; see SUBMODULES in \
                     tests/layers.rs"
                ));
            }
        }
    }
    found
}

/// Expands the path or `use` tree at the start of `text` into `paths`, and returns the remaining
/// text. `a::{b, c::d}` gives `a::b` and `a::c::d`.
fn expand_paths<'a>(prefix: &str, text: &'a str, paths: &mut Vec<String>) -> &'a str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        while !rest.trim_start().starts_with('}') {
            rest = expand_paths(prefix, rest, paths);
            // Skips `*` and `as name`.
            rest = &rest[rest.find([',', '}']).expect("a closing brace")..];
            rest = rest.strip_prefix(',').unwrap_or(rest);
        }
        return &rest.trim_start()[1..];
    }
    let word = first_word(text);
    let path = format!("{prefix}{word}");
    let rest = &text[word.len()..];
    match rest.strip_prefix("::") {
        Some(rest) => expand_paths(&format!("{path}::"), rest, paths),
        None => {
            paths.push(path);
            rest
        }
    }
}

/// Returns the paths from the crate root of everything that `module` names through `crate::` or
/// `super::`, in a `use` or inline. Inline test modules are exempt.
fn imported_paths(module: &str, source: &str) -> Vec<String> {
    let lines: Vec<&str> = without_inline_tests(source).lines().map(code).collect();
    let text = lines.join("\n");
    let mut paths = Vec::new();
    for (at, _) in (text.match_indices("crate::")).chain(text.match_indices("super::")) {
        let before = &text[..at];
        let starts_path =
            !before.ends_with(|c: char| c.is_alphanumeric() || c == '_') && !before.ends_with("::");
        if starts_path && !before.ends_with("pub(in ") {
            expand_paths("", &text[at..], &mut paths);
        }
    }
    let resolve = |path: &String| {
        let mut resolved: Vec<&str> = module.split("::").collect();
        for segment in path.split("::") {
            match segment {
                "crate" => resolved.clear(),
                "super" => drop(resolved.pop()),
                name => resolved.push(name),
            }
        }
        resolved.join("::")
    };
    paths.iter().map(resolve).collect()
}

/// Returns an import cycle, as `a -> b -> a`, among sources keyed by module path.
///
/// A module depends on the submodules that it declares, so a file that imports an item from its own
/// `mod.rs` closes a cycle.
fn find_import_cycle(sources: &BTreeMap<String, String>) -> Option<String> {
    let modules = || sources.keys().map(String::as_str);
    let contains =
        |module: &str, path: &str| format!("{path}::").starts_with(&format!("{module}::"));
    let mut graph = ImportGraph::new();
    for (module, source) in sources {
        let paths = imported_paths(module, source);
        let imported = paths.iter().filter_map(|path| {
            let enclosing = modules().filter(|other| contains(other, path));
            enclosing.max_by_key(|other| other.len())
        });
        let submodules = modules().filter(|other| contains(module, other));
        let dependencies = imported.chain(submodules).filter(|other| other != module);
        graph.insert(module.clone(), dependencies.map(str::to_owned).collect());
    }
    find_cycle(graph)
}

/// Returns which siblings each module uses, among sources keyed by module path.
///
/// A folder uses whatever its files use. An item that is named through the common parent, even a
/// re-exported one, counts as the parent's.
fn sibling_imports(sources: &BTreeMap<String, String>) -> ImportGraph {
    let mut graph = ImportGraph::new();
    for (module, source) in sources {
        let own: Vec<&str> = module.split("::").collect();
        for path in imported_paths(module, source) {
            let used: Vec<&str> = path.split("::").collect();
            let Some(fork) = own.iter().zip(&used).position(|(own, used)| own != used) else {
                continue;
            };
            let sibling = used[..=fork].join("::");
            if sources.contains_key(&sibling) {
                graph.entry(sibling.clone()).or_default();
                let user = own[..=fork].join("::");
                graph.entry(user).or_default().insert(sibling);
            }
        }
    }
    graph
}

/// Returns a cycle in `graph`, as `a -> b -> a`.
fn find_cycle(mut graph: ImportGraph) -> Option<String> {
    // Removing modules without dependencies leaves only those that lead into a cycle.
    while let Some((leaf, _)) = graph.iter().find(|(_, uses)| uses.is_empty()) {
        let leaf = leaf.clone();
        graph.remove(&leaf);
        for uses in graph.values_mut() {
            uses.remove(&leaf);
        }
    }
    let mut walk = vec![graph.keys().next()?.as_str()];
    loop {
        let next = graph[*walk.last()?].first()?.as_str();
        let start = walk.iter().position(|module| *module == next);
        walk.push(next);
        if let Some(start) = start {
            return Some(walk[start..].join(" -> "));
        }
    }
}

fn collect_sources(dir: &Path, out: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_sources(&path, out);
        } else if path.extension().is_some_and(|ext| ext == "rs") {
            out.push(path);
        }
    }
}

/// Returns the paths of the modules that `source` declares under `#[cfg(test)]`.
fn test_files(path: &Path, source: &str) -> Vec<PathBuf> {
    let stem = path.file_stem().unwrap();
    let dir = if stem == "mod" || stem == "lib" {
        path.parent().unwrap().to_path_buf()
    } else {
        path.with_extension("")
    };
    let lines: Vec<&str> = source.lines().collect();
    let declared = lines
        .windows(2)
        .filter(|two| two[0].trim() == "#[cfg(test)]");
    let names = declared.filter_map(|two| two[1].trim().strip_suffix(';')?.rsplit_once("mod "));
    names.map(|(_, name)| dir.join(name)).collect()
}

/// Returns the sources in `dir` without test files, keyed by module path from the crate's `root`.
fn read_modules(root: &Path, dir: &Path) -> BTreeMap<String, String> {
    let mut files = Vec::new();
    collect_sources(dir, &mut files);
    let read = |path: &Path| fs::read_to_string(path).unwrap();
    let tests: Vec<PathBuf> = (files.iter())
        .flat_map(|path| test_files(path, &read(path)))
        .collect();
    let mut sources = BTreeMap::new();
    for path in &files {
        let stem = path.with_extension("");
        if !tests.iter().any(|test| stem.starts_with(test)) {
            let name = stem.strip_prefix(root).unwrap().to_str().unwrap();
            sources.insert(name.trim_end_matches("/mod").replace('/', "::"), read(path));
        }
    }
    sources
}

#[test]
fn modules_use_only_lower_layers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = Vec::new();
    collect_sources(&root.join("src"), &mut files);
    files.sort();
    let sources: Vec<String> = files
        .iter()
        .map(|path| fs::read_to_string(path).unwrap())
        .collect();
    let test_paths: Vec<PathBuf> = (files.iter().zip(&sources))
        .flat_map(|(path, source)| test_files(path, source))
        .collect();
    let mut found = Vec::new();
    for (path, source) in files.iter().zip(&sources) {
        let is_test = test_paths
            .iter()
            .any(|test| path.with_extension("").starts_with(test));
        let file = path.strip_prefix(root).unwrap();
        let module = file.iter().nth(1).unwrap().to_str().unwrap();
        let module = module.trim_end_matches(".rs");
        found.extend(violations(module, file.to_str().unwrap(), source, is_test));
        for (layer, submodules) in SUBMODULES {
            if !is_test && let Ok(file) = file.strip_prefix(format!("src/{layer}")) {
                let file = file.to_str().unwrap();
                found.extend(submodule_violations(layer, submodules, file, source));
            }
        }
    }
    assert!(files.len() > LAYERS.len(), "the sources were found");
    assert!(found.is_empty(), "\n{}\n", found.join("\n"));
}

#[test]
fn files_have_no_import_cycles() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for module in ACYCLIC_MODULES {
        let sources = read_modules(&root, &root.join(module));
        assert!(sources.len() > 1, "the sources of `{module}` were found");
        if let Some(cycle) = find_import_cycle(&sources) {
            panic!("import cycle: {cycle}; move the shared items into a file of their own");
        }
    }
}

#[test]
fn siblings_have_no_import_cycles() {
    let library = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let binary = library.join("bin/horolog");
    let mut sources = read_modules(&library, &library);
    // The binary is a crate of its own, so its paths start at another root.
    sources.retain(|module, _| !module.starts_with("bin::"));
    sources.extend(read_modules(&binary, &binary));
    let mut graph = sibling_imports(&sources);
    assert!(graph.contains_key("cli::bench"), "the binary was found");
    for (module, sibling, reason) in INHERENT_CYCLES {
        assert!(
            graph
                .get_mut(module)
                .is_some_and(|uses| uses.remove(sibling)),
            "`{module}` no longer uses `{sibling}` ({reason}); remove it from INHERENT_CYCLES"
        );
    }
    if let Some(cycle) = find_cycle(graph) {
        panic!("import cycle: {cycle}; move the shared items to the lower file or to a new one");
    }
}

#[test]
fn detects_sibling_cycles() {
    // `m::a` uses a file in the folder `m::sub`. Each case supplies the source of another one.
    let cycle = |source: &str| {
        let sources = [
            ("m", ""),
            ("m::a", "use super::sub::b::B;"),
            ("m::sub", ""),
            ("m::sub::b", ""),
            ("m::sub::c", source),
        ];
        let sources = sources.map(|(module, source)| (module.to_owned(), source.to_owned()));
        find_cycle(sibling_imports(&sources.into()))
    };
    for source in ["use super::b::B;", "use super::LIMIT;", "use crate::m::M;"] {
        assert_eq!(cycle(source), None, "{source}");
    }
    for source in ["use crate::m::a::A;", "let a = super::super::a::new();"] {
        let expected = "m::a -> m::sub -> m::a";
        assert_eq!(cycle(source).as_deref(), Some(expected), "{source}");
    }
}

#[test]
fn detects_import_cycles() {
    // Build a sample crate in which `m::a` uses `m::b`, which uses `m::sub::c`. Each case supplies
    // the source of `m::sub::c`, which may close a cycle.
    let cycle = |source: &str| {
        let sources = [
            ("m", "pub use a::A;"),
            ("m::a", "use super::b::B;"),
            ("m::b", "use crate::m::sub::c::C;"),
            ("m::sub", "pub use c::C;"),
            ("m::sub::c", source),
            ("m::sub::d", ""),
        ];
        let sources = sources.map(|(module, source)| (module.to_owned(), source.to_owned()));
        find_import_cycle(&sources.into())
    };
    for source in [
        "use super::d::D;",
        "use super::{\n    d::{self, D},\n};",
        "use crate::model::a::A;",
        "pub(in crate::m) struct C;",
        "pub(super) struct C; // unlike crate::m::a::A",
        "#[cfg(test)]\nmod tests {\n    use crate::m::a::A;",
    ] {
        assert_eq!(cycle(source), None, "{source}");
    }
    let through_a = "m::a -> m::b -> m::sub::c -> m::a";
    let through_parent = "m::sub::c -> m::sub -> m::sub::c";
    for (source, expected) in [
        ("use crate::m::b::B;", "m::b -> m::sub::c -> m::b"),
        ("use crate::m::a;", through_a),
        ("let a = super::super::a::A::new();", through_a),
        (
            "use crate::m::{\n    sub::{d::D as E},\n    a::*,\n};",
            through_a,
        ),
        ("use super::LIMIT;", through_parent),
        ("use super::*;", through_parent),
        ("use crate::m::A;", "m -> m::a -> m::b -> m::sub::c -> m"),
    ] {
        assert_eq!(cycle(source).as_deref(), Some(expected), "{source}");
    }
}

#[test]
fn every_module_has_a_layer() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for entry in fs::read_dir(root).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let module = name.trim_end_matches(".rs");
        let known =
            layer_of(module).is_some() || ["lib", "test_config", "test_node"].contains(&module);
        assert!(
            known,
            "src/{name} has no layer; add it to LAYERS in tests/layers.rs"
        );
    }
}

#[test]
fn submodule_lists_match_directories() {
    for (layer, submodules) in SUBMODULES {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("src")
            .join(layer);
        let entries = fs::read_dir(&root).unwrap().map(|entry| entry.unwrap());
        // The OpenAPI document describes all routes, so it is not ranked among them.
        let unranked = ["tests", "proptests", "fixtures", "openapi"];
        let folders = entries.filter(|entry| {
            entry.path().is_dir() && !unranked.iter().any(|name| entry.file_name() == *name)
        });
        let mut folders: Vec<String> = folders
            .map(|entry| entry.file_name().into_string().unwrap())
            .collect();
        let mut submodules = submodules.to_vec();
        submodules.retain(|name| !root.join(format!("{name}.rs")).exists());
        folders.sort();
        submodules.sort_unstable();
        assert_eq!(folders, submodules, "src/{layer}");
    }
}

#[test]
fn detects_submodule_violations() {
    let (layer, submodules) = SUBMODULES[2];
    let one =
        |file: &str, line: &str| submodule_violations(layer, submodules, file, line).join("\n");
    for (file, line) in [
        (
            "peers/lease.rs",
            "use crate::raft::proposal::leader_term::Term;",
        ),
        ("peers/lease.rs", "use super::report::Report;"),
        ("peers/mod.rs", "use super::common::timing::Timing;"),
        ("peers/lease.rs", "// as crate::raft::leader does"),
        ("start.rs", "use super::membership::Members;"),
        (
            "disk/stall.rs",
            "#[cfg(test)]\nmod tests {\n    use crate::raft::test_node::TestNode;",
        ),
    ] {
        assert_eq!(one(file, line), "", "{file}: {line}");
    }
    for (file, line) in [
        ("peers/lease.rs", "use crate::raft::leader::Leader;"),
        ("peers/mod.rs", "use super::disk::Disk;"),
        ("peers/lease.rs", "    let x: super::super::disk::Disk = y;"),
        ("membership/drain.rs", "use crate::raft::Cluster;"),
        (
            "common/retry.rs",
            "use crate::raft::{common::timing::Timing, peers::Nodes};",
        ),
        (
            "consensus/snapshot/mod.rs",
            "use super::super::proposal::result::Busy;",
        ),
        ("leader/mod.rs", "use super::{"),
    ] {
        let message = one(file, line);
        let location = format!("src/raft/{file}:1: ");
        assert!(
            message.starts_with(&location),
            "{file}: {line} → {message:?}"
        );
    }
}

/// Checks the checker: each kind of violation is reported with its location.
#[test]
fn detects_layer_violations() {
    let one = |module: &str, line: &str| violations(module, "src/x.rs", line, false).join("\n");
    assert_eq!(one("state", "use crate::model::Time;"), "");
    assert_eq!(
        one("state", "use crate::wheel::Wheel; // not crate::api"),
        ""
    );
    assert_eq!(one("state", "//! as crate::raft::Cluster does"), "");
    assert_eq!(one("lib", "pub use crate::cli::run;"), "");
    for (module, line) in [
        ("state", "use crate::raft::Cluster;"),
        ("state", "    let x: crate::executor::Queue = y;"),
        ("wheel", "use crate::log::Log;"),
        ("log", "use crate::wheel::Wheel;"),
        ("wheel", "use crate::model::Time;"),
        ("state", "use crate::calendar::Plan;"),
        ("model", "pub(crate) use crate::state::State;"),
        ("state", "use crate::{model::Time, api::Router};"),
        ("state", "use crate::{"),
        ("state", "let now = SystemTime::now();"),
        ("state", "use std::collections::HashMap;"),
        ("model", "tokio::spawn(x);"),
        ("wheel", "use std::fs::File;"),
    ] {
        let message = one(module, line);
        assert!(
            message.starts_with("src/x.rs:1: "),
            "{module}: {line} → {message:?}"
        );
    }
}
