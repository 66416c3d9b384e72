//! Worn cards and full volumes, under a database with three volumes of unequal size.

use std::{fs::File, os::unix::fs::FileExt, path::Path, time::Instant};

use super::{DIRECTORY, deploy_directory, expect_output, list_files};
use crate::{
    faulty_card::Disk,
    replication::{
        cluster::{Cluster, name},
        witness,
        workload::{REPLICATED, UPLOADS, VOLUME},
    },
    rng::fresh_seed,
};

const SUPERBLOCK_KIB: u32 = 1;
const PHOTO: &str = "THE-ONLY-PHOTO";

#[tier::deep]
fn a_group_survives_corrupt_hung_and_full_disks() {
    let mut cluster = Cluster::start(fresh_seed());
    cluster.deploy_group();
    // The command's own text must not look like the photo on the card.
    in_uploads(&cluster, &format!("echo {} | tr a-z A-Z >photo.jpg; sync", PHOTO.to_lowercase()));
    // Each node hangs once, because one of them is the leader.
    for fault in [hang, hang, corrupt_primary, fill, fail_takeover] {
        fault(&mut cluster);
        cluster.repair();
        assert_eq!(in_uploads(&cluster, "cat photo.jpg"), PHOTO);
        cluster.audit();
        cluster.wait_for_voters();
    }
}

/// That happens if the primary loses power just before it records the end of a resync, and the other
/// copy is then promoted to put its files in the trash.
#[tier::deep]
fn a_stale_copy_that_seems_newer_than_the_primary_is_resynced() {
    let mut cluster = Cluster::start(fresh_seed());
    cluster.deploy_database(REPLICATED);
    let primary = cluster.settle();
    let secondary = cluster.other(primary);
    for other in [name(primary), witness::NAME.to_owned()] {
        cluster.segment.block(&name(secondary), &other);
        cluster.segment.block(&other, &name(secondary));
    }
    assert!(cluster.continues_on(primary));
    cluster.wait("the primary has dropped the secondary", || {
        cluster.shell(primary, "cat /proc/drbd").contains("UpToDate/DUnknown C r")
    });
    let generation = cluster.shell(primary, "print_generation");
    cluster.shell(secondary, &format!("succeed_generation {generation}"));

    cluster.repair();
    assert_eq!(cluster.settle(), primary);
    assert!(cluster.boards[&primary].console().has_printed("but I am primary"));
    cluster.audit_copies();
}

#[tier::deep]
fn an_unverified_copy_leaves_the_files_that_it_overwrites_in_the_trash() {
    let mut cluster = Cluster::start(fresh_seed());
    deploy_directory(&cluster, 1);
    cluster.bramble(&format!("volume replicate {DIRECTORY} --size 32m"));
    let good = verified_primary(&cluster);
    let damaged = cluster.other(good);
    let write = format!("echo {} | tr a-z A-Z >photo.jpg; sync", PHOTO.to_lowercase());
    cluster.shell(good, &format!("enter_files && {write}"));
    let read = "enter_files && cat photo.jpg";

    println!("both nodes lose power, and the damaged secondary returns first");
    assert_eq!(verified_primary(&cluster), good);
    cluster.cut_power(good);
    cluster.cut_power(damaged);
    damage_photo(cluster.boards[&damaged].card().path());
    let entry = return_first(&mut cluster, damaged);
    assert!(cluster.shell(damaged, read).starts_with('?'));
    cluster.bramble(&format!("volume move {DIRECTORY} {}", name(good)));
    assert_eq!(verified_primary(&cluster), good);
    cluster.bramble(&format!("trash restore {entry}"));
    assert_eq!(cluster.shell(verified_primary(&cluster), read), PHOTO);

    println!("both nodes lose power, the primary returns first, and the secondary lacks space");
    cluster.shell(damaged, "leave_free 16 && sync");
    cluster.cut_power(damaged);
    cluster.cut_power(good);
    cluster.power_on(good);
    assert_eq!(list_files(&cluster).0, good);
    cluster.repair();
    let consent = format!("volume repair {DIRECTORY} --keep {}", name(good));
    cluster.wait("a problem asks for consent", || {
        cluster.fetch(good, "/bramble/problems").contains(&consent)
    });
    // The status omits the question if a busy node does not respond in time.
    cluster.wait("the volume is degraded until then", || {
        let status = cluster.status(good, DIRECTORY);
        status["State"] == "degraded" && status["Message"].to_string().contains(&consent)
    });
    cluster.bramble(&consent);
    assert_eq!(verified_primary(&cluster), good);
    assert_eq!(cluster.shell(good, read), PHOTO);
}

