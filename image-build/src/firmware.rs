//! Builds the firmware binary. It is static, so that it can be an appliance's whole user space and
//! the only file of the built-in `whoami` image.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail};
use jiff::Timestamp;

use crate::tools;

/// The standard variable for the build time (reproducible-builds.org). The firmware's clock never
/// starts before it.
const BUILD_TIME_VARIABLE: &str = "SOURCE_DATE_EPOCH";
/// The fallback build time. Dependencies read `SOURCE_DATE_EPOCH`, so setting that would rebuild
/// them after every commit.
const COMMIT_TIME_VARIABLE: &str = "BRAMBLE_COMMIT_TIME";

/// The variable that sets the output directory of the `manual` feature.
const MANUAL_VARIABLE: &str = "BRAMBLE_MANUAL";

/// The full program, with the CLI.
pub(crate) const FULL_PROGRAM: &str = "bramble";
/// The appliance's program, without the CLI.
pub(crate) const APPLIANCE_PROGRAM: &str = "bramble-init";
/// The subdirectory of the build directory for release binaries without symbols.
const STRIPPED: &str = "stripped";

/// Links glibc targets statically.
const STATIC_LINK_FLAGS: &str =
    "target.'cfg(target_env = \"gnu\")'.rustflags=['-Ctarget-feature=+crt-static']";

/// Merges identical functions. Only lld has the option, and only musl targets link with it.
///
/// It is unsound on arm64. The compiler can outline one of the two instructions that load an address
/// from the GOT, and after a merge they load an unrelated entry:
/// <https://github.com/llvm/llvm-project/issues/129122>.
const MERGE_FUNCTIONS: &str = "target.x86_64-unknown-linux-musl.rustflags=['-Clink-arg=--icf=all']";

/// Whether a Cargo profile gives programs for real boards, which are stripped and fully compressed.
pub(crate) fn is_release(profile: &str) -> bool {
    matches!(profile, "release" | "published")
}

/// Builds a program for `arch` (`x86_64`, `aarch64`) and returns the binary's path.
pub(crate) fn build(program: &str, arch: &str, profile: &str) -> Result<PathBuf> {
    let target = target(arch)?;
    cargo_build(program, &[&target], profile)?;
    binary(program, &target, profile)
}

/// Builds a program for several architectures and returns the binaries' paths in their order.
pub(crate) fn build_all(program: &str, archs: &[String], profile: &str) -> Result<Vec<PathBuf>> {
    let targets = archs.iter().map(|arch| target(arch)).collect::<Result<Vec<_>>>()?;
    cargo_build(program, &targets.iter().map(String::as_str).collect::<Vec<_>>(), profile)?;
    targets.iter().map(|target| binary(program, target, profile)).collect()
}

/// The target triple: musl if it is installed or rustup can add it. Otherwise, for the host's
/// architecture, static glibc, which every Debian with a C compiler has.
fn target(arch: &str) -> Result<String> {
    let musl = format!("{arch}-unknown-linux-musl");
    if has_target(&musl) || add_target(&musl) {
        return Ok(musl);
    }
    if arch != std::env::consts::ARCH {
        bail!("the Rust target {musl} is not installed: run `rustup target add {musl}`");
    }
    Ok(format!("{arch}-unknown-linux-gnu"))
}

/// The external programs that a build for an architecture or target triple runs.
pub(crate) fn programs(target: &str, profile: &str) -> Vec<&'static str> {
    let mut programs = Vec::new();
    if target.starts_with("aarch64") {
        // `ring` and zstd have parts in C and assembly.
        programs.push(tools::ARM64_COMPILER);
    }
    if is_release(profile) {
        programs.push(strip_program(target));
    }
    programs
}

fn strip_program(target: &str) -> &'static str {
    if target.starts_with("aarch64") { "aarch64-linux-gnu-strip" } else { "x86_64-linux-gnu-strip" }
}

fn cargo_build(program: &str, targets: &[&str], profile: &str) -> Result<()> {
    let programs = targets.iter().flat_map(|target| programs(target, profile));
    tools::require(&programs.collect::<Vec<_>>())?;
    let mut cargo = cargo("build", program, targets, profile);
    let status = cargo.status().context("cannot start cargo")?;
    if !status.success() {
        bail!(
            "failed to build the firmware for {}: cargo failed with {status}",
            targets.join(", ")
        );
    }
    Ok(())
}

