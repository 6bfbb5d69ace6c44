//! Checks the workspace's structure and the paths and links in its documentation.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Each crate and the workspace crates that it may depend on. `accordd` may depend on all.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("protocol", &[]),
    ("auth", &["protocol"]),
    ("command_store", &["protocol", "auth", "row_store"]),
    ("coordinator", &["protocol", "auth"]),
    ("journal", &["protocol"]),
    ("row_store", &["protocol", "journal"]),
    ("files", &[]),
    ("cql_value", &["protocol"]),
    ("cql_syntax", &["cql_value"]),
    ("cql_schema", &["protocol", "cql_value", "cql_syntax"]),
    ("cql_txn", &["protocol", "cql_value", "cql_syntax", "cql_schema"]),
    ("quorum_protocol", &["protocol", "auth", "cql_txn"]),
    ("hardened_server", &["protocol", "quorum_protocol"]),
    ("hardened_client", &["protocol", "auth", "cql_txn", "quorum_protocol"]),
    ("quorum", &["protocol", "auth", "cql_txn", "quorum_protocol", "hardened_server", "hardened_client"]),
    ("cluster", &["protocol", "coordinator", "cql_txn"]),
    ("backup", &["protocol", "cluster", "command_store", "cql_txn", "feed"]),
    ("feed", &["protocol", "cql_txn"]),
    ("snapshot", &["protocol", "cql_txn", "feed"]),
    ("check", &["protocol", "cql_txn"]),
    ("cql_wire", &[]),
    ("backup_commands", &["protocol", "auth", "cluster", "backup", "cql_txn", "quorum"]),
    ("access", &["cql_txn"]),
    ("cql_server", &["access", "protocol", "cql_txn", "cql_wire", "auth", "feed", "snapshot", "tls"]),
    ("tls", &[]),
    ("transport", &["protocol", "auth", "tls"]),
    ("client", &["protocol", "cql_wire", "auth", "tls", "cql_txn", "quorum_protocol", "hardened_client"]),
    ("client_args", &["client", "files"]),
    ("cql_shell", &["protocol", "client", "client_args", "cql_schema", "cql_syntax", "cql_value"]),
    ("import", &["access", "client", "client_args", "cql_txn", "files"]),
    ("operator", &["protocol", "auth", "files", "quorum", "client", "client_args", "settings", "node"]),
    (
        "backup_tool",
        &[
            "protocol",
            "auth",
            "cluster",
            "backup",
            "backup_commands",
            "files",
            "journal",
            "cql_txn",
            "quorum",
            "client",
            "client_args",
            "operator",
            "settings",
            "node",
        ],
    ),
    (
        "sim",
        &[
            "protocol",
            "command_store",
            "coordinator",
            "journal",
            "row_store",
            "cql_txn",
            "auth",
            "quorum",
            "cluster",
            "backup",
            "backup_commands",
            "feed",
            "snapshot",
            "check",
        ],
    ),
    ("sim_cli", &["sim", "workload"]),
    ("workload", &["protocol", "client", "client_args", "files"]),
    ("fuzz", &["protocol", "auth", "journal", "cql_txn", "cql_server", "transport", "quorum", "settings"]),
    (
        "settings",
        &[
            "protocol",
            "auth",
            "access",
            "command_store",
            "coordinator",
            "cluster",
            "journal",
            "row_store",
            "cql_txn",
            "cql_server",
            "tls",
            "transport",
            "files",
        ],
    ),
    (
        "node",
        &[
            "protocol",
            "auth",
            "access",
            "command_store",
            "coordinator",
            "cluster",
            "backup",
            "feed",
            "snapshot",
            "check",
            "journal",
            "row_store",
            "cql_txn",
            "cql_server",
            "quorum",
            "tls",
            "transport",
            "client_args",
            "settings",
            "files",
        ],
    ),
    (
        "cli",
        &[
            "protocol",
            "access",
            "auth",
            "cluster",
            "backup_tool",
            "operator",
            "feed",
            "check",
            "journal",
            "row_store",
            "cql_txn",
            "cql_server",
            "quorum",
            "tls",
            "client",
            "client_args",
            "cql_shell",
            "import",
            "workload",
            "settings",
            "node",
        ],
    ),
];

