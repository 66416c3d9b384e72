//! Source tree rules: allowed imports, file length, and banned names and markers. The import table
//! is the code map in ARCHITECTURE.md.

mod import_cycles;
mod manual;
mod symbols;
mod wording;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// Crates that only certain paths may use, and why.
const CONFINED: &[(&str, &[&str], &str)] = &[
    ("openraft::", &["firmware/manager/src/consensus"], "the rest speaks of commands and outcomes"),
    ("libcontainer::", &["firmware/containers/src"], "only its helper process may call it"),
    ("rustic_core::", &["firmware/snapshots"], "it can panic, and cannot be cancelled"),
    ("nlink::", &["firmware/network"], "the netlink crate must be replaceable"),
    (
        "mdns_sd::",
        &["firmware/peering/src", "firmware/http/src"],
        "peering discovers nodes, and http resolves names",
    ),
    ("rumqttc::", &["firmware/telemetry/src"], "reporting is telemetry's"),
    (
        "anyhow::",
        &["firmware/bramble", "firmware/client", "firmware/lab"],
        "libraries name their errors",
    ),
];

/// Names banned in the pure crates, which have no clock, randomness, files, threads or tasks.
const IMPURE: &[&str] = &[
    "tokio",
    "std::fs",
    "bramble_durable",
    "std::net::Tcp",
    "std::thread",
    "Instant::now",
    "SystemTime",
    "HashMap",
    "HashSet",
    "async fn",
    "tracing::",
    "getrandom",
];

/// Undescriptive file names.
const BANNED_NAMES: &[&str] = &["utils", "util", "helpers", "common", "misc", "manager", "mod"];

/// Marks of unfinished work.
const BANNED_MARKS: &[&str] = &["todo!(", "unimplemented!(", "FIXME", "dbg!(", "#[ignore", "TODO"];

const FILE_LINES_MAX: usize = 500;

#[test]
fn crates_import_only_what_the_architecture_allows() {
    let mut table = import_table();
    for entry in fs::read_dir(root().join("firmware")).expect("firmware/ exists") {
        let directory = entry.expect("an entry").path();
        let name = directory.file_name().and_then(|name| name.to_str()).expect("a name");
        let allowed = table.remove(name).unwrap_or_else(|| panic!("ARCHITECTURE.md: no {name}/"));
        let manifest = fs::read_to_string(directory.join("Cargo.toml")).expect("a manifest");
        let product = manifest.split("[dev-dependencies]").next().unwrap_or_default();
        for import in product.lines().filter_map(|line| line.strip_prefix("bramble-")) {
            let import = import.split(['.', ' ', '=']).next().unwrap_or_default();
            let is_for_tokio = import == "threads" && product.contains("\ntokio");
            let is_base = is_for_tokio || ["durable", "units", "http"].contains(&import);
            assert!(is_base || allowed.contains(import), "{name} must not import {import}");
        }
    }
    assert!(table.is_empty(), "ARCHITECTURE.md shows crates that do not exist: {table:?}");
}

/// The crates that each crate may import. A ring's name stands for all of its crates.
fn import_table() -> BTreeMap<String, BTreeSet<String>> {
    let text = fs::read_to_string(root().join("ARCHITECTURE.md")).expect("read the file");
    let mut lines = text.lines().skip_while(|line| !line.contains("may import"));
    let from = lines.next().and_then(|header| header.find("may import")).expect("a table");
    let mut rows = Vec::new();
    for line in lines.take_while(|line| line.starts_with("  ")) {
        let (name, ring) = line[..from].split_once('/').expect("a directory and its ring");
        rows.push((name.trim(), ring.trim(), line[from..].split("  ").next().unwrap_or_default()));
    }
    let allowed = |names: &str| {
        let is_named = |name, ring| names.split(' ').any(|it| [name, ring, "all"].contains(&it));
        let named = rows.iter().filter(|(name, ring, _)| is_named(*name, *ring));
        named.map(|(name, ..)| (*name).to_owned()).collect()
    };
    rows.iter().map(|(name, _, names)| ((*name).to_owned(), allowed(names))).collect()
}

