//! Device tree overlays: compiles them and checks them against the locked trees and drivers.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;

use super::dtc::Dtc;
use crate::{deb::Tree, hardware::parse};

const PACKAGED: &str = "usr/lib/raspi-firmware/overlays/";

/// `overlays.toml`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Manifest {
    overlays: BTreeMap<String, Overlay>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Overlay {
    socs: Vec<String>,
    packaged: Option<String>,
    #[serde(default)]
    after: Vec<String>,
    #[serde(skip)]
    blob: Vec<u8>,
}

/// A table of `unbound-devices.toml`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Exemption {
    reason: String,
    compatible: Vec<String>,
}

/// A device tree of the locked kernel.
#[derive(Debug)]
pub(super) struct BoardTree<'a> {
    pub(super) name: &'a str,
    pub(super) soc: &'a str,
    pub(super) blob: &'a [u8],
}

/// The compiled overlays of the Raspberry Pi image.
#[derive(Debug)]
pub(super) struct Overlays {
    dtc: Dtc,
    overlays: BTreeMap<String, Overlay>,
    /// `compatible` strings with a recorded reason for having no driver.
    exempt: BTreeSet<String>,
}

impl Overlays {
    /// Compiles the sources in `directory` and adds the overlays in `packages`. Each must be listed
    /// in `overlays.toml`.
    pub(super) fn load(directory: &Path, packages: &Tree) -> Result<Self> {
        let dtc = Dtc::find()?;
        let Manifest { mut overlays } = parse(&directory.join("overlays.toml"))?;
        let mut listing = BTreeSet::new();
        for (name, overlay) in &mut overlays {
            let (file, blob) = if let Some(packaged) = &overlay.packaged {
                let file = format!("{packaged}.dtbo");
                let blob = packages.expect(&format!("{PACKAGED}{file}"))?.to_vec();
                (file, blob)
            } else {
                let file = format!("{name}.dtso");
                let blob = dtc.compile(&directory.join(&file))?;
                (file, blob)
            };
            overlay.blob = blob;
            listing.insert(file);
        }
        let mut files: Vec<_> = packages.paths_under(PACKAGED).map(Into::into).collect();
        for entry in fs::read_dir(directory)? {
            files.push(entry?.path());
        }
        for path in files {
            let file = super::file_name(&path);
            let is_overlay = path.extension().is_some_and(|kind| kind == "dtso" || kind == "dtbo");
            ensure!(!is_overlay || listing.contains(&file), "{file} is missing from overlays.toml");
        }
        let exemptions: BTreeMap<String, Exemption> =
            parse(&directory.join("unbound-devices.toml"))?;
        let mut exempt = BTreeSet::new();
        for (name, exemption) in exemptions {
            ensure!(!exemption.reason.is_empty(), "unbound-devices.toml: [{name}] has no reason");
            exempt.extend(exemption.compatible);
        }
        Ok(Self { dtc, overlays, exempt })
    }

    /// The overlays by their path in a slot.
    pub(super) fn files(self) -> Vec<(String, Vec<u8>)> {
        let overlays = self.overlays.into_iter();
        overlays.map(|(name, overlay)| (format!("overlays/{name}.dtbo"), overlay.blob)).collect()
    }