/// Deterministic crates: no async code and no dependence on hash order.
const PURE: [&str; 15] = [
    "check",
    "cql_value",
    "cql_syntax",
    "cql_schema",
    "quorum_protocol",
    "hardened_server",
    "hardened_client",
    "protocol",
    "auth",
    "cluster",
    "command_store",
    "coordinator",
    "cql_txn",
    "quorum",
    "sim",
];

/// The modules of `crates/node`. Each may use only those before it.
const NODE_MODULES: &[&str] = &[
    "error",
    "lock",
    "entropy",
    "failpoint",
    "logging",
    "memory",
    "clock",
    "keys",
    "identities",
    "sites",
    "links",
    "setup",
    "counters",
    "schema",
    "storage",
    "peers",
    "health",
    "quorum_service",
    "workers",
    "clients",
    "topology",
    "views",
    "mode_change",
    "rounds",
    "feeds",
    "snapshots",
    "checks",
    "backups",
    "observability",
    "inbound",
    "startup",
];

/// What every module of `crates/node` may take from its root. The other exports would hide their modules.
const NODE_ROOT_ITEMS: &[&str] = &["Boxed", "Error", "Fatal", "LANGUAGE", "stop_process"];

/// Maximum length of a source file, excluding its test module.
const LINES_MAX: usize = 600;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The folder of a workspace crate.
fn crate_dir(name: &str) -> PathBuf {
    let candidates = ["", "crates", "tests"].map(|parent| root().join(parent).join(name));
    candidates.into_iter().find(|dir| dir.join("Cargo.toml").exists()).unwrap_or_else(|| panic!("no crate {name}"))
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// All files below `dir` whose name ends in `ending`.
pub(crate) fn files(dir: &Path, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let Ok(entries) = fs::read_dir(dir) else { return found };
    for path in entries.map(|entry| entry.expect("readable").path()) {
        if path.is_dir() && !path.ends_with("target") {
            found.extend(files(&path, ending));
        } else if path.to_string_lossy().ends_with(ending) {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn sources() -> Vec<PathBuf> {
    let members = ALLOWED_DEPENDENCIES
        .iter()
        .flat_map(|(member, _)| ["src", "tests", "examples", "benches"].map(|dir| crate_dir(member).join(dir)));
    let own = ["src", "tests", "benches"].map(|dir| root().join(dir));
    members.chain(own).flat_map(|dir| files(&dir, ".rs")).collect()
}

/// The numbered lines of `text` that contain code, without comments.
fn code(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().enumerate().map(|(at, line)| (at + 1, line.split("//").next().unwrap_or("")));
    lines.filter(|(_, line)| !line.trim().is_empty())
}

fn assert_none(found: &[String], rule: &str) {
    assert!(found.is_empty(), "{rule}:\n{}", found.join("\n"));
}

#[test]
fn pure_crates_have_no_async_code() {
    let mut found = Vec::new();
    for path in PURE.iter().flat_map(|member| files(&crate_dir(member).join("src"), ".rs")) {
        // The simulator polls the async functions of `backup_commands` itself, without a runtime.
        if path.ends_with("actor.rs") || path.parent().is_some_and(|folder| folder.ends_with("world/capture")) {
            continue;
        }
        let text = read(&path);
        let waits = |line: &str| {
            let is_await = line.match_indices(".await").any(|(at, word)| {
                !line[at + word.len()..].starts_with(|next: char| next.is_alphanumeric() || next == '_')
            });
            is_await || line.contains("async ")
        };
        found.extend(code(&text).filter(|(_, line)| waits(line)).map(|(at, _)| format!("{}:{at}", path.display())));
    }
    assert_none(&found, "async code in a pure crate");
}

#[test]
fn pure_crates_use_no_randomly_ordered_collection() {
    let mut found = Vec::new();
    for path in PURE.iter().flat_map(|member| files(&crate_dir(member).join("src"), ".rs")) {
        let text = read(&path);
        let hashes = |line: &str| {
            let words: Vec<&str> = line.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
            ["HashMap", "HashSet", "RandomState"].iter().any(|word| words.contains(word))
        };
        found.extend(code(&text).filter(|(_, line)| hashes(line)).map(|(at, _)| format!("{}:{at}", path.display())));
    }
    assert_none(&found, "a pure crate uses a randomly ordered collection");
}

#[test]
fn pure_crates_forbid_clocks_and_threads() {
    for member in PURE {
        let path = crate_dir(member).join("clippy.toml");
        let text = read(&path);
        for word in ["std::time::Instant::now", "std::time::SystemTime::now", "std::thread::spawn", "HashMap"] {
            assert!(text.contains(word), "{} does not forbid {word}", path.display());
        }
    }
}

#[test]
fn crates_have_only_allowed_dependencies() {
    let members: BTreeSet<&str> = ALLOWED_DEPENDENCIES.iter().map(|(member, _)| *member).collect();
    let mut found = Vec::new();
    for (member, allowed) in ALLOWED_DEPENDENCIES {
        let text = read(&crate_dir(member).join("Cargo.toml"));
        let manifest: toml::Table = text.parse().expect("valid manifest");
        for table in ["dependencies", "build-dependencies"] {
            let dependencies = manifest.get(table).and_then(toml::Value::as_table);
            let names = dependencies.into_iter().flat_map(|table| table.keys());
            let foreign = names.filter(|name| members.contains(name.as_str()) && !allowed.contains(&name.as_str()));
            found.extend(foreign.map(|name| format!("{member} -> {name}")));
        }
    }
    assert_none(&found, "dependencies missing from ALLOWED_DEPENDENCIES");
}

/// The first name of each path that follows `prefix` in `text`, also in a group of imports.
fn names_after<'a>(text: &'a str, prefix: &str) -> Vec<&'a str> {
    let mut names = Vec::new();
    for rest in text.split(prefix).skip(1) {
        let paths = match rest.strip_prefix('{').and_then(|group| group.split_once("};")) {
            Some((group, _)) => group.split(',').collect(),
            None => vec![rest],
        };
        for path in paths {
            names.extend(path.split(|c: char| !c.is_alphanumeric() && c != '_').find(|name| !name.is_empty()));
        }
    }
    names
}

#[test]
fn the_modules_of_the_node_use_only_earlier_ones() {
    let dir = crate_dir("node").join("src");
    let mut found = Vec::new();
    for path in files(&dir, ".rs") {
        let name = path.strip_prefix(&dir).expect("it is below").to_string_lossy().into_owned();
        let modules = Vec::from_iter(name.trim_end_matches(".rs").split('/').filter(|part| *part != "mod"));
        if ["lib", "startup"].contains(&modules[0]) {
            continue;
        }
        let rank = NODE_MODULES.iter().position(|module| *module == modules[0]);
        let allowed = &NODE_MODULES[..=rank.unwrap_or_else(|| panic!("NODE_MODULES lacks the module of {name}"))];
        let text = read(&path);
        let text: String = code(&text).map(|(_, line)| line).take_while(|line| line.trim() != "mod tests {").collect();
        for prefix in ["crate::".to_owned(), "super::".repeat(modules.len())] {
            for used in names_after(&text, &prefix) {
                if !allowed.contains(&used) && !NODE_ROOT_ITEMS.contains(&used) {
                    found.push(format!("{name}: {used}"));
                }
            }
        }
    }
    assert_none(&found, "these files use a later module of NODE_MODULES; pass a handle or a callback from `startup`");
}

#[test]
fn only_the_sources_of_the_failure_detector_ask_a_link_whether_a_node_is_up() {
    let dir = crate_dir("node").join("src");
    // The service of the quorum tables also runs without the rest of a node, and is told the detector's verdicts.
    let sources = ["links.rs", "peers/presence.rs", "quorum_service/actor.rs", "quorum_service/mod.rs"];
    let feeders = ["startup/probing.rs", "startup/start.rs", "startup/timekeeping.rs"];
    let reports_on_links = ["observability/metrics.rs", "observability/tables.rs"];
    let mut found = Vec::new();
    for path in files(&dir, ".rs") {
        if sources.iter().chain(&feeders).chain(&reports_on_links).any(|allowed| path == dir.join(allowed)) {
            continue;
        }
        let questions = ["is_connected", "connected_to", "reaches_quorum_tables", ".is_responsive("];
        let asks =
            |line: &str| !line.contains("lock(&self.machine)") && questions.iter().any(|word| line.contains(word));
        found.extend(
            code(&read(&path)).filter(|(_, line)| asks(line)).map(|(at, _)| format!("{}:{at}", path.display())),
        );
    }
    assert_none(&found, "a frozen peer keeps its links open; ask `Presence` instead");
}

#[test]
fn every_integration_test_is_part_of_its_crates_test_program() {
    let mut found = Vec::new();
    let crates = ALLOWED_DEPENDENCIES.iter().map(|(member, _)| crate_dir(member)).chain([root().to_owned()]);
    for dir in crates.map(|dir| dir.join("tests")) {
        let Ok(entries) = fs::read_dir(&dir) else { continue };
        let paths = entries.map(|entry| entry.expect("readable").path());
        let modules: Vec<PathBuf> =
            paths.filter(|path| path.extension().is_some_and(|ending| ending == "rs")).collect();
        if modules.len() < 2 {
            continue;
        }
        let main = read(&dir.join("main.rs"));
        for path in modules.iter().filter(|path| !path.ends_with("main.rs")) {
            let name = path.file_stem().expect("a file").to_string_lossy();
            if !main.contains(&format!("mod {name};")) {
                found.push(path.display().to_string());
            }
        }
    }
    assert_none(&found, "tests/main.rs does not declare these modules, so they never run");
}

#[test]
fn every_workspace_member_has_a_dependency_rule() {
    let lock: toml::Table = read(&root().join("Cargo.lock")).parse().expect("valid lock file");
    let packages = lock["package"].as_array().expect("packages");
    let local = packages.iter().filter(|package| package.get("source").is_none());
    let members: BTreeSet<&str> = local.filter_map(|package| package["name"].as_str()).collect();
    assert_eq!(members, ALLOWED_DEPENDENCIES.iter().map(|(member, _)| *member).chain(["accordd"]).collect());
}

#[test]
fn the_cryptographic_crates_share_one_version_of_digest_and_sha2() {
    let lock = read(&root().join("Cargo.lock"));
    // The CRCs of the S3 client implement an older version of the traits.
    let packages = lock.split("[[package]]").filter(|package| !package.contains("\nname = \"crc-fast\"\n"));
    let wanted: BTreeSet<&str> = packages.flat_map(str::lines).filter(|line| line.starts_with(" \"digest")).collect();
    assert_eq!(wanted.len(), 1, "Cargo.lock: {wanted:?}");
    assert_eq!(lock.matches("\nname = \"sha2\"\n").count(), 1, "Cargo.lock");
}

#[test]
fn every_crate_declares_the_licence() {
    let text = read(&root().join("LICENSE"));
    assert!(text.contains("Apache License") && text.contains("END OF TERMS AND CONDITIONS"));
    for (member, _) in ALLOWED_DEPENDENCIES {
        assert!(read(&crate_dir(member).join("Cargo.toml")).contains("license.workspace = true"), "{member}");
    }
}

#[test]
fn reference_toml_is_complete() {
    let path = root().join("config/reference.toml");
    let wanted = settings::reference_text();
    assert!(read(&path) == wanted, "{} differs; run `cargo run -- config > config/reference.toml`", path.display());
}

#[test]
fn ready_made_configurations_are_valid() {
    for path in files(&root().join("config"), ".toml") {
        if !path.ends_with("reference.toml") {
            settings::Config::read(&path).unwrap_or_else(|error| panic!("{error}"));
        }
    }
}

#[test]
fn no_source_file_exceeds_the_line_limit() {
    let mut found = Vec::new();
    for path in sources() {
        let text = read(&path);
        let lines = text.lines().take_while(|line| *line != "mod tests {").count();
        if lines > LINES_MAX {
            found.push(format!("{}: {lines} lines, at most {LINES_MAX}", path.display()));
        }
    }
    assert_none(&found, "these files must be split");
}

/// Whether a file reads the formats of earlier releases, or tests that.
fn reads_old_formats(path: &Path) -> bool {
    let path = path.strip_prefix(root()).expect("a file of the workspace").to_string_lossy();
    let is_test = path.ends_with("tests.rs") || (path.contains("tests/") && !path.starts_with("tests/sim/src"));
    // `execute.rs` has the warnings of stored plans, and `version.rs` states the floor.
    let readers = ["version1", "/migration", "cql_schema/src/ddl/v", "semantics/execute.rs", "protocol/src/version.rs"];
    is_test || readers.iter().any(|module| path.contains(module))
}

/// The running system has one version. What the floor has is simply there, and needs no date.
#[test]
fn only_readers_of_old_formats_name_an_old_version() {
    let floor = protocol::ClusterVersion::FLOOR as u8;
    let releases = (1..floor).map(|minor| format!(" 0.{minor}.0"));
    let forbidden = Vec::from_iter(releases.chain((1..=floor).map(|version| format!("cluster version {version}"))));
    let mut found = Vec::new();
    for path in sources().iter().filter(|path| !reads_old_formats(path)) {
        let text = read(path);
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        // A phrase may continue in the next line of a comment.
        let words = product.split_whitespace().filter(|word| !["//", "///", "//!"].contains(word));
        let prose = Vec::from_iter(words).join(" ").to_lowercase();
        let named = forbidden.iter().filter(|phrase| prose.contains(*phrase));
        found.extend(named.map(|phrase| format!("{}: {phrase}", path.display())));
    }
    assert_none(&found, "only the readers of old formats may name a version below the floor");
}

fn documents() -> impl Iterator<Item = PathBuf> {
    let top = ["README.md", "CONTRIBUTING.md", "CHANGELOG.md", "SECURITY.md"].map(|name| root().join(name));
    let guides = ["benches/README.md", "tests/sim/README.md", "tests/torture/README.md"].map(|name| root().join(name));
    top.into_iter().chain(guides).chain(files(&root().join("docs"), ".md"))
}

#[test]
fn documents_name_paths_that_exist() {
    let tops: BTreeSet<String> = fs::read_dir(root())
        .expect("readable")
        .map(|entry| entry.expect("readable").file_name().to_string_lossy().into_owned())
        .collect();
    let mut found = Vec::new();
    for document in documents() {
        for (at, line) in read(&document).lines().enumerate() {
            // Every second piece of the split line is a code span.
            for word in line.split('`').skip(1).step_by(2) {
                let is_path = word.contains('/') && word.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
                let top = word.trim_start_matches("./").split('/').next().unwrap_or("");
                let is_made = ["target", "data", ".venv"].contains(&top);
                if is_path && tops.contains(top) && !is_made && !root().join(word).exists() {
                    found.push(format!("{}:{}: {word}", document.display(), at + 1));
                }
            }
        }
    }
    assert_none(&found, "a document names a path that does not exist");
}

#[test]
fn links_in_documents_have_targets() {
    let anchor_of = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
    };
    let mut found = Vec::new();
    for document in documents() {
        let text = read(&document);
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { document.clone() } else { document.with_file_name(file) };
            let is_heading = |line: &str| line.starts_with('#') && anchor_of(line) == anchor;
            if !target.exists() || !(anchor.is_empty() || read(&target).lines().any(is_heading)) {
                found.push(format!("{}: {link}", document.display()));
            }
        }
    }
    assert_none(&found, "broken links");
}
