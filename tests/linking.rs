//! The firmware's build script must work with our linker and with GCC, which `cross` and Yocto use.

use std::{env, fs, process::Command};

use super::root;

#[test]
fn a_release_build_links_with_lld_and_with_gcc() {
    let package = tempfile::tempdir().unwrap();
    let path = package.path();
    for file in ["build.rs", "release.ld", "order.ld"] {
        fs::copy(root().join("firmware/bramble").join(file), path.join(file)).unwrap();
    }
    let manifest = r#"package = { name = "probe", edition = "2024" }
        bin = [{ name = "probe", path = "main.rs" }]
        profile.release.panic = "abort"
        workspace = {}"#;
    fs::write(path.join("Cargo.toml"), manifest).unwrap();
    fs::write(path.join("main.rs"), "fn main() {}").unwrap();
    let target = format!("{}-unknown-linux-musl", env::consts::ARCH);
    for linker in ["rust-lld", "gcc"] {
        let output = Command::new("cargo")
            .args(["run", "--offline", "--release", "--target", &target, "--target-dir", linker])
            .args(["--config", &format!("target.{target}.linker='{linker}'")])
            .current_dir(path)
            .env_remove("RUSTC_WORKSPACE_WRAPPER")
            .output()
            .expect("cargo starts");
        assert!(output.status.success(), "{linker}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