/// Lets `node` serve the directory before the other one starts. Returns the ID of the newest entry
/// of a resync, which must have the intact photo.
fn return_first(cluster: &mut Cluster, node: u8) -> String {
    cluster.power_on(node);
    assert_eq!(list_files(cluster).0, node);
    cluster.repair();
    assert_eq!(verified_primary(cluster), node);
    let entry = cluster.until("the trash has the overwritten copy", || {
        let listing = cluster.get(node, "/bramble/trash");
        let entry = listing["Entries"].as_array()?.iter().find(|entry| {
            entry["Cause"] == "resync" && entry["Items"][0]["Hostname"] != name(node)
        })?;
        entry["ID"].as_str().map(str::to_owned)
    });
    let photo = cluster.bramble(&format!("trash cat {entry}:photo.jpg"));
    assert!(photo.contains(PHOTO), "{photo}");
    entry
}

/// Waits until the directory has two equal copies, and returns the node that serves it.
fn verified_primary(cluster: &Cluster) -> u8 {
    cluster.until("the directory is healthy", || cluster.healthy_epoch());
    cluster.wait_for_voters();
    cluster.wait("the directory is verified", || {
        let status = cluster.status(1, DIRECTORY);
        status["State"] == "healthy"
            && status["IsVerifying"] == false
            && status["VerifiedAt"].is_string()
    });
    list_files(cluster).0
}

/// Waits until all volumes are verified, and returns the primary.
pub(super) fn settle(cluster: &Cluster) -> u8 {
    for volume in [VOLUME, UPLOADS, "app_conf"] {
        cluster.wait(&format!("{volume} is verified"), || {
            let status = cluster.status(1, volume);
            status["State"] == "healthy"
                && status["IsVerifying"] == false
                && status["VerifiedAt"].is_string()
        });
    }
    cluster.wait_for_write()
}

fn in_uploads(cluster: &Cluster, script: &str) -> String {
    cluster.shell(settle(cluster), &format!("enter_data && cd ../uploads && {script}"))
}

/// The page cache still has the right bytes, so only a read from the card finds the damage.
fn corrupt_primary(cluster: &mut Cluster) {
    let primary = settle(cluster);
    damage_photo(cluster.boards[&primary].card().path());
    let report = cluster.try_bramble(&format!("volume verify {UPLOADS}")).unwrap_err();
    assert!(report.contains("4 KiB of photo.jpg"), "{report}");
    expect_output(cluster, "why", "volume repair");
    assert!(cluster.shell(primary, "enter_data && cat ../uploads/photo.jpg").starts_with('?'));
    let good = name(cluster.other(primary));
    println!("{}", cluster.bramble(&format!("volume repair {UPLOADS} --keep {good}")));
}

/// Changes the first byte of the block that starts with the photo.
fn damage_photo(card: &Path) {
    let (card, mut block) = (File::options().read(true).write(true).open(card).unwrap(), [0; 4096]);
    let offset = (0..).step_by(block.len()).find(|offset| {
        card.read_exact_at(&mut block, *offset).expect("the photo is on the card");
        block.starts_with(PHOTO.as_bytes())
    });
    card.write_all_at(b"?", offset.unwrap()).unwrap();
}

/// A restore needs space for the old and the new files.
fn fill(cluster: &mut Cluster) {
    println!("filling {UPLOADS}");
    let write = "dd if=/dev/urandom of=large bs=1M count=19 status=none && md5sum large";
    let checksum = in_uploads(cluster, write);
    let primary = settle(cluster);
    // The volume holds a third of the rows, and the restore would undo those after the backup.
    cluster.ledger.state().is_paused = true;
    cluster.audit();
    cluster.bramble("stack backup app --to board1/backups:");
    cluster.shell(primary, "enter_data && cd ../uploads && echo changed >>large");
    assert_eq!(cluster.status(1, UPLOADS)["Size"], 40 << 20);
    cluster.bramble(&format!("volume restore {UPLOADS} --latest --stop"));
    cluster.ledger.state().is_paused = false;
    assert_eq!(cluster.status(1, UPLOADS)["Size"], 168 << 20);
    assert_eq!(in_uploads(cluster, "md5sum large"), checksum);
    cluster.bramble(&format!("volume verify {UPLOADS}"));
}

fn fail_takeover(cluster: &mut Cluster) {
    let primary = settle(cluster);
    cluster.shell(cluster.other(primary), &format!("damage_copy {SUPERBLOCK_KIB}"));
    cluster.cut_power(primary);
    expect_output(cluster, &format!("why {VOLUME}"), "is current, and resumes");
}

fn hang(cluster: &mut Cluster) {
    let (primary, started) = (settle(cluster), Instant::now());
    cluster.boards[&primary].set_disk(Disk::Hung);
    assert!(cluster.continues_on(cluster.other(primary)));
    println!("a hung card failed over after {:.1?}", started.elapsed());
}
