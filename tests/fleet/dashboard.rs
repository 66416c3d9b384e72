//! The dashboard, in the browser that Debian has.

use std::{env, fs, path::PathBuf};

use bramble_tests::figures;

use crate::{
    lab::{Lab, binary, both},
    network_faults::load_busybox,
};

#[test]
fn a_person_lets_boards_in_deploys_looks_and_loses_a_board_on_the_dashboard() {
    let lab = load_busybox(Lab::by_hand(3));
    for board in 1..=3 {
        lab.have_ask(board);
        lab.wait("the first one has founded", || lab.leader(1).is_some());
    }
    lab.docker(1, &["tag", "busybox", "busybox:newer"]);
    let packages = env::var_os("BRAMBLE_SDKS");
    let packages: PathBuf = packages.expect("BRAMBLE_SDKS: use `tests/run fleet`").into();
    let pictures = env::temp_dir().join("bramble-pictures");
    fs::create_dir_all(&pictures).expect("a folder");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/browser/dashboard.py");
    let cut = format!("{} lab --dir {} cut", binary().display(), lab.folder().display());
    let mut python = lab.on_board(1, "python3");
    python.arg(script).env("PYTHONPATH", &packages).env("AXE", packages.join("axe.min.js"));
    python.env("ADDRESS", "https://10.67.0.1:7443").env("CUT", cut).env("PICTURES", &pictures);
    let output = python.output().expect("python3 is installed (tests/run installs it)");
    assert!(output.status.success(), "{}", both(&output));
    let delay = String::from_utf8_lossy(&output.stdout).trim().parse().expect("a number");
    figures::tell("dashboard-latency", delay, "ms");
}
