//! Power cuts during backups to a repository. The board's card loses unflushed writes, and the
//! observer is the other node.

use std::{
    path::{Path, PathBuf},
    thread,
};

use crate::{
    command::{random_hex, run, wait_for},
    library::Library,
    machine::{BOOT, Machine, Settings},
    observer::{NAME, Observer, WAIT_TIMEOUT},
    one_board::BOOTSTRAPPING,
    segment::Segment,
};

/// The new data of an interrupted backup, which fills about six packs.
const ADDED_BYTES: u64 = 24 << 20;
/// More than two packs. A pack is sent only after the previous one is stored.
const CUT_AFTER_BYTES: u64 = 11 << 20;

#[tier::deep]
fn every_listed_backup_restores_after_its_source_loses_power() {
    let segment = Segment::new();
    let mut board = start(&segment);
    let observer = Observer::join(&segment, 1);
    let source = observer.machine_at(&board.address()).hostname;
    let mut library = Library::create(&segment, &observer, &source, &format!("{NAME}/vault:"), 2);
    let target = observer.volume_directory("vault");

    cut_during_backup(&mut board, &observer, &library);
    assert_interrupted(&library, &target);
    restart(&mut board, &observer);
    library.check(&target);

    library.back_up();
    library.check(&target);
}

#[tier::deep]
fn every_listed_backup_restores_after_its_target_loses_power() {
    let segment = Segment::new();
    let mut board = start(&segment);
    let observer = Observer::join(&segment, 1);
    let holder = observer.machine_at(&board.address()).hostname;
    // The source retries the interrupted backup by itself, which must not expire one during a check.
    let mut library = Library::create(&segment, &observer, NAME, &format!("{holder}/vault:"), 20);

    cut_during_backup(&mut board, &observer, &library);
    let target = copy_target(&segment, &board);
    assert_interrupted(&library, &target);
    restart(&mut board, &observer);
    library.check(&target);

    library.back_up();
    board.cut_power();
    let target = copy_target(&segment, &board);
    restart(&mut board, &observer);
    library.check(&target);
    library.back_up();
}

fn start(segment: &Segment) -> Machine {
    let settings = Settings { processors: 2, has_faulty_card: true, ..Settings::default() };
    let mut board = Machine::with(segment, 1, settings);
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    board
}

fn restart(board: &mut Machine, observer: &Observer) {
    board.boot();
    observer.wait_for_machines(1);
}

fn cut_during_backup(board: &mut Machine, observer: &Observer, library: &Library<'_>) {
    library.add_file(ADDED_BYTES);
    let threshold = observer.transferred_bytes() + CUT_AFTER_BYTES;
    thread::scope(|scope| {
        let backup =
            scope.spawn(|| observer.try_bramble(&["volume", "backup", library.name(), "--now"]));
        wait_for("packs are sent", WAIT_TIMEOUT, String::new, || {
            backup.is_finished() || observer.transferred_bytes() > threshold
        });
        assert!(!backup.is_finished(), "the backup ended before the cut: {:?}", backup.join());
        board.cut_power();
        observer.interrupt();
    });
}

/// Proves that the cut came after the backup's first pack and before its last.
fn assert_interrupted(library: &Library<'_>, target: &Path) {
    let packs = library.repository(target).join("data").display().to_string();
    let sizes = run("find", &[&packs, "-type", "f", "-printf", "%s\n"]);
    let stored: u64 = sizes.lines().map(|size| size.parse::<u64>().expect("a size")).sum();
    assert!((2 << 20..ADDED_BYTES).contains(&stored), "the packs have {stored} bytes");
    assert!(library.ends_with_last_backup(target), "the cut changed the newest backup");
}

/// Reads the target from the card as the cut left it, before Bramble can repair anything.
fn copy_target(segment: &Segment, board: &Machine) -> PathBuf {
    let directory = segment.directory().join(format!("vault{}", random_hex(4)));
    board.card().extract_directory("/bramble/volumes/vault/data", &directory);
    directory.join("data")
}
