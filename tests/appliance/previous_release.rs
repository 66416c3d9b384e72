//! A card flashed with the previous release takes this one as an update.

use bramble_host::slot::Slot;

use crate::{
    card::Card,
    command::{all_output, test_input},
    inspect::run_on_with,
    machine::{BOOT, Machine, Model, Settings},
    segment::Segment,
    updates::Fixture,
};

/// What the previous release logs when it bootstraps a cluster.
const BOOTSTRAPPING: &str = "founding a cluster";

/// The previous release on a Raspberry Pi with 2 GB or more cannot reach the firmware's flag, and
/// counts its trial on the card.
#[tier::release]
fn the_previous_release_updates_with_a_counted_trial() {
    updates(true);
}

#[tier::release]
fn the_previous_release_updates_with_the_tryboot_flag() {
    updates(false);
}

#[tier::release]
fn the_raspberry_pi_image_has_the_slots_of_the_previous_release() {
    let directory = tempfile::tempdir().expect("create a directory");
    let old =
        Card::copy(&test_input("BRAMBLE_PREVIOUS_IMAGE"), &directory.path().join("old"), None);
    let new = Card::copy(&Model::Pi3.image(), &directory.path().join("new"), None);
    for partition in 1..=3 {
        assert_eq!(old.extent(partition), new.extent(partition));
    }
}

fn updates(has_no_flag: bool) {
    let image = Some(test_input("BRAMBLE_PREVIOUS_IMAGE"));
    let settings = Settings { model: Model::Pc, image, has_no_flag, ..Settings::default() };
    let segment = Segment::new();
    let mut board = Machine::with(&segment, 1, settings);
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let mut fixture = Fixture::of(segment, board);
    fixture.observer.load_busybox_for(Model::Pc);
    let volume = ["--mount", "source=photos,target=/photos"];
    let in_volume =
        |fixture: &Fixture, line| run_on_with(&fixture.observer, &fixture.node, &volume, line);
    in_volume(&fixture, "echo irreplaceable > /photos/one; sync");
    let table = |fixture: &Fixture| [1, 2, 3, 4].map(|number| fixture.board.card().extent(number));
    let partitions = table(&fixture);

    let output = fixture.roll_out(&test_input("BRAMBLE_UPDATE_QEMU_X86_64"), |_| {});
    assert!(output.status.success(), "{}", all_output(&output));
    fixture.assert_committed(Slot::B);
    fixture.board.cut_power();
    fixture.board.boot();
    assert!(fixture.assert_committed(Slot::B)["failure"].is_null());
    assert_eq!(table(&fixture), partitions);
    assert!(in_volume(&fixture, "cat /photos/one").contains("irreplaceable"));
    assert_eq!(fixture.board.console().problems(), Vec::<String>::new());
}
