//! The self-test: its rows, its reboots and its report.

use std::{
    net::UdpSocket,
    thread,
    time::{Duration, SystemTime},
};

use bramble_host::slot::Slot;
use bramble_tests::traffic::on;

use crate::{
    card::SETTINGS,
    command::{all_output, wait_for},
    console::Console,
    dhcp::{NETWORK, mac},
    inspect::{run_on, run_on_with, used_memory},
    machine::{BOOT, Machine, Model, Settings},
    observer::Observer,
    qmp::ExitReason,
    segment::Segment,
    three_boards::start_together,
};

const FINISHED: &str = "the self-test has finished";
const TIMEOUT: Duration = Duration::from_secs(1_500);
const CHECKS: [&str; 9] = [
    "Container limits",
    "Card flushes",
    "DHCP",
    "NTP",
    "mDNS",
    "DRBD",
    "WireGuard",
    "Trial boot",
    "Watchdog",
];
/// The seconds from 1900 to 1970.
const NTP_EPOCH: u64 = 2_208_988_800;

fn with_watchdog() -> Settings {
    Settings { arguments: ["-device", "i6300esb"].map(String::from).into(), ..Settings::default() }
}

/// A board whose card requests the self-test, as an owner's empty file does.
fn requesting(segment: &Segment, settings: Settings) -> Machine {
    let board = Machine::with(segment, 1, settings);
    board.card().write_file(SETTINGS, "selftest.txt", b"");
    board
}

/// Answers NTP queries on the segment's router, until the test ends.
fn serve_time(segment: &Segment) {
    let bind = || UdpSocket::bind(format!("{NETWORK}.1:123"));
    let socket = on(&segment.network(), bind).join().expect("no panic").expect("the port is free");
    thread::spawn(move || {
        let mut packet = [0; 48];
        while let Ok((_, client)) = socket.recv_from(&mut packet) {
            let now = SystemTime::UNIX_EPOCH.elapsed().expect("a time after 1970");
            let fraction = (u64::from(now.subsec_nanos()) << 32) / 1_000_000_000;
            let time = ((now.as_secs() + NTP_EPOCH) << 32 | fraction).to_be_bytes();
            packet.copy_within(40..48, 24);
            // Version 4, a server, stratum 1.
            packet[..2].copy_from_slice(&[0x24, 1]);
            for offset in [16, 32, 40] {
                packet[offset..offset + 8].copy_from_slice(&time);
            }
            socket.send_to(&packet, client).expect("the client is on the segment");
        }
    });
}

/// One boot of a self-test.
struct BootRecord {
    slot: Slot,
    console: Console,
}

/// Continues the board's reboots until its self-test has finished. With `loses_flag`, the firmware
/// ignores the request for a trial boot.
fn follow(board: &mut Machine, loses_flag: bool) -> Vec<BootRecord> {
    let mut boots = Vec::new();
    loop {
        let console = board.console().clone();
        boots.push(BootRecord { slot: board.slot(), console: console.clone() });
        let has_ended = || console.has_printed(FINISHED) || board.has_exited();
        wait_for("the board reboots or finishes", TIMEOUT, || console.tail(), has_ended);
        if console.has_printed(FINISHED) {
            return boots;
        }
        assert!(boots.len() < 4, "too many reboots: {}", console.tail());
        assert_eq!(board.wait_for_exit(BOOT), ExitReason::Reset);
        if loses_flag {
            board.cut_power();
        }
        board.start();
    }
}

/// Checks the results in the order of [`CHECKS`].
#[track_caller]
fn assert_results(report: &str, expected: &str) {
    let rows = report.lines().map(str::trim).filter_map(|line| {
        let (result, rest) = line.split_once("  ")?;
        CHECKS.iter().any(|check| rest.trim_start().starts_with(check)).then_some(result)
    });
    assert_eq!(Vec::from_iter(rows).join(" "), expected, "{report:.6000}");
}

fn slots(boots: &[BootRecord]) -> Vec<Slot> {
    boots.iter().map(|boot| boot.slot).collect()
}

#[tier::board]
fn a_file_on_the_card_runs_the_self_test_once() {
    let segment = Segment::new();
    serve_time(&segment);
    let mut board = requesting(&segment, with_watchdog());
    board.start();
    let boots = follow(&mut board, false);
    board.cut_power();
    assert_eq!(slots(&boots), [Slot::A, Slot::B, Slot::A, Slot::A]);
    let report = board.card().text("report.txt");
    assert_results(&report, "passed undecided passed passed passed passed passed passed passed");
    for expected in ["emulation cannot decide", "Data partition: mounted", "Linux version"] {
        assert!(report.contains(expected), "{expected}: {report}");
    }
    assert!(!report.contains(segment.key()) && !report.contains(&mac(1)), "{report}");
    assert_eq!(board.card().check_data(), Ok(()));

    let console = board.boot();
    console.wait_for("stage=Running", BOOT);
    assert!(!console.has_printed("self-test"), "{}", console.tail());
    assert_eq!(console.problems(), Vec::<String>::new());
    assert_eq!(board.card().text("report.txt"), report);
}

