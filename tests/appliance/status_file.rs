//! `status.txt` and the screen say how far a boot got.

use crate::{
    card::SETTINGS,
    command::run,
    machine::{BOOT, Machine},
    observer::Observer,
    one_board::BOOTSTRAPPING,
    segment::Segment,
};

/// Makes the kernel kill the daemon three times.
const KILL_DAEMON: &str = "for round in 1 2 3; do \
    pid=$(grep -l 'appliance-daemo[n]' /data/[0-9]*/cmdline | cut -d / -f 3); \
    echo 1000 >/data/$pid/oom_score_adj; echo f >/data/sysrq-trigger; sleep 12; done";

#[track_caller]
fn assert_status(board: &Machine, expected: &[&str]) {
    let status = board.card().text("status.txt");
    assert!(expected.iter().all(|text| status.contains(text)), "{expected:?}: {status}");
}

#[tier::deep]
fn each_stage_of_a_boot_leaves_its_own_text() {
    let segment = Segment::new();
    let mut board = Machine::new(&segment, 1);
    assert_status(&board, &["never started", "update the bootloader"]);

    board.start().wait_for("bramble: slot ", BOOT);
    board.cut_power();
    assert_status(&board, &["Bramble started", "not reported yet"]);

    let settings = board.card().extent(SETTINGS).start;
    run("mdel", &["-i", &format!("{}@@{settings}", board.card().path().display()), "::status.txt"]);
    segment.set_link(1, false);
    let console = board.boot();
    console.wait_for("bramble: deferred devices: none", BOOT);
    assert!(console.has_printed("bramble: Ethernet: virtio_net: link "), "{}", console.tail());
    console.wait_for("stage=NoNetwork", BOOT);
    assert_status(&board, &["has no network", "Ethernet: virtio_net", "Kernel warnings:"]);

    segment.set_link(1, true);
    console.wait_for("stage=Running", BOOT);
    assert_status(&board, &["Bramble is running.", &format!("eth0 {}/24", board.address())]);

    console.wait_for(BOOTSTRAPPING, BOOT);
    let observer = Observer::join(&segment, 1);
    observer.load_busybox();
    observer.run_with_host_proc("node.platform.arch==aarch64", KILL_DAEMON);
    console.wait_for("stage=CrashLoop", BOOT * 2);
    board.cut_power();
    assert_status(&board, &["keeps failing", "it was killed"]);
}

#[tier::deep]
fn a_boot_without_its_card_lists_the_devices() {
    let segment = Segment::new();
    let mut board = Machine::new(&segment, 1);
    let settings = board.card().extent(SETTINGS).start;
    run("mlabel", &["-i", &format!("{}@@{settings}", board.card().path().display()), "::OTHER"]);
    let console = board.boot();
    for line in ["no SD card found", "bramble: disks: vda", "bramble: deferred devices: none"] {
        assert!(console.has_printed(line), "{line}: {}", console.tail());
    }
}
