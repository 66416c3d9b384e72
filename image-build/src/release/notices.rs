//! Third-party notices: the licence texts of everything that the released programs link.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use serde::Deserialize;

use super::contents;
use crate::{image::file_name, output, tools};

/// The systems that only the CLI is released for.
const CLI_TARGETS: [&str; 2] = ["aarch64-apple-darwin", "x86_64-pc-windows-msvc"];
/// How the names of licence files begin.
const PREFIXES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

#[derive(Debug, Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Debug, Deserialize)]
struct Package {
    name: String,
    version: String,
    authors: Vec<String>,
    manifest_path: PathBuf,
}

/// Lists the crates, followed by each distinct licence text.
pub(super) fn collect() -> Result<String> {
    let mut linked = contents::linked()?;
    linked.extend(contents::linked_into("bramble-client", &CLI_TARGETS.map(str::to_owned))?);
    let metadata = tools::run(contents::cargo("metadata").args(["--format-version", "1"]))?;
    let Metadata { packages } = serde_json::from_slice(&metadata)?;

    let mut notices = include_str!("notices/introduction.txt").to_owned();
    let musl = include_str!("notices/musl.txt").to_owned();
    let mut texts = BTreeMap::from([(musl, BTreeSet::from(["musl".to_owned()]))]);
    for krate in linked {
        let title = format!("{} {}", krate.name, krate.version);
        let package =
            packages.iter().find(|it| it.name == krate.name && it.version == krate.version);
        let package = package.with_context(|| format!("cargo metadata does not list {title}"))?;
        notices += &format!("\n{title}: {}\n", krate.licence);
        notices.extend(package.authors.iter().map(|author| format!("    {author}\n")));
        for text in licence_texts(&package.manifest_path.with_file_name(""))? {
            texts.entry(text).or_default().insert(title.clone());
        }
    }
    for entry in fs::read_dir(crate::root().join("firmware/dashboard/assets/vendor"))? {
        let path = entry?.path();
        if let Some(name) = file_name(&path).strip_suffix(".LICENSE") {
            let titles = texts.entry(fs::read_to_string(&path)?).or_default();
            titles.insert(format!("{name} (dashboard)"));
        }
    }
    let rule = "=".repeat(80);
    for (text, titles) in texts {
        notices += &format!("\n{rule}\n{}\n{rule}\n\n{text}\n", Vec::from_iter(titles).join("\n"));
    }
    Ok(notices)
}

/// Reads the licence files at any depth, because bundled C libraries have their own.
fn licence_texts(directory: &Path) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    for entry in
        fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))?
    {
        let path = entry?.path();
        let name = file_name(&path).to_uppercase();
        if path.is_dir() {
            texts.extend(licence_texts(&path)?);
        } else if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !name.ends_with(".RS") {
            texts.push(String::from_utf8_lossy(&output::read(&path)?).trim().to_owned());
        }
    }
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn licences_of_bundled_libraries_are_found() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("zstd")).unwrap();
        for name in ["license-mit", "zstd/COPYING", "notice.rs", "README.md"] {
            fs::write(directory.path().join(name), name).unwrap();
        }
        let mut texts = licence_texts(directory.path()).unwrap();
        texts.sort();
        assert_eq!(texts, ["license-mit", "zstd/COPYING"]);
    }
}