#[test]
fn confined_crates_are_used_only_in_their_allowed_paths() {
    for_each_source(&root().join("firmware"), &mut |path, text| {
        for (name, allowed_paths, reason) in CONFINED {
            let is_allowed = allowed_paths.iter().any(|prefix| relative(path).starts_with(prefix));
            let is_test =
                relative(path).ends_with("/tests.rs") || relative(path).contains("/tests/");
            let is_named = !is_test && code_lines(text).any(|line| line.contains(name));
            assert!(
                is_allowed || !is_named,
                "{}: {name} belongs in {allowed_paths:?}: {reason}",
                relative(path)
            );
        }
    });
}

#[test]
fn the_pure_crates_have_no_side_effects() {
    for krate in ["catalog", "cluster", "planner", "units"] {
        for_each_source(&root().join("firmware").join(krate).join("src"), &mut |path, text| {
            if relative(path).ends_with("/tests.rs") || relative(path).contains("/tests/") {
                return;
            }
            for (index, line) in product_lines(text) {
                let code = line.split("//").next().unwrap_or_default();
                for identifier in IMPURE {
                    let location = format!("{}:{}", relative(path), index + 1);
                    assert!(!code.contains(identifier), "{location}: {identifier} in a pure crate");
                }
            }
        });
    }
}

#[test]
fn no_source_file_is_too_long() {
    for_each_source(&root(), &mut |path, text| {
        if relative(path).ends_with("/tests.rs") || relative(path).contains("/tests/") {
            return;
        }
        let lines = product_lines(text).count();
        assert!(lines <= FILE_LINES_MAX, "{}: {lines} lines", relative(path));
    });
}

#[test]
fn file_names_are_descriptive() {
    for_each_source(&root(), &mut |path, _| {
        let name = path.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
        assert!(!BANNED_NAMES.contains(&name), "{}: {name}.rs is too vague", relative(path));
        let parent = path.parent().and_then(Path::file_name).and_then(|name| name.to_str());
        let stutter = parent.is_some_and(|parent| name.starts_with(&format!("{parent}_")));
        assert!(!stutter, "{}: repeats its directory's name", relative(path));
    });
}

#[test]
fn no_file_has_marks_of_unfinished_work() {
    for_each_source(&root(), &mut |path, text| {
        if relative(path) == "tests/tidy.rs" {
            return;
        }
        for (index, line) in text.lines().enumerate() {
            for mark in BANNED_MARKS {
                assert!(!line.contains(mark), "{}:{}: {mark}", relative(path), index + 1);
            }
        }
    });
}

#[test]
fn every_crate_opens_with_what_it_owns() {
    for krate in import_table().keys() {
        let directory = root().join("firmware").join(krate).join("src");
        let path = [directory.join("lib.rs"), directory.join("main.rs")]
            .into_iter()
            .find(|path| path.exists());
        let text = fs::read_to_string(path.expect("a crate root")).expect("read the file");
        let doc_lines = text.lines().take_while(|line| line.starts_with("//!")).count();
        assert!(
            doc_lines >= 5,
            "{krate}: the crate root opens with {doc_lines} lines of what it owns"
        );
    }
}

#[test]
fn unsafe_code_is_only_where_the_kernel_demands_it() {
    for krate in import_table().keys() {
        if ["allocator", "host", "containers", "drbd", "durable", "network"]
            .contains(&krate.as_str())
        {
            continue;
        }
        let directory = root().join("firmware").join(krate).join("src");
        let path = [directory.join("lib.rs"), directory.join("main.rs")]
            .into_iter()
            .find(|path| path.exists());
        let text = fs::read_to_string(path.expect("a crate root")).expect("read the file");
        assert!(text.contains("#![forbid(unsafe_code)]"), "{krate} does not forbid unsafe code");
    }
}

/// Unused dependencies slow builds and mislead readers.
#[test]
fn every_dependency_is_named_in_the_source() {
    let workspace = manifest(&root());
    let members = fs::read_dir(root().join("firmware")).expect("firmware/ exists");
    let members = members.map(|entry| entry.expect("an entry").path());
    let members =
        members.chain(["image-build", "tests", "tests/simulation"].map(|it| root().join(it)));
    let mut used = BTreeSet::new();
    for directory in members {
        let mut names = BTreeSet::new();
        for_each_source(&directory, &mut |_, text| {
            let is_separator = |character: char| !character.is_alphanumeric() && character != '_';
            names.extend(text.split(is_separator).map(str::to_owned));
        });
        for dependency in dependencies(&manifest(&directory)) {
            let is_named = names.contains(&dependency.replace('-', "_"));
            assert!(is_named, "{} does not use {dependency}", relative(&directory));
            used.insert(dependency);
        }
    }
    for dependency in dependencies(&workspace["workspace"]) {
        assert!(used.contains(&dependency), "no crate uses {dependency}");
    }
}

