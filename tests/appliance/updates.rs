//! A/B updates of real images: staging, trial boot, then commit or rollback. The node must always
//! rejoin with one of the two OS images intact.

use std::{
    path::PathBuf,
    process::Output,
    thread,
    time::{Duration, Instant},
};

use bramble_host::{
    slot::Slot,
    update::{ATTEMPTS_SECTOR, Attempts, Autoboot},
};
use serde_json::Value;

use crate::{
    card::{Card, SETTINGS},
    command::{all_output, wait_for},
    machine::{API_READY, BOOT, Machine, Settings},
    observer::{Node, Observer},
    one_board::BOOTSTRAPPING,
    qmp::ExitReason,
    segment::Segment,
    update_file::{
        trusted_key, untrusted_key, valid_update, write_with_cmdline, write_with_header,
    },
};

/// How long a trial boot must be healthy before it is committed.
const COMMIT_AFTER: Duration = Duration::from_secs(60);
/// The rollout timeout, including the trial boot.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(600);
/// Poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The kernel arguments of a working image.
const KERNEL_ARGUMENTS: &str = "console=ttyAMA0 panic=10 quiet";
const SERVICE: &str = "lasting";

/// A single-node cluster and its observer.
pub struct Fixture {
    pub board: Machine,
    pub observer: Observer,
    pub node: Node,
    // Declared last so that it is dropped last.
    segment: Segment,
}

impl Fixture {
    fn new(settings: Settings) -> Self {
        let segment = Segment::new();
        let mut board = Machine::with(&segment, 1, settings);
        board.boot().wait_for(BOOTSTRAPPING, BOOT);
        Self::of(segment, board)
    }

    /// Joins the cluster that a running `board` bootstraps.
    pub fn of(segment: Segment, board: Machine) -> Self {
        let observer = Observer::join(&segment, 1);
        let node = observer.machine_at(&board.address());
        Self { board, observer, node, segment }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.segment.directory().join(name)
    }

    /// Runs `bramble os update` to completion.
    fn update(&self, arguments: &[&str], file: &std::path::Path) -> Output {
        let file = file.to_str().expect("a UTF-8 path");
        self.observer.try_bramble(&[&["os", "update"], arguments, &[file]].concat())
    }

    /// Runs `bramble os update`, restarting the machine whenever it reboots. Calls `on_poll`
    /// repeatedly so that it can inject faults.
    pub fn roll_out(
        &mut self,
        file: &std::path::Path,
        mut on_poll: impl FnMut(&mut Machine),
    ) -> Output {
        let file = file.to_str().expect("a UTF-8 path");
        let Self { board, observer, .. } = self;
        let started = Instant::now();
        thread::scope(|scope| {
            let client = scope.spawn(|| observer.try_bramble(&["os", "update", file]));
            while !client.is_finished() {
                if started.elapsed() > ROLLOUT_TIMEOUT {
                    observer.interrupt();
                    let output_text = client.join().expect("the client runs");
                    panic!("the rollout timed out: {}", all_output(&output_text));
                }
                if board.has_exited() {
                    assert_eq!(board.wait_for_exit(BOOT), ExitReason::Reset);
                    board.start();
                }
                on_poll(board);
                thread::sleep(POLL_INTERVAL);
            }
            client.join().expect("the client runs")
        })
    }

    /// The node's OS status, once it is Ready.
    fn status(&self) -> Value {
        let path = format!("/bramble/os?node={}", self.node.id);
        let mut status = None;
        self.observer.wait("the node is a member and reports its OS", || {
            let nodes = self.observer.ready_machines();
            status = self.observer.get(&path);
            status.is_some() && nodes.iter().any(|node| node.id == self.node.id)
        });
        status.expect("the wait succeeded")
    }

    /// Asserts that the node is an active member and has committed `slot`.
    pub fn assert_committed(&self, slot: Slot) -> Value {
        let status = self.status();
        assert_eq!(self.board.slot(), slot, "{status}");
        assert_eq!(default_slot(self.board.card()), slot, "{status}");
        assert_eq!(status["slot"], slot.to_string(), "{status}");
        assert_eq!(status["is_trial"], false, "{status}");
        self.observer.wait("the node takes tasks", || {
            let node = self.observer.get(&format!("/nodes/{}", self.node.id)).unwrap_or_default();
            node["Spec"]["Availability"] == "active"
        });
        status
    }
}

fn default_slot(card: &Card) -> Slot {
    let bytes = card.read_file(SETTINGS, "autoboot.txt").expect("read autoboot.txt");
    Autoboot::parse(&bytes).expect("autoboot.txt is intact").default
}

fn slot_bytes(card: &Card, slot: Slot) -> Vec<u8> {
    let extent = card.extent(slot.partition());
    card.read_bytes(extent.start, extent.length)
}

/// Whether a counted trial is recorded on the card.
fn is_armed(card: &Card) -> bool {
    let sector = card.read_bytes(ATTEMPTS_SECTOR * 512, 512);
    sector.try_into().is_ok_and(|sector| Attempts::parse(&sector).is_some())
}

