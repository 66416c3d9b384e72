//! A card with one bad block of metadata, with the image's own kernel, e2fsck and quotas.

use std::{fs, path::Path};

use serde_json::Value;

use crate::{
    card::{Card, DATA},
    command::{all_output, run},
    inspect::run_on_with,
    machine::{BOOT, Machine},
    observer::{Node, Observer},
    one_board::BOOTSTRAPPING,
    segment::Segment,
};

const VOLUME: [&str; 2] = ["--mount", "type=volume,source=photos,target=/data"];
const WRITE: &str = "mkdir /data/2026 && echo irreplaceable >/data/2026/photo && sync";
const FILES: &str = "/bramble/volumes/photos/data";
/// The debugfs command that prints the inode of the node's identity.
const IDENTITY: &str = "imap /bramble/peering/identity";
const BLOCK: usize = 4096;

fn board_with_a_volume(segment: &Segment) -> (Machine, Observer, Node) {
    let mut board = Machine::new(segment, 1);
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let observer = Observer::join(segment, 1);
    observer.load_busybox();
    let node = observer.machine_at(&board.address());
    run_on_with(&observer, &node, &VOLUME, WRITE);
    (board, observer, node)
}

/// The number after `before` in the output of a debugfs command.
fn block(card: &Card, command: &str, before: &str) -> u64 {
    let output = card.inspect_data(command);
    let rest = output.split_once(before).unwrap_or_else(|| panic!("{before}: {output}")).1;
    let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next().unwrap_or_default();
    digits.parse().unwrap_or_else(|_| panic!("{command}: {output}"))
}

fn directory_block(card: &Card, path: &str) -> u64 {
    block(card, &format!("bmap {path} 0"), "")
}

/// Where the photo is below `/bramble/volumes`.
fn find_photo(card: &Card, scratch: &Path) -> String {
    card.extract_directory("/bramble/volumes", scratch);
    let found = run("grep", &["-rlx", "irreplaceable", scratch.to_str().expect("a UTF-8 path")]);
    fs::remove_dir_all(scratch).expect("remove the copy");
    found
}

#[tier::deep]
fn every_metadata_area_is_repaired_and_the_volume_stays_reachable() {
    let segment = Segment::new();
    let (mut board, observer, _) = board_with_a_volume(&segment);
    drop(observer);
    board.cut_power();
    board.card().replay_journal();
    let intact = Card::copy(board.card().path(), &segment.directory().join("intact.img"), None);
    let identity = intact.inspect_data(IDENTITY);
    assert!(identity.contains("located at block"), "{identity}");
    let areas = [
        ("superblock", 0),
        ("group descriptors", 1),
        ("block bitmap", block(&intact, "stats", "block bitmap at ")),
        ("inode bitmap", block(&intact, "stats", "inode bitmap at ")),
        ("first inodes", block(&intact, "imap <2>", "at block ")),
        ("journal", directory_block(&intact, "<8>")),
        ("quota file", directory_block(&intact, "<12>")),
        ("root directory", directory_block(&intact, "/")),
        ("data directory", directory_block(&intact, "/bramble")),
    ];
    for (area, block) in areas {
        let card = Card::copy(intact.path(), board.card().path(), None);
        card.overwrite(DATA, block * BLOCK as u64, BLOCK);
        let mut console = board.start();
        console.wait_for("updated status.txt", BOOT);
        // The kernel may notice a damaged bitmap only after the daemon has started.
        if console.has_printed("stage=Failed") {
            console.wait_for("rebooting to repair it", BOOT);
            board.wait_for_exit(BOOT);
            console = board.boot();
            console.wait_for("updated status.txt", BOOT);
        }
        let problems = console.problems().join("\n");
        println!("{area}: {problems}");
        assert!(!console.has_printed("from memory"), "{area}: {problems}");
        board.cut_power();
        assert_eq!(card.inspect_data(IDENTITY), identity, "{area}: {problems}");
        if problems.contains("was repaired") {
            assert_eq!(card.check_data(), Ok(()), "{area}");
            assert!(card.inspect_data("features").contains("has_journal"), "{area}");
            let photo = find_photo(&card, &segment.directory().join("volumes"));
            assert!(photo.trim_end().ends_with("/photos/data/2026/photo"), "{area}: {photo}");
        } else {
            // The kernel reads a bitmap only when it allocates from that group.
            assert!(area.ends_with("bitmap"), "{area} was not noticed: {}", console.tail());
        }
    }
}

/// The ID of the repair's entry for a volume.
fn entry(observer: &Observer, is_wanted: impl Fn(&str) -> bool) -> Option<String> {
    let listing = observer.get("/bramble/trash")?;
    let has_volume = |entry: &&Value| entry["Items"][0]["Volume"].as_str().is_some_and(&is_wanted);
    let entry = listing["Entries"]
        .as_array()?
        .iter()
        .find(|entry| entry["Cause"] == "repair" && has_volume(entry))?;
    Some(entry["ID"].as_str()?.to_owned())
}

#[tier::deep]
fn an_application_waits_for_a_volume_that_a_repair_has_displaced() {
    let segment = Segment::new();
    let (mut board, observer, node) = board_with_a_volume(&segment);
    let line = "ls /data/*o* /data/*/*o* 2>/dev/null | grep -q . || touch /data/started-empty; sync; exec sleep 100000";
    observer.serve("album", &VOLUME, line);
    let bramble = |arguments: &[&str]| {
        let output = observer.try_bramble(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", all_output(&output));
        all_output(&output)
    };
    // First the volume loses its name, and then its directory loses its entries.
    for (directory, is_whole) in [("/bramble/volumes", true), (FILES, false)] {
        observer.wait("the application runs", || observer.running("album").len() == 1);
        board.cut_power();
        board.card().replay_journal();
        let block = directory_block(board.card(), directory);
        board.card().overwrite(DATA, block * BLOCK as u64, BLOCK);
        board.boot().wait_for("session opened", BOOT);
        let is_wanted =
            |name: &str| if is_whole { name == "photos" } else { name.starts_with("lost+found/#") };
        observer.wait("the files are in the trash", || entry(&observer, is_wanted).is_some());
        observer.wait("the repair and the waiting application are problems", || {
            let problems = observer.get("/bramble/problems").unwrap_or_default().to_string();
            problems.contains("repaired_files") && problems.contains("album")
        });
        assert_eq!(observer.running("album"), Vec::<String>::new());
        println!("{}{}", bramble(&["problems"]), bramble(&["trash"]));
        let id = entry(&observer, is_wanted).expect("the entry");
        if is_whole {
            assert_eq!(bramble(&["trash", "cat", &format!("{id}:/2026/photo")]), "irreplaceable\n");
            bramble(&["trash", "restore", &id]);
        } else {
            assert_eq!(entry(&observer, |name| name == "photos"), None, "it would be empty");
            assert!(!observer.try_bramble(&["trash", "restore", &id]).status.success());
            bramble(&["trash", "restore", &id, "--to", "photos"]);
        }
        observer.wait("the application runs", || observer.running("album").len() == 1);
        let files =
            run_on_with(&observer, &node, &VOLUME, "sync; find /data -type f | xargs grep -c irre");
        assert_eq!(files, "1", "only the photo is there");
    }
}
