//! Kernel arguments from `bramble.toml` on a real image: a trial boot applies good ones and rolls
//! back bad ones. `tests/updates/settings.rs` covers overlays, updates and power cuts.

use bramble_host::slot::Slot;

use crate::{
    machine::{API_READY, BOOT, Machine, Settings},
    qmp::ExitReason,
    segment::Segment,
};

fn configure(board: &Machine, segment: &Segment, arguments: &str) {
    let key = segment.key();
    let settings = format!("[board]\nkernel_arguments = '{arguments}'\n[cluster]\nkey = '{key}'\n");
    board.card().configure(&settings);
}

/// Boots the board, which prints `message` and reboots.
fn assert_reboots(board: &mut Machine, slot: Slot, message: &str) {
    board.start().wait_for(message, BOOT);
    assert_eq!(board.wait_for_exit(BOOT), ExitReason::Reset);
    assert_eq!(board.slot(), slot);
}

#[tier::deep]
fn good_kernel_arguments_are_committed_and_bad_ones_are_rolled_back() {
    let segment = Segment::new();
    // A Pi's firmware passes this. Unless PID 1 stops the watchdog that it opens, the trial is reset.
    let cmdline = "watchdog.open_timeout=60".to_owned();
    let arguments = vec!["-device".to_owned(), "i6300esb".to_owned()];
    let mut board =
        Machine::with(&segment, 1, Settings { cmdline, arguments, ..Settings::default() });
    let mut config = board.card().read_file(Slot::A.partition(), "config.txt").expect("a slot");
    config.extend(b"usb_max_current_enable=1\r\n");
    board.card().write_file(Slot::A.partition(), "config.txt", &config);
    configure(&board, &segment, "bramble.watchdog=off");
    assert_reboots(&mut board, Slot::A, "applying the boot settings");
    let console = board.boot();
    assert_eq!(board.slot(), Slot::B);
    assert!(console.has_printed("disabled on the kernel command line"), "{}", console.tail());
    assert_eq!(console.problems(), Vec::<String>::new());

    board.cut_power();
    let config = board.card().read_file(Slot::B.partition(), "config.txt").expect("a slot");
    assert!(String::from_utf8_lossy(&config).contains("\nusb_max_current_enable=1\n"));

    // This kernel boots, but cannot mount the partition with bramble.toml.
    configure(&board, &segment, "module_blacklist=vfat");
    assert_reboots(&mut board, Slot::B, "applying the boot settings");
    assert_reboots(&mut board, Slot::A, "the file is unreadable with them");

    // The kernel cannot start PID 1 without its initramfs.
    configure(&board, &segment, "initcall_blacklist=populate_rootfs");
    assert_reboots(&mut board, Slot::B, "applying the boot settings");
    assert_reboots(&mut board, Slot::A, "Kernel panic");
    let console = board.start();
    console.wait_for("the trial boot failed and the previous ones are in use", BOOT);
    console.wait_for(API_READY, BOOT);
    assert_eq!(board.slot(), Slot::B);
    assert!(console.has_printed("disabled on the kernel command line"), "{}", console.tail());
}