#[tier::deep]
fn the_report_is_written_without_a_network() {
    let segment = Segment::new();
    let mut board = requesting(&segment, Settings { counts_instructions: true, ..with_watchdog() });
    board.set_clock("1970-01-01,clock=vm");
    segment.set_link(1, false);
    board.start();
    let boots = follow(&mut board, false);
    let last = board.read_clock();
    board.cut_power();
    // The node has a link-local address, at which it resolves its own name.
    let expected = "passed undecided FAILED FAILED passed passed passed passed passed";
    assert_results(&board.card().text("report.txt"), expected);
    for line in boots.iter().flat_map(|boot| boot.console.lines_with("Restarting system")) {
        println!("instruction clock at a reboot: {line}");
    }
    println!("instruction clock at the end of the last boot: {last} s");
}

#[tier::deep]
fn a_disabled_watchdog_a_missing_module_and_a_refused_trial_boot_fail_their_own_rows() {
    let segment = Segment::new();
    serve_time(&segment);
    let cmdline = "bramble.watchdog=off module_blacklist=drbd".to_owned();
    let mut board = requesting(&segment, Settings { cmdline, ..with_watchdog() });
    board.start();
    let boots = follow(&mut board, true);
    board.cut_power();
    assert_eq!(slots(&boots), [Slot::A, Slot::A]);
    let report = board.card().text("report.txt");
    assert_results(&report, "passed undecided passed passed passed FAILED passed FAILED FAILED");
    for cause in ["bramble.watchdog=off on the", "the other slot did not start"] {
        assert!(report.contains(cause), "{cause}: {report}");
    }
}

#[tier::deep]
fn the_self_test_completes_on_raspi4b() {
    let segment = Segment::new();
    serve_time(&segment);
    // Opening the watchdog resets QEMU's Pi.
    let cmdline = "bramble.watchdog=off".to_owned();
    let mut board =
        requesting(&segment, Settings { model: Model::Pi4, cmdline, ..Settings::default() });
    board.start();
    follow(&mut board, false);
    let report = board.card().text("report.txt");
    assert_results(&report, "passed undecided passed passed passed passed passed undecided FAILED");
    assert!(report.contains("QEMU does not run the Pi's firmware"), "{report}");
    let observer = Observer::join(&segment, 1);
    observer.load_busybox();
    let meminfo = run_on(&observer, &observer.wait_for_machines(1)[0], "cat /proc/meminfo");
    println!("{meminfo}\nmemory in use: {:?} bytes", used_memory(&meminfo));
}

#[tier::deep]
fn in_a_cluster_the_node_is_drained_and_the_quorum_is_respected() {
    let segment = Segment::new();
    serve_time(&segment);
    let boards = [1, 2].map(|number| Machine::with(&segment, number, with_watchdog()));
    let mut boards = start_together(boards.into());
    let observer = Observer::join(&segment, 2);
    observer.load_busybox();
    observer.wait("all three vote", || observer.nodes().iter().all(|node| node.is_manager));
    let tested = observer.machine_at(&boards[0].address());
    let volume = ["--mount", "type=volume,source=kept,target=/data"];
    run_on_with(&observer, &tested, &volume, "echo irreplaceable >/data/photo");
    let options = ["--constraint", "node.platform.arch==aarch64", "--replicas", "2"];
    observer.serve("web", &options, "exec sleep 100000");
    observer.wait("both boards run a task", || observer.running("web").len() == 2);
    let availability =
        || observer.get(&format!("/nodes/{}", tested.id)).map(|node| node["Spec"].clone());
    let before = availability();

    let file = segment.directory().join("report.txt").display().to_string();
    let command = ["doctor", "--self-test", "--node", &tested.hostname, "--output", &file];
    let output = thread::scope(|scope| {
        let cli = scope.spawn(|| observer.try_bramble(&command));
        assert_eq!(boards[0].wait_for_exit(TIMEOUT), ExitReason::Reset);
        assert_eq!(availability().expect("a quorum")["Availability"], "drain");
        assert!(!observer.running("web").contains(&tested.id));
        boards[0].start();
        follow(&mut boards[0], false);
        cli.join().expect("no panic")
    });
    assert!(output.status.success(), "{}", all_output(&output));
    let expected = "passed undecided passed passed passed passed passed passed passed";
    assert_results(&all_output(&output), expected);
    let report = std::fs::read_to_string(&file).expect("the CLI saves the report");
    assert_eq!(report.trim_end(), boards[0].card().text("report.txt"));
    assert_eq!(availability(), before);
    assert_eq!(run_on_with(&observer, &tested, &volume, "cat /data/photo"), "irreplaceable");

    boards[1].cut_power();
    observer.wait("the other board is down", || observer.ready_machines().len() == 1);
    std::fs::remove_file(&file).expect("remove the report");
    let refused = observer.try_bramble(&command);
    let text = all_output(&refused);
    assert!(!refused.status.success() && text.contains("no quorum"), "{text}");
}
