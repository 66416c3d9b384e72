//! Common SD card and network faults. The node must boot, report the fault and not affect others.

use std::time::Duration;

use crate::{
    card::Card,
    command::wait_for,
    console::Console,
    inspect::run_on,
    machine::{API_READY, BOOT, Machine, Settings},
    observer::Observer,
    segment::Segment,
    three_boards::boot_together,
};

/// Waits for a health warning that contains one of `keywords`.
fn wait_for_warning(console: &Console, keywords: &[&str]) {
    let has_keyword = |line: &String| {
        let line = line.to_lowercase();
        keywords.iter().any(|keyword| line.contains(&keyword.to_lowercase()))
    };
    let description = format!("a warning with one of {keywords:?} is printed");
    let is_reported = || console.problems().iter().any(has_keyword);
    wait_for(&description, Duration::from_secs(60), || console.tail(), is_reported);
    for problem in console.problems() {
        println!("warning:{problem}");
    }
}

/// The message that a node logs on becoming leader.
const BECAME_LEADER: &str = "this node is now the leader";

/// Joins an observer, and checks that the node is Ready and can run a container.
fn assert_usable(segment: &Segment, board: &Machine) -> Observer {
    // Otherwise the observer might bootstrap the cluster, and a second node does not become a
    // manager.
    board.console().wait_for(BECAME_LEADER, BOOT);
    let observer = Observer::join(segment, 1);
    observer.load_busybox();
    let nodes = observer.wait_for_machines(1);
    let node = nodes.first().expect("a node");
    assert_eq!(run_on(&observer, node, "echo it works"), "it works");
    observer
}

#[tier::deep]
fn a_clock_at_1970_a_late_link_and_an_invalid_setting() {
    let segment = Segment::new();
    let mut board = Machine::new(&segment, 1);
    board.set_clock("1970-01-01");
    let settings = format!(
        "[board]\nhostname = \"not a name\"\ncolour = \"red\"\n[cluster]\nkey = \"{}\"\n",
        segment.key()
    );
    board.card().configure(&settings);
    segment.set_link(1, false);
    let console = board.boot();
    wait_for_warning(&console, &["colour"]);
    wait_for_warning(&console, &["hostname"]);
    std::thread::sleep(Duration::from_secs(10));
    segment.set_link(1, true);
    // The valid settings still apply: it joins with its key.
    let observer = assert_usable(&segment, &board);
    let nodes = observer.wait_for_machines(1);
    let node = nodes.first().expect("a node");
    let year: u32 = run_on(&observer, node, "date +%Y").parse().expect("a year");
    assert!(year >= 2026, "the clock is behind the build date: {year}");
}

#[tier::deep]
fn a_network_without_dhcp_and_a_card_without_a_data_partition() {
    let segment = Segment::without_dhcp();
    let mut board = Machine::new(&segment, 1);
    board.card().remove_partition(crate::card::DATA);
    let console = board.boot();
    wait_for_warning(&console, &["data"]);
    wait_for_warning(&console, &["dhcp", "link-local", "169.254"]);
    let observer = assert_usable(&segment, &board);
    let nodes = observer.wait_for_machines(1);
    let address = &nodes.first().expect("a node").address;
    assert!(address.starts_with("169.254."), "expected a link-local address: {address}");

    console.wait_for("stage=NoNetwork", BOOT);
    board.cut_power();
    let status = board.card().read_file(1, "status.txt").expect("the file exists");
    let status = String::from_utf8(status).expect("UTF-8 text");
    println!("{}", status.trim_end());
    for expected in ["no DHCP server responded", "169.254.", "Kernel warnings:"] {
        assert!(status.contains(expected), "{expected} is missing");
    }
    assert!(!status.contains(segment.key()) && !status.contains("cannot read them"));
}

/// Injects the faults in sequence on one card, which is in use before each.
#[tier::deep]
fn a_few_bad_blocks_a_corrupt_identity_and_a_full_data_partition() {
    let segment = Segment::new();
    // A small card fills quickly; 64 MB are kept free for an image.
    let settings = Settings { card_bytes: Some(900 << 20), ..Settings::default() };
    let mut board = Machine::with(&segment, 1, settings);
    board.boot();
    drop(assert_usable(&segment, &board));
    board.cut_power();

    // Corruption beyond the superblock, which fsck can repair.
    board.card().overwrite(crate::card::DATA, 1 << 20, 256 << 10);
    let console = board.boot();
    println!("warning:{:#?}", console.problems());
    // An observer that gets no response from the busy node would bootstrap its own cluster.
    console.wait_for("session opened", crate::machine::BOOT);
    drop(assert_usable(&segment, &board));
    board.cut_power();

    board.card().overwrite_file("/bramble/peering/identity");
    let console = board.boot();
    wait_for_warning(&console, &["corrupt cluster state"]);
    let observer = assert_usable(&segment, &board);
    let fill_disk = "busybox fallocate -l 1G /all 2>/dev/null; stat -f -c '%a %f %b' /; rm /all";
    let output = run_on(&observer, &observer.wait_for_machines(1)[0], fill_disk);
    let blocks: Vec<u64> = output.split(' ').map(|it| it.parse().expect(&output)).collect();
    assert!(
        blocks[0] < 256 && blocks[1] > blocks[2] / 25,
        "a container takes all but 4 %: {output}"
    );
    drop(observer);
    board.cut_power();

    board.card().fill_data();
    let console = board.boot();
    wait_for_warning(&console, &["full", "space"]);
}

