//! Adapts the Raspberry Pi image to Raspberry Pi's own kernel, as `hardware/kernel/vendor.toml` says.

use std::{collections::BTreeMap, io::Read};

use anyhow::{Context, Result};
use flate2::read::GzDecoder;
use serde::Deserialize;

use super::slot::BootFiles;
use crate::{
    deb::Tree,
    hardware::{self, Board, Feature},
    kind::Kind,
    modules::Modules,
};

/// `hardware/config.txt` with this kernel's overlays, as it is generated for the Yocto layer.
const CONFIG: &str =
    include_str!("../../../yocto-layer/meta-bramble/recipes-bramble/bramble-card/files/config.txt");
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The contents of `hardware/kernel/vendor.toml`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Profile {
    trees: Vec<String>,
    modules: Vec<String>,
    required: Vec<String>,
    kernel_arguments: String,
}

impl Profile {
    pub(super) fn read() -> Result<Self> {
        hardware::parse(&crate::root().join("hardware/kernel/vendor.toml"))
    }

    /// Removes the modules that the kernel lacks, and returns their names.
    pub(super) fn adapt_modules(
        &self,
        modules: &Modules<'_>,
        boards: &mut BTreeMap<String, Board>,
        features: &mut BTreeMap<String, Feature>,
    ) -> Result<Vec<String>> {
        modules.select(self.required.iter().map(String::as_str))?;
        for board in boards.values_mut() {
            board.modules.extend(self.modules.iter().cloned());
        }
        let for_features = features.values_mut().filter(|feature| feature.is_for("rpi"));
        let lists = for_features.flat_map(|feature| [&mut feature.boot, &mut feature.modules]);
        let mut absent = Vec::new();
        for list in lists.chain(boards.values_mut().map(|board| &mut board.modules)) {
            absent.extend(list.extract_if(.., |name| !modules.has(name)));
        }
        absent.sort();
        absent.dedup();
        Ok(absent)
    }

    pub(super) fn boot_files(&self, tree: &Tree, release: &str) -> Result<BootFiles> {
        let directory = format!("usr/lib/modules/{release}/dtb/");
        let mut overlays = Vec::new();
        for path in tree.paths_under(&format!("{directory}overlays/")) {
            overlays.push((path[directory.len()..].to_owned(), tree.expect(path)?.to_vec()));
        }
        anyhow::ensure!(!overlays.is_empty(), "kernel {release} has no overlays");
        // The last console is the default one, and must remain the screen.
        let usual = Kind::Rpi.command_line().trim_start_matches("console=ttyS1,115200 ");
        let command_line = format!("{} {usual}", self.kernel_arguments);
        Ok(BootFiles { config: CONFIG, command_line, trees: self.trees.clone(), overlays })
    }
}

/// Copies the kernel and its device trees to the places that they have in Debian's packages.
pub(super) fn normalize(tree: &mut Tree) -> Result<()> {
    let release = Modules::new(tree)?.release;
    let directory = format!("usr/lib/modules/{release}/");
    // Earlier packages have their device trees in a directory of their own.
    let earlier = format!("usr/lib/linux-image-{release}/");
    let mut files = Vec::new();
    for path in tree.paths_under(&earlier) {
        let content = tree.file(path).map(<[u8]>::to_vec);
        files.extend(
            content.map(|bytes| (format!("{directory}dtb/{}", &path[earlier.len()..]), bytes)),
        );
    }
    let packed = tree.file(&format!("{directory}vmlinuz"));
    let packed = packed.map_or_else(|| tree.expect(&format!("boot/vmlinuz-{release}")), Ok)?;
    let mut kernel = packed.to_vec();
    if packed.starts_with(&GZIP_MAGIC) {
        kernel.clear();
        GzDecoder::new(packed).read_to_end(&mut kernel).context("cannot decompress the kernel")?;
    }
    files.push((format!("{directory}vmlinuz"), kernel));
    for (path, content) in files {
        tree.insert(path, content);
    }
    Ok(())
}