    /// Applies every overlay to every tree of its SoCs, on top of those that `config_txt` loads.
    /// Fails if an enabled device matches none of the `compatible` strings in `drivers` and has no
    /// recorded reason.
    pub(super) fn check(
        &self,
        trees: &[BoardTree<'_>],
        config_txt: &str,
        drivers: &BTreeSet<String>,
    ) -> Result<()> {
        for (name, overlay) in &self.overlays {
            let is_known = |soc: &String| trees.iter().any(|tree| tree.soc == soc);
            ensure!(
                !overlay.socs.is_empty() && overlay.socs.iter().all(is_known),
                "invalid socs {:?} of overlay {name}: expected SoCs of the board profiles",
                overlay.socs
            );
        }
        let mut unbound = BTreeMap::new();
        for tree in trees {
            for names in self.combinations(tree.soc, config_txt)? {
                let subject = format!("{} with overlays {names:?}", tree.name);
                let blobs: Result<Vec<_>> =
                    names.iter().map(|name| self.blob(name, tree.soc)).collect();
                let devices = blobs.and_then(|blobs| self.dtc.devices(tree.blob, &blobs));
                for device in devices.with_context(|| format!("failed to check {subject}"))? {
                    let Some(name) = device.compatible.first() else { continue };
                    let has_driver = device.compatible.iter().any(|name| drivers.contains(name));
                    if !has_driver && !self.exempt.contains(name) {
                        let line = format!("\n  {name}: {} in {subject}", device.path);
                        unbound.entry(name.clone()).or_insert(line);
                    }
                }
            }
        }
        ensure!(
            unbound.is_empty(),
            "enabled devices have no driver: add the module to the board profile, or a reason to \
             hardware/overlays/unbound-devices.toml{}",
            unbound.into_values().collect::<String>()
        );
        Ok(())
    }

    /// The lists of overlays to check for `soc`: the defaults, and the defaults with each other one.
    fn combinations<'a>(&'a self, soc: &str, config_txt: &'a str) -> Result<Vec<Vec<&'a str>>> {
        let defaults = loaded_by_default(config_txt, soc)?;
        let mut combinations = vec![defaults.clone()];
        for (name, overlay) in &self.overlays {
            if overlay.socs.iter().any(|it| it == soc) && !defaults.contains(&name.as_str()) {
                let added = overlay.after.iter().chain([name]).map(String::as_str);
                combinations.push(defaults.iter().copied().chain(added).collect());
            }
        }
        Ok(combinations)
    }

    fn blob(&self, name: &str, soc: &str) -> Result<&[u8]> {
        match self.overlays.get(name) {
            Some(overlay) if overlay.socs.iter().any(|it| it == soc) => Ok(&overlay.blob),
            _ => bail!("overlays.toml lists no overlay {name} for {soc}"),
        }
    }
}

/// The overlays that `config_txt` loads on any board with `soc`.
fn loaded_by_default<'a>(config_txt: &'a str, soc: &str) -> Result<Vec<&'a str>> {
    let mut names = Vec::new();
    let mut filter = "[all]";
    for line in config_txt.lines() {
        if line.starts_with('[') {
            filter = line;
        } else if let Some(name) = line.strip_prefix("dtoverlay=") {
            let selected = match filter {
                "[all]" => soc,
                "[pi3]" | "[pi02]" | "[board-type=0xe]" => "bcm2837",
                "[pi4]" => "bcm2711",
                "[pi5]" => "bcm2712",
                _ => bail!("config.txt loads overlay {name} under the unknown filter {filter}"),
            };
            if selected == soc && !names.contains(&name) {
                names.push(name);
            }
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TREE: &str = r#"/dts-v1/; / { #address-cells = <1>; #size-cells = <1>;
        spi { compatible = "test,spi-v2", "test,spi"; status = "disabled"; }; };"#;
    const ENABLE: &str = r#"&{/spi} { status = "okay"; };"#;
    const MANIFEST: &str = "[overlays]\nextra = { socs = ['bcm2711'] }";

    /// Checks one overlay against `TREE`, and returns the error message if there is one.
    fn check(overlay: &str, files: &[(&str, &str)], config: &str, drivers: &[&str]) -> String {
        let directory = tempfile::tempdir().unwrap();
        let overlay = format!("/dts-v1/; /plugin/; {overlay}");
        let defaults = [
            ("tree.dts", TREE),
            ("extra.dtso", &overlay),
            ("overlays.toml", MANIFEST),
            ("unbound-devices.toml", ""),
        ];
        for (name, text) in defaults.iter().chain(files) {
            fs::write(directory.path().join(name), text).unwrap();
        }
        let blob = Dtc::find().unwrap().compile(&directory.path().join("tree.dts")).unwrap();
        let trees = [BoardTree { name: "board", soc: "bcm2711", blob: &blob }];
        let drivers = drivers.iter().map(|name| (*name).to_owned()).collect();
        Overlays::load(directory.path(), &Tree::default())
            .and_then(|overlays| overlays.check(&trees, config, &drivers))
            .map_or_else(|error| format!("{error:#}"), |()| String::new())
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn an_enabled_device_needs_a_driver_or_a_reason() {
        let error = check(ENABLE, &[], "", &[]);
        assert!(error.contains(r#"test,spi-v2: /spi in board with overlays ["extra"]"#), "{error}");
        assert_eq!(check(ENABLE, &[], "", &["test,spi"]), "");
        let reason = "[spi]\nreason = 'Not built.'\ncompatible = ['test,spi-v2']";
        assert_eq!(check(ENABLE, &[("unbound-devices.toml", reason)], "", &[]), "");
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn an_overlay_must_fit_the_tree() {
        let error = check(r#"&missing { status = "okay"; };"#, &[], "", &[]);
        assert!(error.contains("fdtoverlay failed"), "{error}");
        let error = check("&{/} { ram@1000 { reg = <0 0x1000 0x10>; }; };", &[], "", &[]);
        assert!(error.contains("reg_format"), "{error}");
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn every_overlay_must_be_listed_for_a_known_soc() {
        let error = check(ENABLE, &[("other.dtso", "")], "", &["test,spi"]);
        assert_eq!(error, "other.dtso is missing from overlays.toml");
        let error = check(ENABLE, &[], "[pi4]\ndtoverlay=other\n", &["test,spi"]);
        assert!(error.ends_with("lists no overlay other for bcm2711"), "{error}");
        assert_eq!(check(ENABLE, &[], "[pi5]\ndtoverlay=other\n", &["test,spi"]), "");
        let misspelt = MANIFEST.replace("2711", "2117");
        let error = check(ENABLE, &[("overlays.toml", &misspelt)], "", &["test,spi"]);
        assert!(error.starts_with("invalid socs"), "{error}");
    }
}
