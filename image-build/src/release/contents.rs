//! The release's CycloneDX SBOM: the linked crates, and the Debian packages in the images.

use std::{collections::BTreeSet, fs, process::Command};

use anyhow::{Context, Result};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    image,
    kind::Kind,
    packages::{Lock, Locked},
    tools,
};

/// The program's name in the SBOM.
const PROGRAM: &str = "bramble";

/// A crate with its licence, as `cargo tree` names it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Crate {
    pub(super) name: String,
    pub(super) version: String,
    pub(super) licence: String,
}

/// `Cargo.lock`, which provides the checksums.
#[derive(Debug, Deserialize)]
struct CargoLock {
    package: Vec<LockedCrate>,
}

#[derive(Debug, Deserialize)]
struct LockedCrate {
    name: String,
    version: String,
    checksum: Option<String>,
}

/// Generates the SBOM.
pub(super) fn describe(version: &str, created_at: Timestamp, boards: &[Kind]) -> Result<String> {
    let lock = fs::read_to_string(crate::root().join("Cargo.lock")).context("no Cargo.lock")?;
    let crates: CargoLock = toml::from_str(&lock).context("Cargo.lock is corrupt")?;
    let packages = Lock::read()?;
    let cards = boards.iter().map(|board| Ok((*board, image::packages(*board, &packages)?)));
    let cards = cards.collect::<Result<Vec<_>>>()?;
    let list = list(version, created_at, &linked()?, &crates, &cards);
    Ok(serde_json::to_string_pretty(&list)? + "\n")
}

/// The crates that are linked, for any of the architectures.
pub(super) fn linked() -> Result<BTreeSet<Crate>> {
    linked_into(PROGRAM, &super::ARCHITECTURES.map(|arch| format!("{arch}-unknown-linux-musl")))
}

/// The crates that `package` links for any of the `targets`.
pub(super) fn linked_into(package: &str, targets: &[String]) -> Result<BTreeSet<Crate>> {
    let mut linked = BTreeSet::new();
    for target in targets {
        let mut tree = cargo("tree");
        tree.args(["--package", package, "--edges", "normal,no-proc-macro", "--target", target]);
        tree.args(["--prefix", "none", "--no-dedupe", "--format", "{p}\t{l}"]);
        let output = tools::run(&mut tree)?;
        linked.extend(String::from_utf8_lossy(&output).lines().filter_map(parse));
    }
    Ok(linked)
}

/// Prepares a cargo command that queries the locked workspace.
pub(super) fn cargo(subcommand: &str) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args([subcommand, "--locked"]).current_dir(crate::root());
    cargo
}

/// Parses `serde v1.0.1`, an optional source and the licence. Skips this repository's crates.
fn parse(line: &str) -> Option<Crate> {
    let (package, licence) = line.split_once('\t')?;
    let mut fields = package.split(' ');
    let (name, version) = (fields.next()?, fields.next()?.strip_prefix('v')?);
    // Only crates in this repository have a path.
    if fields.next().is_some_and(|path| path.starts_with("(/")) {
        return None;
    }
    // Convert the legacy `/` separator to SPDX.
    let licence = licence.replace('/', " OR ");
    Some(Crate { name: name.to_owned(), version: version.to_owned(), licence })
}

fn list(
    version: &str,
    created_at: Timestamp,
    linked: &BTreeSet<Crate>,
    crates: &CargoLock,
    cards: &[(Kind, Vec<&Locked>)],
) -> Value {
    let mut components = vec![json!({
        "type": "application", "bom-ref": PROGRAM, "name": PROGRAM, "version": version,
        "licenses": [{"expression": "Apache-2.0"}],
    })];
    let mut parts = Vec::new();
    for krate in linked {
        let reference = format!("pkg:cargo/{}@{}", krate.name, krate.version);
        let mut component = json!({
            "type": "library", "bom-ref": reference, "purl": reference,
            "name": krate.name, "version": krate.version,
        });
        if !krate.licence.is_empty() {
            component["licenses"] = json!([{"expression": krate.licence}]);
        }
        let is_same = |it: &&LockedCrate| it.name == krate.name && it.version == krate.version;
        if let Some(checksum) =
            crates.package.iter().find(is_same).and_then(|it| it.checksum.as_ref())
        {
            component["hashes"] = json!([{"alg": "SHA-256", "content": checksum}]);
        }
        components.push(component);
        parts.push(reference);
    }
    let mut dependencies = vec![json!({"ref": PROGRAM, "dependsOn": parts})];
    let mut listing = BTreeSet::new();
    for (board, packages) in cards {
        let card = format!("card-{board}");
        let mut parts = vec![PROGRAM.to_owned()];
        for package in packages {
            let reference = reference(package);
            if listing.insert(reference.clone()) {
                components.push(json!({
                    "type": "library", "bom-ref": reference, "purl": reference,
                    "name": package.name, "version": package.version,
                    "hashes": [{"alg": "SHA-256", "content": package.sha256}],
                }));
            }
            parts.push(reference);
        }
        components.push(json!({
            "type": "firmware", "bom-ref": card, "name": card, "version": version,
        }));
        dependencies.push(json!({"ref": card, "dependsOn": parts}));
    }
    json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "timestamp": created_at.to_string(),
            "component": {
                "type": "application", "bom-ref": "release", "name": "bramble-release",
                "version": version,
            },
        },
        "components": components,
        "dependencies": dependencies,
    })
}