/// One TLS provider: with a second in the tree, rustls panics when it is asked for a default.
#[test]
fn the_lock_file_has_one_tls_provider() {
    let lock = fs::read_to_string(root().join("Cargo.lock")).expect("Cargo.lock exists");
    for name in ["aws-lc-rs", "aws-lc-sys", "openssl-sys", "native-tls"] {
        assert!(!lock.contains(&format!("name = \"{name}\"")), "{name} is in the tree");
    }
}

/// A retry gives a randomized test a new seed, which hides the failure.
#[test]
fn no_test_is_retried() {
    let config = fs::read_to_string(root().join(".config/nextest.toml")).expect("read the file");
    let retries: Vec<_> = config.lines().filter(|line| line.starts_with("retries")).collect();
    assert_eq!(retries, ["retries = 0"]);
}

fn manifest(directory: &Path) -> toml::Value {
    let text = fs::read_to_string(directory.join("Cargo.toml")).expect("a manifest");
    toml::from_str(&text).expect("valid TOML")
}

fn dependencies(manifest: &toml::Value) -> impl Iterator<Item = String> {
    let targets = manifest.get("target").and_then(toml::Value::as_table);
    let sections =
        std::iter::once(manifest).chain(targets.into_iter().flat_map(|all| all.values()));
    let tables = sections.flat_map(|section| {
        let kinds = ["dependencies", "dev-dependencies", "build-dependencies"];
        kinds.into_iter().filter_map(|kind| section.get(kind)?.as_table())
    });
    tables.flat_map(|table| table.keys().cloned())
}

/// The lines outside `#[cfg(test)]` items, with their indexes. Relies on rustfmt's indentation.
fn product_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let (mut test_item_indent, mut is_block) = (None, false);
    text.lines().enumerate().filter(move |(_, line)| {
        let code = line.trim_start();
        let indent = line.len() - code.len();
        let Some(item_indent) = test_item_indent else {
            test_item_indent = (code == "#[cfg(test)]").then_some(indent);
            return test_item_indent.is_none();
        };
        // Inside a block, a multi-line string can have any line at the item's indentation.
        is_block |= code.ends_with('{');
        let is_end = if is_block {
            matches!(code, "}" | "};" | "},")
        } else {
            code.ends_with([';', '}', ','])
        };
        if indent == item_indent && is_end && !code.starts_with("//") {
            (test_item_indent, is_block) = (None, false);
        }
        false
    })
}

#[test]
fn code_after_a_test_item_is_still_checked() {
    let text = "#[cfg(test)]\nmod tests;\nuse a;\n#[cfg(test)]\nfn b() {\n    c();\n}\nuse d;";
    assert_eq!(product_lines(text).collect::<Vec<_>>(), [(2, "use a;"), (7, "use d;")]);
}

fn code_lines(text: &str) -> impl Iterator<Item = &str> {
    product_lines(text).map(|(_, line)| line).filter(|line| !line.trim_start().starts_with("//"))
}

fn for_each_source(directory: &Path, check: &mut dyn FnMut(&Path, &str)) {
    for_each_file(directory, "rs", check);
}

fn for_each_file(directory: &Path, kind: &str, check: &mut dyn FnMut(&Path, &str)) {
    for entry in fs::read_dir(directory).expect("list the directory") {
        let path = entry.expect("an entry").path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if path.is_dir() {
            if name != "target" && !name.starts_with('.') {
                for_each_file(&path, kind, check);
            }
        } else if path.extension().is_some_and(|extension| extension == kind) {
            check(&path, &fs::read_to_string(&path).expect("UTF-8 text"));
        }
    }
}

fn relative(path: &Path) -> String {
    path.strip_prefix(root()).unwrap_or(path).display().to_string()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ is in the workspace").to_owned()
}
