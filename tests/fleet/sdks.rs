//! Runs aiodocker's test suite and Testcontainers scenarios against a node.

use std::{env, fs, path::PathBuf, process::Command};

use crate::{lab::all_output, network_faults::with_busybox};

#[tier::wide]
fn dockers_python_sdks_are_compatible() {
    let lab = with_busybox(1);
    lab.configure(1, |text| text + "\n[images]\nmirrors = ['http://127.0.0.1:5999']\n");
    lab.wait_until_ready();
    let packages = env::var_os("BRAMBLE_SDKS");
    let packages: PathBuf = packages.expect("BRAMBLE_SDKS: use `tests/run fleet`").into();
    // The tests load the conftest.py in their own directory.
    let directory = lab.directory().join("tests");
    let copy = |from: PathBuf| {
        let copied = Command::new("cp").arg("-rT").arg(from).arg(&directory).status();
        assert!(copied.is_ok_and(|status| status.success()));
    };
    copy(packages.join("tests"));
    fs::rename(directory.join("conftest.py"), directory.join("theirs.py"))
        .expect("rename the file");
    copy(concat!(env!("CARGO_MANIFEST_DIR"), "/sdks").into());
    // Use the node's network namespace, where the ports are published on 127.0.0.1.
    let mut python = lab.on_node(1, "python3");
    python.args(["-m", "pytest", "-q", "--tb=short", "--durations=5", "-p", "no:cacheprovider"]);
    python
        .args(["-o", "asyncio_mode=auto", "--rootdir", ".", "tests"])
        .current_dir(lab.directory());
    python.env("PYTHONPATH", &packages).env("MISSES", directory.join("misses.txt"));
    python.env("DOCKER_HOST", format!("unix://{}", lab.socket(1).display()));
    python.env("TESTCONTAINERS_RYUK_DISABLED", "true");
    python.env("TESTCONTAINERS_CONNECTION_MODE", "docker_host");
    python.env("TESTCONTAINERS_HOST_OVERRIDE", "127.0.0.1");
    let output = python.output().expect("python3 starts");
    println!("{}", all_output(&output));
    assert!(output.status.success());
}
