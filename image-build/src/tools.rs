//! Finds the programs that the builder needs, and installs their packages when run as root.
//!
//! `tools.toml` names the packages. All of a tool's packages are checked, because a program can be
//! present and still unusable, as a cross compiler is without its C library.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

pub(crate) const ARM64_COMPILER: &str = "aarch64-linux-gnu-gcc";

/// The part of an entry in `tools.toml` that the builder uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Tool {
    debian: Vec<String>,
    programs: Vec<String>,
}

/// The path of `program`, after [`require`].
pub(crate) fn find(program: &str) -> Result<PathBuf> {
    require(&[program])?;
    in_path(program).with_context(|| format!("{program} is not in PATH"))
}

/// Installs the missing packages of `programs` when running as root, and otherwise fails with the
/// command that installs them. Call it before a long build.
pub(crate) fn require(programs: &[&str]) -> Result<()> {
    let Some(listing) = list_packages()? else {
        for program in programs {
            let packages = missing_packages(&[program], "")?.join(" ");
            ensure!(
                in_path(program).is_some(),
                "{program} is missing: Debian has it in {packages}"
            );
        }
        return Ok(());
    };
    let missing = missing_packages(programs, &listing)?;
    if missing.is_empty() {
        return Ok(());
    }
    let names = missing.join(" ");
    let advice = format!("packages are missing: run `apt-get install {names}` as root");
    ensure!(crate::is_root()?, advice);
    eprintln!("installing {names}");
    // An unrelated source that fails to update does not prevent the installation.
    apt().arg("update").status().context("failed to start apt-get")?;
    let status = apt().args(["install", "--no-install-recommends"]).args(&missing).status();
    ensure!(status.is_ok_and(|status| status.success()), advice);
    Ok(())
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
    // The `PATH` of an unprivileged user omits the sbin directories. They are derived from it, so
    // that a test that runs without programs on its `PATH` finds none.
    let administrative = std::env::split_paths(&path)
        .filter(|directory| directory.ends_with("bin"))
        .map(|directory| directory.with_file_name("sbin"));
    let all = std::env::split_paths(&path).chain(administrative);
    all.map(|directory| directory.join(program)).find(|path| Path::new(path).is_file())
}

fn apt() -> Command {
    let mut apt = Command::new("apt-get");
    apt.args(["-y", "-qq", "-o", "DPkg::Lock::Timeout=600"]);
    apt.env("DEBIAN_FRONTEND", "noninteractive").stdout(Stdio::null());
    apt
}

/// A line for each known package: its state, its name and the names that it provides. Returns
/// `None` on a system without dpkg.
fn list_packages() -> Result<Option<String>> {
    let format = "--showformat=${db:Status-Status} ${Package},${Provides}\n";
    match Command::new("dpkg-query").args(["--show", format]).output() {
        Ok(output) => {
            let error = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "dpkg-query failed: {}", error.trim());
            Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned()))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).context("failed to start dpkg-query"),
    }
}

/// The packages of `programs` that `listing`, from [`list_packages`], does not show as installed.
fn missing_packages(programs: &[&str], listing: &str) -> Result<Vec<String>> {
    let tools: BTreeMap<String, Tool> =
        toml::from_str(include_str!("../../tools.toml")).context("invalid tools.toml")?;
    let installed: BTreeSet<&str> = listing
        .lines()
        .filter_map(|line| line.strip_prefix("installed "))
        .flat_map(|names| names.split(','))
        .filter_map(|name| name.split_whitespace().next())
        .collect();
    let mut packages = BTreeSet::new();
    for program in programs {
        let tool = tools.values().find(|tool| tool.programs.iter().any(|name| name == program));
        packages.extend(&tool.with_context(|| format!("{program} is not in tools.toml"))?.debian);
    }
    packages.retain(|package| !installed.contains(package.as_str()));
    Ok(packages.into_iter().cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::{ARM64_COMPILER, missing_packages};

    #[test]
    fn a_cross_compiler_without_its_c_library_is_incomplete() {
        let listing = "installed gcc-aarch64-linux-gnu,\n\
                       installed binutils-aarch64-linux-gnu,\n\
                       config-files libc6-dev-arm64-cross,\n";
        let missing = missing_packages(&[ARM64_COMPILER], listing).unwrap();
        assert_eq!(missing, ["libc6-dev-arm64-cross"]);
    }

    #[test]
    fn a_package_that_another_provides_is_not_missing() {
        let listing = "installed gcc,c-compiler, gcc-aarch64-linux-gnu (= 4:12.2.0-3)\n";
        let missing = missing_packages(&[ARM64_COMPILER], listing).unwrap();
        assert_eq!(missing, ["binutils-aarch64-linux-gnu", "libc6-dev-arm64-cross"]);
    }
}
