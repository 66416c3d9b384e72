//! A user's path from Raspberry Pi Imager to an updated cluster. `tests/browser/first_use.py` has
//! the steps. This file provides its boards: board N has power while the file `boardN.on` exists.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use bramble_host::slot::Slot;
use bramble_tests::figures;

use crate::{
    busybox,
    card::{Card, SETTINGS},
    command::{test_input, wait_every},
    computer::Computer,
    machine::{BOOT, Machine, Model, Settings},
    segment::Segment,
};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/browser/first_use.py");
/// The files that Imager adds to a card.
const CUSTOMIZATION: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/imager");
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[tier::release]
fn three_identical_cards_become_a_cluster_that_fails_over_and_updates() {
    let segment = Segment::new();
    let (directory, computer) = (segment.directory(), Computer::new(&segment));
    println!("console logs and screenshots: {}", directory.display());
    busybox::write_image(Model::Virt, &[], &directory.join("busybox.tar"));
    let image = test_input("BRAMBLE_RELEASED_IMAGE");
    let mut boards = [1, 2, 3].map(|number| {
        let mut board = flash(&segment, number, &image, Settings::default());
        // A Pi has no battery, so its clock starts at the build date.
        board.set_clock("1970-01-01");
        board
    });
    let mut command =
        computer.command("python3", &["-uB", SCRIPT, &directory.display().to_string()]);
    let mut browser = command.spawn().expect("nsenter starts");
    while browser.try_wait().expect("a child process").is_none() {
        supply_power(directory, &mut boards);
    }
    let status = browser.wait().expect("a child process");
    let hold = Duration::from_secs(figures::length("BRAMBLE_FIRST_USE_HOLD", 0));
    if !status.success() && !hold.is_zero() {
        println!("the boards stay up; to resume, append the name of a step to: {command:?}");
        let started = Instant::now();
        while started.elapsed() < hold {
            supply_power(directory, &mut boards);
        }
    }
    assert!(status.success(), "a step in the browser failed");
    assert_eq!(boards.each_ref().map(Machine::slot), [Slot::B; 3]);
}

#[tier::deep]
fn a_new_card_serves_the_sign_in_page() {
    let segment = Segment::new();
    let computer = Computer::new(&segment);
    let settings = Settings { counts_instructions: true, ..Settings::default() };
    let mut board = flash(&segment, 1, &Model::Virt.image(), settings);
    // The RTC then counts the seconds since power-on, on the instruction clock.
    board.set_clock("1970-01-01,clock=vm");
    board.boot();
    let page = || computer.browse("http://bramble.local", &["--location"]).1;
    let is_served = || page().contains(r#"id="sign-in""#);
    wait_every(POLL_INTERVAL, "the sign-in page is served", BOOT * 2, page, is_served);
    let seconds = board.read_clock();
    assert!((1..3600).contains(&seconds), "the RTC does not count from power-on: {seconds}");
    figures::record("sign-in-page", f64::from(seconds + 1), "s");
}

/// A board whose card has only the image and Imager's settings.
fn flash(segment: &Segment, number: u8, image: &Path, settings: Settings) -> Machine {
    let size = settings.card_bytes;
    let board = Machine::with(segment, number, Settings { image: Some(image.into()), ..settings });
    // Writing the image again removes the tests' cluster key.
    let card = Card::copy(image, board.card().path(), size);
    for name in ["firstrun.sh", "cmdline.txt"] {
        let content = fs::read(Path::new(CUSTOMIZATION).join(format!("{name}.in")));
        card.write_file(SETTINGS, name, &content.expect("a fixture"));
    }
    board
}

fn supply_power(directory: &Path, boards: &mut [Machine]) {
    for (board, number) in boards.iter_mut().zip(1..) {
        if !directory.join(format!("board{number}.on")).exists() {
            board.cut_power();
        } else if !board.has_power() {
            board.start();
        } else if board.has_exited() {
            board.follow_reboot();
        }
    }
    thread::sleep(POLL_INTERVAL);
}