#[tier::board]
fn a_corrupt_data_partition() {
    let segment = Segment::new();
    let mut board = Machine::new(&segment, 1);
    // The superblock, the group descriptors and more.
    board.card().overwrite(crate::card::DATA, 0, 4 << 20);
    let contents = |card: &Card| {
        let extent = card.extent(crate::card::DATA);
        (extent, card.read_bytes(extent.start, 64 << 20))
    };
    let before = contents(board.card());
    let console = board.boot();
    wait_for_warning(&console, &["erase-data.txt"]);
    drop(assert_usable(&segment, &board));
    board.cut_power();
    assert!(contents(board.card()) == before, "the card was changed");

    board.card().write_file(crate::card::SETTINGS, "erase-data.txt", b"erase\r\n");
    wait_for_warning(&board.boot(), &["erased on request"]);
    drop(assert_usable(&segment, &board));
    board.cut_power();
    assert_eq!(board.card().check_data(), Ok(()));
    let console = board.boot();
    assert!(
        !console.has_printed("formatted") && !console.has_printed("from memory"),
        "{}",
        console.tail()
    );
}

#[tier::board]
fn a_foreign_data_partition() {
    let segment = Segment::new();
    let mut board = Machine::new(&segment, 1);
    board.card().replace_data();
    board.boot();
    assert_usable(&segment, &board);
    board.cut_power();
    assert_eq!(board.card().check_data(), Ok(()));
}

#[tier::deep]
fn a_card_with_its_lock_switch_set() {
    let segment = Segment::new();
    let settings = Settings { card_is_read_only: true, ..Settings::default() };
    let mut board = Machine::with(&segment, 1, settings);
    let console = board.boot();
    wait_for_warning(&console, &["read-only", "data"]);
    assert_usable(&segment, &board);
}

#[tier::deep]
fn a_configuration_that_is_invalid_beside_imager_settings() {
    let segment = Segment::new();
    let mut board = Machine::new(&segment, 1);
    let noise: Vec<u8> = (0..=255).cycle().take(3000).collect();
    board.card().write_file(crate::card::SETTINGS, "bramble.toml", &noise);
    let script =
        b"#!/bin/sh\n   /usr/lib/raspberrypi-sys-mods/imager_custom set_hostname kitchen\n";
    board.card().write_file(crate::card::SETTINGS, "firstrun.sh", script);
    let console = board.boot();
    wait_for_warning(&console, &["bramble.toml", "configuration", "settings"]);
    assert!(console.has_printed("kitchen"), "{}", console.tail());
    // The node has no cluster key and is the first on the network.
    console.wait_for(crate::one_board::BOOTSTRAPPING, BOOT);
}

#[tier::deep]
fn two_boards_with_one_host_name() {
    let segment = Segment::new();
    let mut boards: Vec<Machine> = (1..=2).map(|number| Machine::new(&segment, number)).collect();
    let key = segment.key();
    for board in &mut boards {
        let settings = format!("[board]\nhostname = \"kitchen\"\n[cluster]\nkey = \"{key}\"\n");
        board.card().configure(&settings);
        board.start();
    }
    for board in &boards {
        board.console().wait_for(API_READY, BOOT * 2);
    }
    let observer = Observer::join(&segment, 2);
    let nodes = observer.wait_for_machines(2);
    let mut names: Vec<_> = nodes.iter().map(|node| node.hostname.as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, ["kitchen", "kitchen-2"]);
}

#[tier::deep]
fn a_reset_file_is_checked_and_acts_once() {
    const RESET: &str = "this node has left its cluster";
    let segment = Segment::new();
    let mut board = Machine::new(&segment, 1);
    board.boot().wait_for("session opened", BOOT);
    for (keyword, outcome) in [(b"reset", "it is the only manager"), (b"force", RESET)] {
        board.cut_power();
        board.card().write_file(crate::card::SETTINGS, "reset.txt", keyword);
        board.boot().wait_for(outcome, BOOT * 2);
    }
    board.cut_power();
    let console = board.boot();
    drop(assert_usable(&segment, &board));
    assert!(!console.has_printed("resetting this node"), "{}", console.tail());
}

#[tier::deep]
fn a_card_that_was_cloned() {
    let segment = Segment::new();
    let mut boards = boot_together(&segment, 3);
    let observer = Observer::join(&segment, 3);
    observer.load_busybox();
    let options = ["--replicas", "3", "--constraint", "node.platform.arch==aarch64"];
    observer.serve("web", &options, "exec sleep 100000");
    observer.wait("three tasks run", || observer.running("web").len() == 3);
    let mut original = boards.pop().expect("three machines");
    original.cut_power();
    let mut clone = Machine::new(&segment, 4);
    let path = clone.card().path().to_owned();
    Card::copy(original.card().path(), &path, None);
    let first = original.start();
    let second = clone.start();
    first.wait_for(API_READY, BOOT * 2);
    second.wait_for(API_READY, BOOT * 2);
    // Whichever clone is accepted as the member, the other nodes are unaffected.
    observer.wait("three tasks run", || observer.running("web").len() == 3);
    observer.wait("the duplicate node is reported", || {
        let consoles = [&first, &second];
        let others = boards.iter().map(Machine::console);
        others.chain(consoles).any(|console| console.has_printed("identity"))
    });
    let ready: Vec<_> = observer.ready_machines();
    for board in &boards {
        assert!(ready.iter().any(|node| node.address == board.address()), "{ready:#?}");
    }
}
