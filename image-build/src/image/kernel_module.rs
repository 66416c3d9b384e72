//! Compiles `hardware/kernel`, the module for requests to the Raspberry Pi firmware, against the
//! headers of the locked kernel.
//!
//! The compiler is called directly. Kbuild needs helper programs that Debian builds for one
//! release and architecture, which the build host may not match.

use std::{collections::BTreeSet, fs, io::Read, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use liblzma::{
    read::XzEncoder,
    stream::{Check, Stream},
};

use crate::{
    deb::Tree,
    modules::Modules,
    packages::{self, Lock},
    tools::{self, run},
};

const NAME: &str = "bramble_firmware";
const SOURCES: [&str; 2] = ["bramble_firmware.c", "metadata.c"];

/// The options of Kbuild that affect the ABI or the meaning of the kernel's headers.
const OPTIONS: &str = r#"-nostdinc -D__KERNEL__ -DMODULE -DKASAN_SHADOW_SCALE_SHIFT=
    -DARM64_ASM_ARCH="armv8.5-a" -std=gnu11 -fms-extensions -O2 -Wall -Wno-pointer-sign
    -fshort-wchar -funsigned-char -fno-common -fno-PIE -fno-strict-aliasing -fno-strict-overflow
    -fno-delete-null-pointer-checks -fno-stack-protector -fno-asynchronous-unwind-tables
    -fno-unwind-tables -fno-ident -mgeneral-regs-only -ffixed-x18 -mbranch-protection=pac-ret
    -r -nostdlib"#;

/// Adds the module to the kernel's modules in `tree`.
pub(super) fn add_to(tree: &mut Tree, lock: &Lock) -> Result<()> {
    let release = Modules::new(tree)?.release;
    let version = release.strip_suffix("-arm64").context("the locked kernel is not for arm64")?;
    let [arch, common] = ["arm64", "common"].map(|part| format!("linux-headers-{version}-{part}"));
    let headers = packages::unpack(&[lock.find(&arch, "arm64")?, lock.find(&common, "arm64")?])?;
    let scratch = tempfile::tempdir().context("failed to create a temporary directory")?;
    extract(&headers, &arch, &scratch.path().join("arch"))?;
    extract(&headers, &common, &scratch.path().join("common"))?;
    let object = compile(scratch.path())?;
    check_symbols(&scratch.path().join(NAME), &scratch.path().join("arch/Module.symvers"))?;
    // The kernel's decompressor supports only CRC-32.
    let stream = Stream::new_easy_encoder(1, Check::Crc32)?;
    let mut compressed = Vec::new();
    XzEncoder::new_stream(object.as_slice(), stream).read_to_end(&mut compressed)?;
    tree.insert(format!("usr/lib/modules/{release}/extra/{NAME}.ko.xz"), compressed);
    Ok(())
}

/// Writes the arm64 files of the header package `package` to `directory`.
fn extract(headers: &Tree, package: &str, directory: &Path) -> Result<()> {
    let prefix = format!("usr/src/{package}/");
    for path in headers.paths_under(&prefix) {
        let relative = &path[prefix.len()..];
        let is_needed = ["include/", "arch/arm64/", "Module.symvers"]
            .iter()
            .any(|start| relative.starts_with(start));
        let Some(content) = headers.file(path).filter(|_| is_needed) else { continue };
        let target = directory.join(relative);
        fs::create_dir_all(target.parent().unwrap_or(directory))?;
        fs::write(&target, content)
            .with_context(|| format!("failed to write {}", target.display()))?;
    }
    Ok(())
}

/// Compiles and links the module in `directory`. All paths are relative, so that the result does
/// not depend on the location of the checkout.
fn compile(directory: &Path) -> Result<Vec<u8>> {
    for source in SOURCES {
        let path = crate::root().join("hardware/kernel").join(source);
        fs::copy(&path, directory.join(source))
            .with_context(|| format!("failed to copy {}", path.display()))?;
    }
    let mut gcc = Command::new(tools::find(tools::ARM64_COMPILER)?);
    gcc.current_dir(directory).args(OPTIONS.split_whitespace());
    for include in [
        "common/arch/arm64/include",
        "arch/arch/arm64/include/generated",
        "common/include",
        "arch/include",
        "common/arch/arm64/include/uapi",
        "arch/arch/arm64/include/generated/uapi",
        "common/include/uapi",
        "arch/include/generated/uapi",
    ] {
        gcc.args(["-I", include]);
    }
    for header in ["compiler-version", "kconfig", "compiler_types"] {
        gcc.args(["-include", &format!("common/include/linux/{header}.h")]);
    }
    gcc.args(["MODNAME", "BASENAME"].map(|name| format!("-DKBUILD_{name}=\"{NAME}\"")));
    gcc.arg("-Wl,-T,arch/arch/arm64/module.lds").args(SOURCES).args(["-o", NAME]);
    run(&mut gcc).context("failed to compile hardware/kernel for the locked kernel")?;
    Ok(fs::read(directory.join(NAME))?)
}

/// Fails if the module uses a symbol that the kernel image does not export to it.
fn check_symbols(module: &Path, symvers: &Path) -> Result<()> {
    let symvers = fs::read_to_string(symvers).context("failed to read Module.symvers")?;
    let exported: BTreeSet<&str> = symvers
        .lines()
        .filter_map(|line| match line.split('\t').collect::<Vec<_>>()[..] {
            [_, symbol, "vmlinux", _, ""] => Some(symbol),
            _ => None,
        })
        .collect();
    let mut nm = Command::new(tools::find("aarch64-linux-gnu-nm")?);
    let undefined = run(nm.args(["--undefined-only", "--just-symbols"]).arg(module))?;
    let undefined = String::from_utf8_lossy(&undefined);
    let missing: Vec<&str> = undefined.lines().filter(|it| !exported.contains(it)).collect();
    ensure!(missing.is_empty(), "the locked kernel does not export {}", missing.join(", "));
    Ok(())
}
