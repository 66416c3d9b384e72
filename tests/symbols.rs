//! A panic in a stripped release binary can be symbolized, whichever linker built it. `cross` and Yocto
//! link with GCC.

use std::{env, fs, process::Command};

use super::root;

const PROBE: &str = r#"
mod backtrace;

#[inline(never)]
fn failing_function() {
    panic!("deliberate");
}

fn main() {
    std::panic::set_hook(Box::new(|_| println!("{}", backtrace::addresses())));
    std::hint::black_box(failing_function as fn())();
}"#;

fn run(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs the musl target and binutils")]
fn a_panic_in_a_stripped_release_binary_is_symbolized() {
    let package = tempfile::tempdir().unwrap();
    let path = package.path();
    let workspace = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let (_, profile) = workspace.split_once("[profile.release]\n").expect("a release profile");
    let (profile, _) = profile.split_once("\n\n").expect("the profile's end");
    let manifest = format!(
        "package = {{ name = 'probe', edition = '2024' }}\nworkspace = {{}}\n\
         bin = [{{ name = 'probe', path = 'main.rs' }}]\n[profile.release]\n{profile}"
    );
    fs::write(path.join("Cargo.toml"), manifest).unwrap();
    fs::write(path.join("main.rs"), PROBE).unwrap();
    fs::copy(root().join("firmware/bramble/src/backtrace.rs"), path.join("backtrace.rs")).unwrap();
    let target = format!("{}-unknown-linux-musl", env::consts::ARCH);
    // Published programs are linked by lld, with LTO.
    for [linker, lto] in [["rust-lld", "fat"], ["rust-lld", "off"], ["gcc", "off"]] {
        run(Command::new("cargo")
            .args(["build", "--offline", "--release", "--target", &target, "--target-dir", linker])
            .args(["--config", &format!("target.{target}.linker='{linker}'")])
            .args(["--config", &format!("profile.release.lto='{lto}'")])
            .current_dir(path)
            .env_remove("RUSTC_WORKSPACE_WRAPPER"));
        let symbols = path.join(format!("{linker}/{target}/release/probe"));
        let stripped = path.join("stripped");
        run(Command::new("strip").arg("-o").args([&stripped, &symbols]));
        let panicked = Command::new(&stripped).current_dir(path).output().expect("run the command");
        let addresses = String::from_utf8(panicked.stdout).expect("text");
        let mut addr2line = Command::new("addr2line");
        let names = run(addr2line.arg("-Cfe").arg(&symbols).args(addresses.split_whitespace()));
        assert!(names.contains("probe::failing_function"), "{linker}, {lto}: {addresses}{names}");
    }
}
