//! Leaves the tables for unwinding out of the release binary, and all but one of functions that are the same.

use std::{env, fs, io, path::Path};

fn main() -> io::Result<()> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed=release.ld");
    let is = |name: &str, value: &str| env::var(name).is_ok_and(|found| found == value);
    let is_static = is("CARGO_CFG_TARGET_ENV", "musl");
    if is_static && is("PROFILE", "release") {
        // Beside what is built, as checkouts that share a build folder are not where each other's were.
        let script = Path::new(&env::var("OUT_DIR").map_err(io::Error::other)?).join("release.ld");
        fs::write(&script, include_str!("release.ld"))?;
        println!("cargo:rustc-link-arg-bins=-T{}", script.display());
        println!("cargo:rustc-link-arg-bins=--no-eh-frame-hdr");
        // Of the linker that .cargo/config.toml names; Yocto brings another.
        if env::var("RUSTC_LINKER").is_ok_and(|linker| linker.ends_with("rust-lld")) {
            println!("cargo:rustc-link-arg-bins=--icf=all");
        }
    }
    Ok(())
}