#[tier::board]
fn a_good_update_is_committed_after_a_healthy_minute_and_untrusted_or_older_ones_are_rejected() {
    let mut fixture = Fixture::new(Settings::default());
    fixture.observer.load_busybox();
    let constraint = format!("node.id=={}", fixture.node.id);
    fixture.observer.serve(SERVICE, &["--constraint", &constraint], "exec sleep 100000");
    fixture.observer.wait("a task runs", || fixture.observer.running(SERVICE).len() == 1);

    let output = fixture.update(&["--send-only"], &valid_update());
    assert!(output.status.success(), "{}", all_output(&output));
    let untrusted = fixture.path("strange.bup");
    write_with_header(&untrusted, &untrusted_key(), |header| header.version.patch += 1);
    assert_rejected(&fixture, &untrusted, "not signed by a key that this node trusts");

    let mut trial_started = None;
    let output = fixture.roll_out(&valid_update(), |board| {
        if board.slot() == Slot::B && trial_started.is_none() {
            trial_started = Some(Instant::now());
            assert_eq!(default_slot(board.card()), Slot::A, "the trial was committed too early");
        }
    });
    println!("{}", all_output(&output));
    assert!(output.status.success(), "{}", all_output(&output));
    let elapsed = trial_started.expect("the other slot was booted").elapsed();
    assert!(elapsed >= COMMIT_AFTER, "committed after {elapsed:?}");
    let status = fixture.assert_committed(Slot::B);
    assert_eq!((&status["staged"], &status["failure"]), (&Value::Null, &Value::Null), "{status}");
    assert_eq!(status["backend"], "firmware");
    fixture.observer.wait("the task restarts", || fixture.observer.running(SERVICE).len() == 1);
    let listing = all_output(&fixture.observer.try_bramble(&["os", "status"]));
    println!("{listing}");
    let board = listing.lines().find(|line| line.contains(&fixture.node.hostname));
    assert!(board.is_some_and(|line| line.contains(" b ")), "{listing}");

    let later = status["counter"].as_u64().expect("a number") + 1;
    let old = fixture.path("old.bup");
    write_with_header(&old, &trusted_key(), |header| {
        header.version = semver::Version::new(0, 0, 1);
        header.counter = later;
    });
    assert_rejected(&fixture, &old, "the update is older than the running OS: version 0.0.1");
    let earlier = fixture.path("earlier.bup");
    write_with_header(&earlier, &trusted_key(), |header| {
        header.version.patch += 1;
        header.counter -= 1;
    });
    assert_rejected(&fixture, &earlier, "downgrades are not allowed");

    fixture.board.cut_power();
    fixture.board.boot();
    fixture.assert_committed(Slot::B);
}

/// Asserts that the update is rejected with `reason` before anything is written.
fn assert_rejected(fixture: &Fixture, file: &std::path::Path, reason: &str) {
    let (card, running) = (fixture.board.card(), fixture.board.slot());
    let (staged, before) =
        (fixture.assert_committed(running)["staged"].take(), slot_bytes(card, running.other()));
    let output = fixture.update(&[], file);
    println!("{}", all_output(&output));
    assert_eq!(output.status.code(), Some(1), "{}", all_output(&output));
    assert!(all_output(&output).contains(reason), "{}", all_output(&output));
    assert!(slot_bytes(card, running.other()) == before, "nothing is written");
    assert_eq!(
        fixture.assert_committed(running)["staged"],
        staged,
        "the staged update is still valid"
    );
}

#[tier::deep]
fn an_update_that_stays_unhealthy_is_rolled_back() {
    assert_unhealthy_rollback(&mut Fixture::new(Settings::default()));
}

/// In the `rollbacks` suite. By default, `boot_settings` covers a panic during a trial boot.
#[tier::deep]
fn an_update_that_panics_or_is_unreachable_is_rolled_back_with_a_reason() {
    let mut fixture = Fixture::new(Settings::default());
    // No init program and no root device.
    let arguments = "console=ttyAMA0 panic=1 quiet rdinit=/none";
    assert_rolled_back(&mut fixture, arguments, "Kernel panic", "fell back");
    assert_unhealthy_rollback(&mut fixture);
}

fn assert_unhealthy_rollback(fixture: &mut Fixture) {
    // The daemon runs but is unreachable.
    let arguments = format!("{KERNEL_ARGUMENTS} module_blacklist=virtio_net bramble.trial=20");
    assert_rolled_back(fixture, &arguments, API_READY, "the network was unavailable");
}