/// A Debian package's URL (purl).
fn reference(package: &Locked) -> String {
    let escaped = |text: &str| text.replace('+', "%2B").replace(':', "%3A");
    let (name, version) = (escaped(&package.name), escaped(&package.version));
    format!("pkg:deb/debian/{name}@{version}?arch={}", package.architecture)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cargo_tree_lines_are_parsed() {
        let krate = |name: &str, version: &str, licence: &str| {
            let (name, version) = (name.to_owned(), version.to_owned());
            Some(Crate { name, version, licence: licence.to_owned() })
        };
        let mit = "MIT OR Apache-2.0";
        assert_eq!(parse("log v0.4.1\tMIT/Apache-2.0"), krate("log", "0.4.1", mit));
        assert_eq!(parse("ring v0.17.0 (*)\tISC"), krate("ring", "0.17.0", "ISC"));
        assert_eq!(parse("bramble-api v0.1.0 (/src/api)\tApache-2.0"), None);
        assert_eq!(parse(""), None);
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn linked_crates_are_listed_with_checksums() {
        let list = describe("1.2.3", Timestamp::UNIX_EPOCH, &[Kind::Rpi]).unwrap();
        let list: Value = serde_json::from_str(&list).unwrap();
        let crates = list["components"].as_array().unwrap().iter();
        let crates = crates.filter(|it| it["bom-ref"].as_str().unwrap().starts_with("pkg:cargo/"));
        let crates: Vec<_> = crates.collect();
        let openraft = crates.iter().find(|it| it["name"] == "openraft").unwrap();
        assert_eq!(openraft["licenses"][0]["expression"], "MIT OR Apache-2.0");
        assert!(crates.iter().all(|it| it["name"] != "clap_mangen"), "not a release dependency");
        for it in crates {
            assert!(it["hashes"][0]["content"].is_string(), "{it}");
        }
    }

    #[test]
    fn every_referenced_component_is_listed_once() {
        let packages = Lock::read().unwrap();
        let cards: Vec<_> = [Kind::Rpi, Kind::QemuArm64]
            .map(|board| (board, image::packages(board, &packages).unwrap()))
            .into();
        let linked = BTreeSet::from([parse("log v0.4.1\tMIT").unwrap()]);
        let (name, version) = ("log".to_owned(), "0.4.1".to_owned());
        let checksum = Some("ab".to_owned());
        let crates = CargoLock { package: vec![LockedCrate { name, version, checksum }] };
        let list = list("1.2.3", Timestamp::UNIX_EPOCH, &linked, &crates, &cards);
        let texts = |list: &Value, key: &str| -> Vec<String> {
            let objects = list.as_array().unwrap().iter();
            objects.map(|object| object[key].as_str().unwrap().to_owned()).collect()
        };
        let references = texts(&list["components"], "bom-ref");
        let known: BTreeSet<_> = references.iter().cloned().collect();
        assert_eq!(known.len(), references.len(), "once");
        for name in ["raspi-firmware", "wpasupplicant", "libssl3t64", "bluez-firmware"] {
            let prefix = format!("pkg:deb/debian/{name}@");
            assert!(references.iter().any(|it| it.starts_with(&prefix)), "{name}");
        }
        for dependency in list["dependencies"].as_array().unwrap() {
            for part in dependency["dependsOn"].as_array().unwrap() {
                assert!(known.contains(part.as_str().unwrap()), "{part}");
            }
        }
        assert_eq!(list["components"][1]["hashes"][0]["content"], "ab");
        assert_eq!(list["metadata"]["timestamp"], "1970-01-01T00:00:00Z");
    }
}
