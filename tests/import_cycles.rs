//! Rejects import cycles between the files of a crate, so that they can be read in dependency
//! order.
//!
//! There are two exemptions: a module may use its ancestors' items (`join/server.rs` those of
//! `join.rs`), and a file with an `impl` block may import that type.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs,
    path::Path,
};

use crate::{code_lines, for_each_source, relative, root};

/// The path from the crate root to a module (`[]` is the root itself) or an item.
type Name = Vec<String>;

/// Each file of a crate, and the names that it imports or uses by full path.
type Files = BTreeMap<Name, BTreeSet<Name>>;

#[test]
fn no_import_cycle_exists_between_files() {
    let mut cycles = BTreeSet::new();
    for entry in fs::read_dir(root().join("firmware")).expect("firmware/ exists") {
        let directory = entry.expect("an entry").path();
        let files = read_files(&directory.join("src"), true);
        let imports = |(file, names): (&Name, &BTreeSet<Name>)| {
            let others = names.iter().map(|name| file_of(&files, name, 0));
            (file.clone(), others.filter(|other| !file.starts_with(other)).collect())
        };
        let imports: Files = files.iter().map(imports).collect();
        for cycle in files.keys().filter_map(|file| shortest_cycle(&imports, file)) {
            let cycle: Vec<_> = cycle.iter().map(|file| file.join("/")).collect();
            cycles.insert(format!("{}: {}", relative(&directory), cycle.join(" -> ")));
        }
    }
    assert!(cycles.is_empty(), "these files import each other: {cycles:#?}");
}

/// Operations import the state in `context.rs`, so it must import none of them. Neither exemption applies.
#[test]
fn no_import_cycle_passes_through_the_context() {
    let files = read_files(&root().join("firmware/control/src"), false);
    assert_eq!(cycle_through(&files, "context"), None);
}

#[test]
fn a_cycle_through_a_parent_module_is_found() {
    let name = |path: &str| path.split("::").map(str::to_owned).collect::<Name>();
    let files = [("api", "exec::Programs"), ("exec", "exec::run"), ("exec::run", "api::Api")];
    let files = files.map(|(file, import)| (name(file), [name(import)].into())).into();
    assert_eq!(cycle_through(&files, "api"), Some(["api", "exec", "api"].map(name).into()));
}

/// A cycle through `start`, when each top-level module counts as one with all of its children.
fn cycle_through(files: &Files, start: &str) -> Option<Vec<Name>> {
    let mut imports = Files::new();
    for (file, names) in files {
        let Some(module) = file.get(..1) else { continue };
        let others =
            names.iter().filter_map(|name| Some(file_of(files, name, 0).get(..1)?.to_vec()));
        imports.entry(module.to_vec()).or_default().extend(others.filter(|other| other != module));
    }
    let start = vec![start.to_owned()];
    assert!(imports.contains_key(&start), "there is no module {start:?}");
    shortest_cycle(&imports, &start)
}

/// The shortest import cycle through a file, starting at its alphabetically first member.
fn shortest_cycle(imports: &Files, start: &Name) -> Option<Vec<Name>> {
    let mut seen = BTreeSet::new();
    let mut paths = VecDeque::from([vec![start.clone()]]);
    while let Some(path) = paths.pop_front() {
        for next in &imports[path.last()?] {
            if next == start {
                let first = path.iter().enumerate().min_by_key(|(_, file)| *file)?.0;
                return Some([&path[first..], &path[..=first]].concat());
            }
            if seen.insert(next) {
                paths.push_back([path.as_slice(), std::slice::from_ref(next)].concat());
            }
        }
    }
    None
}

/// The file that defines a name, following a limited number of re-exports.
fn file_of(files: &Files, name: &[String], depth: usize) -> Name {
    let length = (0..=name.len()).rev().find(|length| files.contains_key(&name[..*length]));
    let (file, rest) = name.split_at(length.unwrap_or(0));
    let is_reexport = |other: &&Name| other.last() == rest.first() && *other != name;
    match files[file].iter().find(is_reexport) {
        Some(other) if !rest.is_empty() && depth < 8 => file_of(files, other, depth + 1),
        _ => file.to_vec(),
    }
}

fn read_files(directory: &Path, allows_split_impls: bool) -> Files {
    let mut texts = BTreeMap::new();
    for_each_source(directory, &mut |path, text| {
        let path =
            path.strip_prefix(directory).expect("a path in the directory").with_extension("");
        let file: Name = path.iter().map(|part| part.to_string_lossy().into_owned()).collect();
        let file = if file == ["lib"] || file == ["main"] { Name::new() } else { file };
        if !file.iter().any(|part| part == "tests") {
            texts.insert(file, code_lines(text).collect::<Vec<_>>().join("\n"));
        }
    });
    let names = |(file, text): (&Name, &String)| {
        let mut names = BTreeSet::new();
        for (end, _) in text.match_indices("::") {
            let is_identifier = |character: char| character.is_alphanumeric() || character == '_';
            let before = text[..end].trim_end_matches(is_identifier);
            let first = &text[before.len()..end];
            let is_child = texts.contains_key(&[file.as_slice(), &[first.to_owned()]].concat());
            if !before.ends_with(':') && (is_child || ["crate", "self", "super"].contains(&first)) {
                read_names(&text[before.len()..], file, &mut names);
            }
        }
        let extends = |name: &String| text.contains(&format!("impl {name} {{"));
        names.retain(|name| !(allows_split_impls && name.last().is_some_and(extends)));
        (file.clone(), names)
    };
    texts.iter().map(names).collect()
}

/// Expands `a::{b, c::d}` to `a::b` and `a::c::d`, and returns the remaining text.
fn read_names<'text>(text: &'text str, from: &[String], names: &mut BTreeSet<Name>) -> &'text str {
    if let Some(mut rest) = text.strip_prefix('{') {
        while !rest.is_empty() && !rest.starts_with('}') {
            let after = read_names(rest.trim_start(), from, names);
            // Skip `as` renames, which do not affect the origin.
            rest = after.trim_start_matches(|character| character != ',' && character != '}');
            rest = rest.trim_start_matches(',').trim_start();
        }
        return rest.get(1..).unwrap_or_default();
    }
    let end = text.find(|character: char| !character.is_alphanumeric() && character != '_');
    let (identifier, rest) = text.split_at(end.unwrap_or(text.len()));
    let name = match identifier {
        "crate" => Name::new(),
        "self" => from.to_vec(),
        "super" => from[..from.len().saturating_sub(1)].to_vec(),
        _ => [from, &[identifier.to_owned()]].concat(),
    };
    if let Some(rest) = rest.strip_prefix("::") {
        return read_names(rest, &name, names);
    }
    names.insert(name);
    rest
}
