//! A board that hangs is restarted by its watchdog.

use std::time::Duration;

use crate::{
    machine::{BOOT, Machine, Settings},
    observer::Observer,
    one_board::BOOTSTRAPPING,
    qmp::ExitReason,
    segment::Segment,
};

/// The watchdog timeout that the firmware sets.
const TIMEOUT: Duration = Duration::from_secs(15);
/// A kernel panic without automatic reboot simulates a complete hang.
const HANG: &str = "echo 0 > /data/sys/kernel/panic; echo c > /data/sysrq-trigger";

#[tier::board]
fn a_board_that_hangs_is_restarted_by_its_watchdog() {
    let segment = Segment::new();
    let arguments = vec!["-device".to_owned(), "i6300esb".to_owned()];
    let mut board = Machine::with(&segment, 1, Settings { arguments, ..Settings::default() });
    let console = board.boot();
    console.wait_for(BOOTSTRAPPING, BOOT);
    assert!(console.has_printed("i6300ESB"), "the watchdog is armed: {}", console.tail());
    let observer = Observer::join(&segment, 1);
    observer.load_busybox();
    std::thread::sleep(TIMEOUT * 2);
    assert!(!board.has_exited(), "a board that works feeds its watchdog");
    observer.run_with_host_proc("node.platform.arch==aarch64", HANG);
    assert_eq!(board.wait_for_exit(TIMEOUT * 6), ExitReason::Reset);
    board.boot();
    observer.wait_for_machines(1);
}
