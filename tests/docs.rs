//! Checks the documentation and packaging against the repository: commands agree, links and names
//! resolve, and the reference tables are complete.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// Returns the Markdown files directly in `dir`.
fn pages_in(dir: &str) -> Vec<PathBuf> {
    let mut pages: Vec<PathBuf> = fs::read_dir(root().join(dir))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|ext| ext == "md"))
        .collect();
    pages.sort();
    pages
}

/// Returns the files with an extension in `dir` and in its subfolders.
fn files_below(dir: impl AsRef<Path>, extension: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root().join(dir)).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("node_modules") {
            files.extend(files_below(path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    files
}

/// Returns the pages of the repository root, the manual, the deployment files and the clients.
fn pages() -> Vec<PathBuf> {
    let clients = fs::read_dir(root().join("clients"))
        .unwrap()
        .map(|entry| entry.unwrap().path().join("README.md"))
        .filter(|path| path.exists());
    let mut pages = [pages_in("."), files_below("docs", "md"), pages_in("deploy")].concat();
    pages.extend(clients);
    assert!(pages.len() >= 30, "the pages were found");
    pages
}

/// Removes the fenced code blocks from a page.
fn prose(page: &str) -> String {
    let parts = page.split("```").step_by(2);
    parts.collect::<Vec<_>>().join("\n")
}

/// Returns the inline code spans of a page.
fn code_spans(page: &str) -> impl Iterator<Item = &str> {
    page.lines()
        .flat_map(|line| line.split('`').skip(1).step_by(2))
}

/// Converts a heading to its link anchor.
fn anchor(heading: &str) -> String {
    let heading = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = heading
        .chars()
        .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

#[test]
fn readme_and_ci_use_same_test_command() {
    let readme = read("README.md");
    let blocks = readme.split("```sh\n").skip(1);
    let commands: Vec<&str> = blocks
        .filter_map(|block| block.split("```").next())
        .flat_map(str::lines)
        .filter(|line| line.starts_with("cargo test") || line.starts_with("tests/"))
        .collect();
    assert_eq!(commands.len(), 1, "one command: {commands:?}");
    let ci = read(".ci/run");
    let body = ci.split("\nstart tests ").nth(1).expect("the tests step");
    let line = body.lines().next().unwrap().trim();
    assert_eq!(line, commands[0], ".ci/run against README.md");
}

#[test]
fn embedding_page_matches_example() {
    let example = read("examples/embedded.rs");
    let first = example.find("\nuse ").unwrap() + 1;
    let code = &example[first..];
    let page = read("docs/guides/embedding.md");
    assert!(
        page.contains(&format!("```rust\n{code}```")),
        "docs/guides/embedding.md must contain examples/embedded.rs from its first `use` on"
    );
}

/// `cargo install --git` searches every non-hidden directory and needs to find exactly one package
/// that has binaries. Its checkout has no `target` or `node_modules`, so they are skipped here.
#[test]
fn repository_has_one_package_with_binaries() {
    let mut folders = vec![root().to_owned()];
    let mut found = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).unwrap().map(Result::unwrap) {
            let path = entry.path();
            let name = entry.file_name();
            let own = ["target", "node_modules"]
                .iter()
                .all(|other| name != *other);
            let skipped = name.to_str().unwrap().starts_with('.') || !own;
            if name == "Cargo.toml" {
                found.push(path);
            } else if path.is_dir() && !skipped {
                folders.push(path);
            }
        }
    }
    found.retain(|manifest| {
        let output = Command::new(env!("CARGO"))
            .args(["metadata", "--format-version=1", "--no-deps", "--offline"])
            .current_dir(manifest.parent().unwrap())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");

        // The output describes every member of the manifest's workspace.
        let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let mut packages = metadata["packages"].as_array().unwrap().iter();
        let own = packages.find(|package| package["manifest_path"].as_str() == manifest.to_str());
        own.unwrap()["targets"]
            .to_string()
            .contains(r#""kind":["bin"]"#)
    });
    assert_eq!(found, [root().join("Cargo.toml")]);
}

/// Stray files in a checkout, such as keys, data or notes, must not be packaged.
#[test]
fn package_contains_only_build_inputs() {
    let listed = Command::new(env!("CARGO"))
        .args(["package", "--list", "--allow-dirty", "--offline"])
        .current_dir(root())
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let files = text(listed.stdout);
    let err = text(listed.stderr);
    assert!(listed.status.success(), "{err}");
    let tops: BTreeSet<&str> = files
        .lines()
        .filter_map(|file| file.split('/').next())
        .collect();
    let expected = [
        ".cargo_vcs_info.json",
        "Cargo.lock",
        "Cargo.toml",
        "Cargo.toml.orig",
        "LICENSE-APACHE",
        "LICENSE-MIT",
        "README.md",
        "build.rs",
        "examples",
        "src",
    ];
    // `.cargo_vcs_info.json` is present only if the working tree is clean.
    assert!(
        tops.iter().all(|top| expected.contains(top)) && tops.len() + 1 >= expected.len(),
        "{tops:?}"
    );
}

/// Returns the version number that follows the first `marker` in a file.
fn version_after(path: &str, marker: &str) -> String {
    let text = read(path);
    let (_, rest) = text.split_once(marker).expect(path);
    let rest = rest.trim_start_matches('"');
    let version = rest.split(['"', '<', ' ', '\n']).next();
    version.unwrap().to_owned()
}

/// The Go client has no manifest with a version: `deploy/release` gives it the server's, and its
/// README names that.
#[test]
fn server_clients_and_chart_have_one_version() {
    let server = version_after("Cargo.toml", "\nversion = ");
    for (path, marker) in [
        ("clients/go/README.md", "HOST/horolog/clients/go v"),
        ("clients/java/client/pom.xml", "<version>"),
        ("clients/java/pom.xml", "<version>"),
        ("clients/java/README.md", "<version>"),
        ("clients/java/spring-boot-starter/pom.xml", "<version>"),
        ("clients/python/pyproject.toml", "\nversion = "),
        ("clients/rust/Cargo.toml", "\nversion = "),
        ("clients/typescript/package-lock.json", "\"version\": "),
        ("clients/typescript/package.json", "\"version\": "),
        ("deploy/helm/Chart.yaml", "\nappVersion: "),
        ("deploy/helm/Chart.yaml", "\nversion: "),
        ("package.json", "\"version\": "),
    ] {
        assert_eq!(version_after(path, marker), server, "{path}: {marker:?}");
    }
    for (client, package) in [
        ("go", format!("horolog-go-{server}.tar.gz")),
        ("java", format!("horolog-java-{server}.pom")),
        ("python", format!("horolog-{server}-py3-none-any.whl")),
        ("rust", format!("horolog-client-{server}.crate")),
        ("typescript", format!("horolog-typescript-{server}.tgz")),
    ] {
        let path = format!("clients/{client}/README.md");
        assert!(read(&path).contains(&package), "{path} lacks {package}");
    }
}

#[test]
fn paths_in_the_contributor_guides_exist() {
    let page = read("ARCHITECTURE.md") + &read("CONTRIBUTING.md");
    let named: BTreeSet<&str> = code_spans(&page)
        .filter(|name| {
            ["src/", "tests/", "benches/", "docs/"]
                .iter()
                .any(|p| name.starts_with(p))
        })
        // Leave out commands, and the files that the example tells the reader to create.
        .filter(|name| !name.contains(' ') && !name.ends_with("touch.rs"))
        .collect();
    assert!(named.len() > 30, "the names were found");
    let missing: Vec<_> = named.iter().filter(|n| !root().join(n).exists()).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// Returns the first cell of every table row, including duplicates.
fn first_cells(page: &str) -> Vec<&str> {
    let rows = page.lines().filter_map(|line| line.strip_prefix("| "));
    rows.filter_map(|row| row.split(" | ").next()).collect()
}

#[test]
fn every_feature_links_to_its_documentation() {
    let page = read("docs/README.md");
    let mut features = first_cells(&page);
    features.retain(|cell| *cell != "guide");
    assert!(features.len() > 15, "the features were found");
    for feature in features {
        assert!(feature.contains(".md"), "{feature} links to no page");
    }
}

#[test]
fn index_links_to_every_page() {
    let index = read("docs/README.md");
    for path in files_below("docs", "md") {
        let page = path.strip_prefix(root().join("docs")).unwrap().display();
        let link = format!("]({page})");
        assert!(
            path.ends_with("docs/README.md") || index.contains(&link),
            "docs/README.md does not link to {page}"
        );
    }
}

#[test]
fn documented_limits_match_the_code() {
    use horolog::holidays::limits::{CELLS_MAX, COLUMNS_MAX, ENTRIES_MAX, FILE_BYTES_MAX};
    use horolog::model::limits::*;

    let size = |bytes: usize| match bytes {
        _ if bytes >= 1 << 20 => format!("{} MiB", bytes >> 20),
        _ if bytes >= 1 << 10 => format!("{} KiB", bytes >> 10),
        _ => format!("{bytes} bytes"),
    };
    let memos = |count: usize, bytes: usize| format!("{count}; {} in total", size(bytes));
    let expected = [
        ("application name", format!("{APP_BYTES_MAX} characters")),
        ("task id", format!("{ID_BYTES_MAX} characters")),
        ("task size", size(TASK_BYTES_MAX)),
        ("batch request size", size(BATCH_BODY_BYTES_MAX)),
        ("form posted to the console", size(CONSOLE_FORM_BYTES_MAX)),
        (
            "file uploaded to the console",
            size(CONSOLE_UPLOAD_BYTES_MAX),
        ),
        (
            "receiver's message shown",
            format!("{MESSAGE_CHARS_MAX} characters"),
        ),
        ("tasks examined per page", PAGE_EXAMINED_MAX.to_string()),
        (
            "`pause_after_failures`",
            PAUSE_AFTER_FAILURES_MAX.to_string(),
        ),
        ("labels per task", LABELS_MAX.to_string()),
        ("label key or value", size(LABEL_BYTES_MAX)),
        ("URL", size(URL_BYTES_MAX)),
        ("headers per webhook", HEADERS_MAX.to_string()),
        ("header value", size(HEADER_BYTES_MAX)),
        (
            "webhook or handler `timeout`",
            format!("{TIMEOUT_DEFAULT} | {TIMEOUT_MAX}"),
        ),
        (
            "`retry.attempts`",
            format!("{ATTEMPTS_NEW} | {ATTEMPTS_MAX}"),
        ),
        ("schedule `description`", size(DESCRIPTION_BYTES_MAX)),
        (
            "`catch_up_from`, in the past",
            CATCH_UP_FROM_MAX.to_string(),
        ),
        ("`params` of a manual run", size(MEMO_BYTES_MAX)),
        (
            "queued manual runs with `params`",
            memos(RUN_INPUTS_MAX, RUN_INPUTS_BYTES_MAX),
        ),
        ("error text stored", size(ERROR_BYTES_MAX)),
        ("history events per task", HISTORY_ROWS_MAX.to_string()),
        ("tasks started by a chain", TEMPLATES_MAX.to_string()),
        ("tasks in a group", GROUP_TASKS_MAX.to_string()),
        (
            "triggered attempts that all flows share",
            TRIGGERED_BUDGET.to_string(),
        ),
        (
            "attempts triggered per second, in all failing flows",
            FAILING_TRIGGERS_PER_SECOND.to_string(),
        ),
        ("those of one group", GROUP_ACTIVE_FLOWS_MAX.to_string()),
        (
            "those that a group gets regardless, if workers poll its queue",
            POLLED_FLOWS_MIN.to_string(),
        ),
        (
            "time for which a flow is deferred",
            DEFERRAL_MAX.to_string(),
        ),
        (
            "flows cached in memory, besides those with attempts or recent changes",
            FLOWS_CACHED.to_string(),
        ),
        (
            "applications with tasks, for a search by `id` without `app`",
            SEARCHED_APPS_MAX.to_string(),
        ),
        ("page size", format!("{PAGE_DEFAULT} | {PAGE_MAX}")),
        (
            "queue task `timeout`",
            format!("{WORK_TIMEOUT_DEFAULT} | {WORK_TIMEOUT_MAX}"),
        ),
        (
            "queue task `priority`",
            format!("{PRIORITY_DEFAULT} | {PRIORITY_MAX}"),
        ),
        ("tasks per poll", FETCH_MAX.to_string()),
        ("`progress`", size(PROGRESS_BYTES_MAX)),
        (
            "schedules searched per listing request",
            SCHEDULES_SEARCHED_MAX.to_string(),
        ),
        (
            "schedules read per listing request",
            SCHEDULES_READ_MAX.to_string(),
        ),
        (
            "schedules in a forecast's sample",
            FORECAST_SAMPLE.to_string(),
        ),
        (
            "schedule's HTTP `timeout`",
            format!("{SCHEDULE_TIMEOUT_DEFAULT} | {TIMEOUT_MAX}"),
        ),
        ("schedule name", size(SCHEDULE_NAME_BYTES_MAX)),
        ("schedule definition", size(SCHEDULE_BYTES_MAX)),
        ("versions kept per schedule", VERSIONS_KEPT.to_string()),
        ("`crons` per schedule", EXPRESSIONS_MAX.to_string()),
        ("cron expression", size(EXPRESSION_BYTES_MAX)),
        ("calendars", CALENDARS_MAX.to_string()),
        ("tokens", memos(TOKENS_MAX, TOKENS_BYTES_MAX)),
        (
            "applications with signing keys",
            memos(SIGNING_APPS_MAX, SIGNING_KEYS_BYTES_MAX),
        ),
        (
            "queues with settings or pauses",
            memos(QUEUE_SETTINGS_MAX, QUEUE_SETTINGS_BYTES_MAX),
        ),
        ("endpoints", memos(ENDPOINTS_MAX, ENDPOINTS_BYTES_MAX)),
        ("bridges", memos(BRIDGES_MAX, BRIDGES_BYTES_MAX)),
        (
            "idempotency keys kept per task id",
            REQUEST_IDS_KEPT.to_string(),
        ),
        (
            "`dates` or `working_days` entries per calendar",
            EXCLUDED_DATES_MAX.to_string(),
        ),
        (
            "warning before a calendar runs out",
            CALENDAR_WARNING_LEAD.to_string(),
        ),
        (
            "years ahead for an imported recurring event",
            CALENDAR_IMPORT_YEARS.to_string(),
        ),
        ("calendar size", size(CALENDAR_BYTES_MAX)),
        (
            "`names` per calendar",
            format!("{DAY_NAMES_MAX} of {}", size(DAY_NAME_BYTES_MAX)),
        ),
        (
            "holiday file",
            format!(
                "{}; {ENTRIES_MAX} entries; {COLUMNS_MAX} columns; {CELLS_MAX} cells",
                size(FILE_BYTES_MAX)
            ),
        ),
        ("calendars per schedule", CALENDARS_OBSERVED_MAX.to_string()),
        ("paused applications", PAUSED_APPS_MAX.to_string()),
        ("handlers per node", HANDLERS_MAX.to_string()),
        ("`invoke` target", size(INVOKE_BYTES_MAX)),
        ("shards per set", SHARD_SET_TOTAL_MAX.to_string()),
    ];
    // The limits of older feature levels are on the upgrade page.
    let older = format!(
        "{SCHEDULES_MAX} schedules with {} of definitions",
        size(SCHEDULES_BYTES_MAX)
    );
    let page = read("docs/guides/upgrading.md").replace(',', "");
    assert!(page.contains(&older), "{older}");

    let page = read("docs/reference/limits.md");
    for (item, value) in expected {
        let prefix = format!("| {item} |");
        let row = page.lines().find(|line| line.starts_with(&prefix));
        let row = row.expect(item).replace(',', "");
        assert!(row.ends_with(&format!("| {value} |")), "{row}: {value}");
    }
}

#[test]
fn every_invariant_is_documented() {
    let mut cited = BTreeSet::new();
    for path in [files_below("src", "rs"), files_below("tests", "rs")].concat() {
        let source = read(path);
        let words = source.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        cited.extend(words.filter_map(|word| word.strip_prefix("I-")?.parse::<u32>().ok()));
    }

    let page = read("docs/internals/testing.md");
    let cells = first_cells(&page).into_iter();
    let documented: Vec<u32> = cells
        .filter_map(|cell| cell.strip_prefix("I-")?.parse().ok())
        .collect();
    assert_eq!(documented, Vec::from_iter(1..=documented.len() as u32));

    let highest = cited.last().expect("the code cites invariants");
    assert!(documented.contains(highest), "I-{highest} has no row");
}

/// proptest finds saved failures by the path of the test's source, and silently ignores the others.
#[test]
fn saved_property_failures_are_replayed() {
    let folder = root().join("proptest-regressions");
    let saved = files_below(&folder, "txt");
    assert!(!saved.is_empty());

    for path in saved {
        let source = Path::new("src").join(path.strip_prefix(&folder).unwrap());
        let source = read(source.with_extension("rs"));
        assert!(source.contains("proptest!"), "{}", path.display());
    }
}

/// Returns whether a Rust path such as `a::b::c` exists in the repository: its first segments must
/// name a source file, and the rest must name inline modules or functions in that file.
fn resolves(name: &str) -> bool {
    let parts: Vec<&str> = name.split("::").collect();
    for taken in (1..=parts.len()).rev() {
        let module = root().join("src").join(parts[..taken].join("/"));
        let files = [module.with_extension("rs"), module.join("mod.rs")];
        if let Some(file) = files.iter().find(|file| file.exists()) {
            let text = fs::read_to_string(file).unwrap();
            return parts[taken..].iter().all(|part| {
                text.contains(&format!("fn {part}(")) || text.contains(&format!("mod {part} {{"))
            });
        }
    }
    false
}

#[test]
fn documented_test_names_exist() {
    for page in ["ARCHITECTURE.md", "docs/internals/testing.md"] {
        let text = read(page);
        let names = code_spans(&text).filter(|name| {
            name.contains("::")
                && !name.starts_with(char::is_uppercase)
                && !name.contains([' ', '=', '('])
                && !name.ends_with("::")
        });
        for name in names {
            assert!(
                resolves(name),
                "{page}: `{name}` is neither a module nor a test"
            );
        }
    }
    assert!(resolves("state::tests::work_model"));
    assert!(!resolves("state::tests::nothing_like_it") && !resolves("nowhere::at_all"));
}

#[test]
fn internal_links_resolve() {
    let mut count = 0;
    for path in pages() {
        let text = prose(&fs::read_to_string(&path).unwrap());
        for link in text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next())
        {
            if link.starts_with("http") {
                continue;
            }
            let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => path.clone(),
                file => path.parent().unwrap().join(file),
            };
            let location = format!("{}: {link}", path.display());
            assert!(target.exists(), "{location}: no such file");
            if !fragment.is_empty() {
                let page = fs::read_to_string(&target).unwrap();
                let mut headings = page.lines().filter(|line| line.starts_with('#'));
                assert!(
                    headings.any(|heading| anchor(heading) == fragment),
                    "{location}: no such heading"
                );
            }
            count += 1;
        }
    }
    assert!(count > 15, "the links were found");
}