/// Asserts that an update with these kernel arguments prints `message`, fails and is rolled back.
fn assert_rolled_back(fixture: &mut Fixture, arguments: &str, message: &str, reason: &str) {
    let file = fixture.path("bad.bup");
    write_with_cmdline(&file, arguments);
    let mut was_tried = false;
    let output = fixture.roll_out(&file, |board| {
        was_tried |= board.slot() == Slot::B && board.console().has_printed(message);
    });
    println!("{}", all_output(&output));
    assert!(was_tried, "{}", all_output(&output));
    assert_eq!(output.status.code(), Some(1), "{}", all_output(&output));
    let output_text = all_output(&output);
    let last_line = output_text.lines().last().unwrap_or_default();
    assert!(last_line.contains("rolled back from") && last_line.contains(reason), "{output_text}");
    let status = fixture.assert_committed(Slot::A);
    assert!(status["failure"]["reason"].as_str().is_some_and(|it| it.contains(reason)), "{status}");
    assert_eq!(status["staged"], Value::Null, "{status}");
}

/// Uses firmware without a boot-once flag, where a trial is recorded in two sectors of the card.
#[tier::deep]
fn a_node_rejoins_after_a_power_cut_at_any_step_of_an_update() {
    let mut fixture = Fixture::new(Settings { has_no_flag: true, ..Settings::default() });
    assert_eq!(fixture.status()["backend"], "counted");
    fixture.board.cut_power();
    // Overwrite the slot, so that the update has to write every chunk.
    let extent = fixture.board.card().extent(Slot::B.partition());
    let length = usize::try_from(extent.length).expect("a length within usize");
    fixture.board.card().overwrite(Slot::B.partition(), 0, length);
    fixture.board.boot();
    fixture.assert_committed(Slot::A);

    cut_while_writing(&mut fixture);
    assert_eq!(fixture.assert_committed(Slot::A)["staged"], Value::Null);

    let output = fixture.update(&["--send-only"], &valid_update());
    assert!(output.status.success(), "{}", all_output(&output));
    fixture.board.cut_power();
    fixture.board.boot();
    assert!(fixture.assert_committed(Slot::A)["staged"].is_string(), "the update is still staged");

    cut_while_arming(&mut fixture);
    assert!(cut_and_roll_back(&mut fixture, cut_on_trial), "the node was on trial");

    // Cut at the commit, before the node reports it.
    let mut is_cut = false;
    let output = fixture.roll_out(&valid_update(), |board| {
        if !is_cut && board.slot() == Slot::B && default_slot(board.card()) == Slot::B {
            // A counted trial starts by making the old slot the default.
            is_cut = !is_armed(board.card());
            if is_cut {
                board.cut_power();
                board.start();
            }
        }
    });
    println!("{}", all_output(&output));
    assert!(is_cut && output.status.success(), "{}", all_output(&output));
    assert_eq!(fixture.assert_committed(Slot::B)["failure"], Value::Null);
}

fn cut_while_writing(fixture: &mut Fixture) {
    let file = valid_update();
    let file = file.to_str().expect("a UTF-8 path");
    let Fixture { board, observer, .. } = fixture;
    let start = board.card().extent(Slot::B.partition()).start + (32 << 20);
    let before = board.card().read_bytes(start, 4096);
    let output = thread::scope(|scope| {
        let client = scope.spawn(|| observer.try_bramble(&["os", "update", "--send-only", file]));
        let is_written = || board.card().read_bytes(start, 4096) != before;
        wait_for("the slot is being written", BOOT, || observer.diagnostics(), is_written);
        board.cut_power();
        client.join().expect("the client runs")
    });
    println!("{}", all_output(&output));
    assert!(!output.status.success(), "{}", all_output(&output));
    board.boot();
}

/// Cuts the power as soon as the trial is recorded on the card. If the trial boot starts anyway, it
/// is interrupted too.
fn cut_while_arming(fixture: &mut Fixture) {
    let mut is_cut = false;
    cut_and_roll_back(fixture, |board| {
        if !is_cut && is_armed(board.card()) {
            is_cut = true;
            board.cut_power();
            board.start();
            println!("cut while arming: slot {} booted", board.slot());
        }
        is_cut && cut_on_trial(board)
    });
    assert!(is_cut, "a trial was armed");
}

/// Cuts the power during the trial boot, after the node has rejoined and before the commit.
fn cut_on_trial(board: &mut Machine) -> bool {
    let is_on_trial = board.slot() == Slot::B;
    if is_on_trial {
        board.console().wait_for(API_READY, BOOT);
        thread::sleep(COMMIT_AFTER / 3);
        board.cut_power();
        board.start();
    }
    is_on_trial
}

/// Rolls out the good update while `cut` prevents its commit. Returns whether `cut` fired.
fn cut_and_roll_back(fixture: &mut Fixture, mut cut: impl FnMut(&mut Machine) -> bool) -> bool {
    let mut was_cut = false;
    let output = fixture.roll_out(&valid_update(), |board| was_cut |= cut(board));
    println!("{}", all_output(&output));
    assert_eq!(output.status.code(), Some(1), "{}", all_output(&output));
    assert!(all_output(&output).contains("rolled back from"), "{}", all_output(&output));
    let status = fixture.assert_committed(Slot::A);
    assert!(status["failure"].is_object(), "{status}");
    was_cut
}
