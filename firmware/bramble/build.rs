//! Leaves the tables for unwinding out of the release binary, and all but one of functions that are the same.

use std::{env, fs, io, path::Path};

fn main() -> io::Result<()> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed=release.ld");
    let is = |name: &str, value: &str| env::var(name).is_ok_and(|found| found == value);
    let is_static = is("CARGO_CFG_TARGET_ENV", "musl");
    // `cross` and Yocto link through GCC, which rejects these options and cannot link with release.ld.
    let is_lld = env::var("RUSTC_LINKER").is_ok_and(|linker| linker.ends_with("rust-lld"));
    if is_static && is_lld && is("PROFILE", "release") {
        link_by("release.ld")?;
        println!("cargo:rustc-link-arg-bins=--no-eh-frame-hdr");
        println!("cargo:rustc-link-arg-bins=--icf=all");
    }
    Ok(())
}

fn link_by(script: &str) -> io::Result<()> {
    // Beside what is built, as checkouts that share a build folder are not where each other's were.
    let copy = Path::new(&env::var("OUT_DIR").map_err(io::Error::other)?).join(script);
    fs::copy(script, &copy)?;
    println!("cargo:rustc-link-arg-bins=-T{}", copy.display());
    Ok(())
}
