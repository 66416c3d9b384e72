//! Finds the programs that the builder needs, and installs missing ones when run as root.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail, ensure};

/// The path of `program`. If it is missing, installs the space-separated Debian `packages` when
/// running as root, and otherwise fails with instructions.
pub(crate) fn find(program: &str, packages: &str) -> Result<PathBuf> {
    if let Some(path) = in_path(program) {
        return Ok(path);
    }
    if crate::is_root()? {
        eprintln!("installing {packages}");
        let install = ["install", "-y", "-qq", "--no-install-recommends"];
        let install: Vec<&str> = install.into_iter().chain(packages.split(' ')).collect();
        for arguments in [vec!["update", "-qq"], install] {
            let mut apt = Command::new("apt-get");
            apt.args(arguments).env("DEBIAN_FRONTEND", "noninteractive").stdout(Stdio::null());
            if !apt.status().is_ok_and(|status| status.success()) {
                break;
            }
        }
        if let Some(path) = in_path(program) {
            return Ok(path);
        }
    }
    bail!("{program} is missing: run `apt-get install {packages}` as root")
}

/// Runs a program and returns its standard output.
pub(crate) fn run(command: &mut Command) -> Result<Vec<u8>> {
    let program =
        Path::new(command.get_program()).file_name().unwrap_or_default().display().to_string();
    let output = command.output().with_context(|| format!("failed to start {program}"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} failed: {}", error.trim());
    Ok(output.stdout)
}

fn in_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    // The `PATH` of an unprivileged user omits the sbin directories.
    let all = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    all.map(|directory| directory.join(program)).find(|path| Path::new(path).is_file())
}
