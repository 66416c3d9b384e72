//! The appliance's root file system: the firmware as `/init`, kernel modules, radio firmware,
//! Debian programs, and the repair tool and template for the data partition.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::{
    cpio::Archive,
    deb::Tree,
    hardware::{Board, Feature},
    kind::Kind,
    modules::Modules,
    output::read,
    programs::Programs,
};

/// The inputs of an initramfs.
#[derive(Debug)]
pub(crate) struct Inputs<'a> {
    pub(crate) kind: Kind,
    pub(crate) packages: &'a Tree,
    pub(crate) modules: &'a Modules<'a>,
    pub(crate) boards: Vec<&'a Board>,
    pub(crate) features: Vec<&'a Feature>,
    pub(crate) binary: &'a [u8],
    pub(crate) version: &'a str,
    /// The URL of the update index.
    pub(crate) channel: Option<&'a str>,
    /// An empty data partition, compressed.
    pub(crate) data: &'a [u8],
    /// The public keys trusted for updates, by file name.
    pub(crate) trust: &'a [(String, Vec<u8>)],
    /// Packages whose files are in it.
    pub(crate) licences: &'a [String],
}

/// The sizes of its parts, and the devices that it supports.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) modules: usize,
    pub(crate) module_bytes: usize,
    pub(crate) firmware_bytes: usize,
    pub(crate) program_bytes: usize,
    /// The `compatible` strings that its modules and the built-in drivers match.
    pub(crate) compatible: BTreeSet<String>,
}

/// Makes the archive.
pub(crate) fn build(inputs: &Inputs<'_>) -> Result<(Vec<u8>, Summary)> {
    let mut archive = Archive::default();
    for directory in ["dev", "proc", "sys", "run", "tmp", "card", "data", "root"] {
        archive.directory(directory);
    }
    archive.device("dev/console", 5, 1);
    archive.file("init", 0o755, inputs.binary);
    archive.link("sbin/modprobe", "/init");
    archive.link("bin/bramble", "/init");
    archive.file("sbin/e2fsck", 0o755, inputs.packages.expect("usr/sbin/e2fsck.static")?);
    archive.file("etc/bramble/data.ext4.gz", 0o644, inputs.data);
    archive.file("etc/bramble/version", 0o644, format!("{}\n", inputs.version));
    if let Some(url) = inputs.channel {
        archive.file("etc/bramble/channel", 0o644, format!("{url}\n"));
    }
    // Containers often bind these files. The daemon writes the cluster's time zone to them.
    archive.file("etc/localtime", 0o644, utc());
    archive.file("etc/timezone", 0o644, "Etc/UTC\n");
    for (name, key) in inputs.trust {
        archive.file(&format!("etc/bramble/trust/{name}"), 0o644, key.as_slice());
    }
    let mut summary = Summary::default();
    add_modules(&mut archive, inputs, &mut summary)?;
    add_firmware(&mut archive, inputs, &mut summary)?;
    add_programs(&mut archive, inputs, &mut summary)?;
    for package in inputs.licences {
        let text = inputs.packages.expect(&format!("usr/share/doc/{package}/copyright"))?;
        archive.file(&format!("usr/share/licenses/{package}/copyright"), 0o644, text);
    }
    let licence = crate::root().join("LICENSE");
    archive.file("usr/share/licenses/bramble/copyright", 0o644, read(&licence)?);
    Ok((archive.bytes()?, summary))
}

/// A TZif file for UTC (RFC 8536): one local time type and no transitions.
fn utc() -> Vec<u8> {
    // The block appears twice: for version 1, with 32-bit times, and for version 2.
    let mut part = b"TZif2".to_vec();
    part.extend([0; 15]);
    let counts: [u32; 6] = [0, 0, 0, 0, 1, 4];
    part.extend(counts.iter().flat_map(|count| count.to_be_bytes()));
    part.extend(b"\0\0\0\0\0\0UTC\0");
    [part.as_slice(), &part, b"\nUTC0\n"].concat()
}

fn add_modules(archive: &mut Archive, inputs: &Inputs<'_>, summary: &mut Summary) -> Result<()> {
    let boot: Vec<&str> =
        inputs.features.iter().flat_map(|feature| &feature.boot).map(String::as_str).collect();
    let for_features = inputs.features.iter().flat_map(|feature| &feature.modules);
    let for_boards = inputs.boards.iter().flat_map(|board| &board.modules);
    let others = for_features.chain(for_boards).map(String::as_str);
    let selection = inputs.modules.select(boot.iter().copied().chain(others))?;
    summary.compatible = inputs.modules.compatible(&selection)?;

    let directory = format!("lib/modules/{}", inputs.modules.release);
    for path in selection.paths() {
        let module = inputs.modules.kernel_file(path)?;
        summary.modules += 1;
        summary.module_bytes += module.len();
        archive.file(&format!("{directory}/{path}"), 0o644, module);
    }
    archive.file(&format!("{directory}/modules.dep"), 0o644, selection.dependencies());
    archive.file(&format!("{directory}/modules.alias"), 0o644, selection.aliases());
    archive.file(&format!("{directory}/modules.softdep"), 0o644, selection.softdeps());
    let builtin = inputs.modules.kernel_file("modules.builtin")?;
    archive.file(&format!("{directory}/modules.builtin"), 0o644, builtin);
    archive.file("etc/bramble/boot.modules", 0o644, boot.join("\n") + "\n");
    Ok(())
}

fn add_firmware(archive: &mut Archive, inputs: &Inputs<'_>, summary: &mut Summary) -> Result<()> {
    let for_boards = inputs.boards.iter().flat_map(|board| &board.firmware);
    let for_features = inputs.features.iter().flat_map(|feature| &feature.firmware);
    let names: BTreeSet<&String> = for_boards.chain(for_features).collect();
    for name in names {
        // Use the upstream regulatory database, which every kernel trusts. Debian's is signed with
        // a key that must be enabled when the kernel is built.
        let in_package = match name.as_str() {
            "regulatory.db" | "regulatory.db.p7s" => format!("{name}-upstream"),
            // The driver derives the file name from the device tree. A Pi 5 with the D0 chip has its
            // own tree and the same radio.
            name => name.replace("5-model-b-d0.", "5-model-b."),
        };
        let content = inputs.packages.expect(&format!("usr/lib/firmware/{in_package}"))?;
        summary.firmware_bytes += content.len();
        archive.file(&format!("lib/firmware/{name}"), 0o644, content);
    }
    Ok(())
}

fn add_programs(archive: &mut Archive, inputs: &Inputs<'_>, summary: &mut Summary) -> Result<()> {
    let paths = inputs.features.iter().flat_map(|feature| &feature.programs).map(String::as_str);
    let programs = Programs::collect(inputs.packages, inputs.kind, paths.clone())?;
    for (path, content) in programs.files() {
        summary.program_bytes += content.len();
        archive.file(path, 0o755, content);
    }
    // A node that does not use a program deletes these files to free their memory.
    for path in paths {
        let name = path.rsplit('/').next().unwrap_or(path);
        archive.file(&format!("etc/bramble/programs/{name}"), 0o644, programs.exclusive_to(path));
    }
    Ok(())
}