/// Prepares a cargo command for a program. Both programs are built with the default features, so
/// that they share every library; `bramble-init` does not link the CLI.
fn cargo(subcommand: &str, program: &str, targets: &[&str], profile: &str) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args([subcommand, "--package", "bramble", "--bin", program, "--profile", profile]);
    cargo.args(["--config", STATIC_LINK_FLAGS]);
    if is_release(profile) {
        cargo.args(["--config", MERGE_FUNCTIONS]);
        cargo.args(short_paths().iter().flat_map(|flag| ["--config", flag]));
    }
    cargo.args(targets.iter().flat_map(|target| ["--target", target]));
    cargo.current_dir(crate::root()).stdout(Stdio::null());
    if std::env::var_os(BUILD_TIME_VARIABLE).is_none()
        && let Some(time) = commit_time()
    {
        // Rounding to the day avoids linking a development build again after each commit.
        let time = if is_release(profile) { time } else { time - time % (24 * 3_600) };
        cargo.env(COMMIT_TIME_VARIABLE, time.to_string());
    }
    // `cargo run` sets these. A change would rebuild `ring` and everything that depends on it.
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names.filter(|it| it.starts_with("CARGO_PKG_") || it.starts_with("CARGO_MANIFEST_"))
    {
        cargo.env_remove(name);
    }
    cargo
}

/// Strips cargo's registry directory from source paths: it varies between hosts and adds 0.1 MB.
fn short_paths() -> Vec<String> {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    let registries = home.and_then(|home| fs::read_dir(home.join("registry/src")).ok());
    let flag = |registry: fs::DirEntry| {
        let flag =
            serde_json::Value::from(format!("--remap-path-prefix={}=", registry.path().display()));
        format!("target.'cfg(target_env = \"musl\")'.rustflags=[{flag}]")
    };
    registries.into_iter().flatten().flatten().map(flag).collect()
}

/// The path of the built program. For a release, that is a copy without symbols.
fn binary(program: &str, target: &str, profile: &str) -> Result<PathBuf> {
    let directory =
        target_directory().join(target).join(if profile == "dev" { "debug" } else { profile });
    if !is_release(profile) {
        return Ok(directory.join(program));
    }
    let (built, stripped) = (directory.join(program), directory.join(STRIPPED).join(program));
    let context = || format!("failed to strip {}", built.display());
    fs::create_dir_all(directory.join(STRIPPED)).with_context(context)?;
    let strip = tools::find(strip_program(target))?;
    let status = Command::new(strip).arg("-o").args([&stripped, &built]).status();
    anyhow::ensure!(status.with_context(context)?.success(), context());
    Ok(stripped)
}

/// The unstripped original of a binary from [`build`]. Only a [release](is_release) has one.
pub(crate) fn symbols(binary: &Path) -> Option<PathBuf> {
    let directory = binary.parent().filter(|directory| directory.ends_with(STRIPPED))?;
    Some(directory.with_file_name(binary.file_name()?))
}

/// Writes the man pages and shell completions to a directory.
pub(crate) fn write_manual(directory: &Path, archs: &[String], profile: &str) -> Result<()> {
    // Reuse the release's libraries if this host can run them.
    let host = std::env::consts::ARCH;
    let profile = if archs.iter().any(|arch| arch == host) { profile } else { "quick" };
    let mut cargo = cargo("run", FULL_PROGRAM, &[&target(host)?], profile);
    cargo.args(["--features", "manual"]).env(MANUAL_VARIABLE, directory);
    let status = cargo.status().context("cannot start cargo")?;
    if !status.success() {
        bail!("failed to generate the manual: cargo failed with {status}");
    }
    Ok(())
}

/// The release's timestamp: the source's, or else the current time.
pub(crate) fn source_time() -> Result<Timestamp> {
    let configured =
        std::env::var(BUILD_TIME_VARIABLE).ok().or_else(|| Some(commit_time()?.to_string()));
    let Some(seconds) = configured else { return Ok(Timestamp::now()) };
    let seconds = seconds.parse().ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    seconds.with_context(|| {
        format!("invalid {BUILD_TIME_VARIABLE}: expected seconds since the Unix epoch")
    })
}

/// The commit's Unix time, which is reproducible; `None` outside a Git checkout.
fn commit_time() -> Option<u64> {
    let mut git = Command::new("git");
    git.args(["log", "-1", "--format=%ct"]).current_dir(crate::root()).stderr(Stdio::null());
    let output = git.output().ok().filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok()?.trim().parse().ok()
}

/// Cargo's target directory.
pub(crate) fn target_directory() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| crate::root().join("target"), |directory| crate::root().join(directory))
}

fn has_target(target: &str) -> bool {
    let output =
        Command::new("rustc").args(["--print", "target-libdir", "--target", target]).output();
    output.is_ok_and(|output| Path::new(String::from_utf8_lossy(&output.stdout).trim()).is_dir())
}

fn add_target(target: &str) -> bool {
    let status =
        Command::new("rustup").args(["target", "add", target]).stdout(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}
