//! Bulk work on boards with one processor costs no heartbeat, and does not delay a failover.

use std::{fs, time::Instant};

use super::{damage::settle, update::outcome};
use crate::{
    replication::{
        cluster::Cluster,
        ledger,
        speed::longest_gap,
        workload::{REPLICATED, UPLOADS, VOLUME, service},
    },
    rng::fresh_seed,
};

/// What the leader logs.
const MARKED_DOWN: &str = "marked a node as down";
/// One of two failovers may include an election, and the speed of emulation varies.
const FAILOVER_MARGIN_SECONDS: f64 = 7.0;

/// A small replicated volume, a plain one, a stack directory and a host path.
fn compose(command: &str) -> String {
    let mounts = "data:/data', 'photos:/photos', './uploads:/uploads', '/opt/app:/conf";
    let service = service(mounts, command);
    let volumes = format!("{{data: {REPLICATED}, photos: {{}}}}");
    format!("services:\n  db:\n{service}    restart: always\nvolumes: {volumes}\n")
}

pub(super) fn marked_down(cluster: &Cluster) -> Vec<String> {
    cluster.boards.values().flat_map(|board| board.console().lines_with(MARKED_DOWN)).collect()
}

fn in_photos(cluster: &Cluster, script: &str) -> String {
    cluster.shell(cluster.wait_for_write(), &format!("enter_data && cd ../photos && {script}"))
}

fn healthy_volumes(cluster: &Cluster) -> usize {
    let all = cluster.get(1, "/bramble/replicated-volumes");
    all.as_array().into_iter().flatten().filter(|volume| volume["State"] == "healthy").count()
}

#[tier::deep]
fn protecting_backing_up_and_updating_four_volumes_marks_no_node_down() {
    let cluster =
        Cluster::start_with(fresh_seed(), |_, _, settings| settings.card_bytes = Some(4 << 30));
    cluster.ledger.state().is_spread = true;
    fs::create_dir(cluster.segment.directory().join("uploads")).expect("create the directory");
    cluster.deploy("app", &compose(ledger::COMMAND));
    let checksum = in_photos(&cluster, "head -c 4000000 /dev/urandom >photo && md5sum photo");
    cluster.settle();
    let before = marked_down(&cluster);
    let started = Instant::now();
    let check = |stage: &str| {
        println!("{stage} ended after {:.0?}", started.elapsed());
        assert_eq!(marked_down(&cluster), before, "during {stage}");
    };

    cluster.bramble("stack protect --yes --detach app");
    for count in 2..=4 {
        cluster
            .wait(&format!("{count} volumes are healthy"), || healthy_volumes(&cluster) >= count);
    }
    cluster.wait_for_write();
    check("the protection");

    cluster.bramble("stack backup app");
    check("the backup");

    let file = cluster.segment.directory().join("app.yml");
    fs::write(&file, compose(&format!("true; {}", ledger::COMMAND))).expect("write the file");
    let tasks = cluster.ledger.state().tasks;
    cluster.bramble(&format!("stack update app -c {} --yes --detach --monitor 5s", file.display()));
    cluster.wait("the new version runs", || cluster.ledger.state().tasks > tasks);
    assert_eq!(outcome(&cluster, 1)["State"], "succeeded");
    check("the update");

    assert_eq!(in_photos(&cluster, "md5sum photo && rm photo"), checksum);
    cluster.bramble("volume restore app_photos --latest --stop");
    assert_eq!(in_photos(&cluster, "md5sum photo"), checksum);
    cluster.audit();
    check("the restore");
}

/// Cuts the primary's power, and returns the seconds without a commit.
fn fail_over(cluster: &mut Cluster, primary: u8) -> f64 {
    let survivor = cluster.other(primary);
    let first = cluster.rows() - 1;
    cluster.cut_power(primary);
    assert!(cluster.continues_on(survivor), "the surviving copy was stale");
    let outage = longest_gap(cluster, first);
    cluster.audit();
    outage
}

/// Neither survivor has run the task since it booted, so the two failovers are comparable.
#[tier::deep]
fn a_verification_does_not_delay_a_failover() {
    let mut cluster = Cluster::start(fresh_seed());
    cluster.deploy_group();
    let primary = settle(&cluster);
    let settled = fail_over(&mut cluster, primary);
    let was_logged = cluster.boards[&cluster.other(primary)].console().has_printed(MARKED_DOWN);

    cluster.repair();
    cluster.wait_for_voters();
    let primary = cluster.settle();
    for volume in [VOLUME, UPLOADS, "app_conf"] {
        cluster.bramble(&format!("volume verify --detach {volume}"));
    }
    let count = cluster.until("a verification runs", || {
        cluster.try_shell(cluster.other(primary), "grep -c cs:Verify /proc/drbd")
    });
    assert_eq!(count, "1", "volumes are verified one at a time");
    let verifying = fail_over(&mut cluster, primary);
    println!("a failover took {settled:.1} s at rest, and {verifying:.1} s during a verification");
    assert!(verifying < settled + FAILOVER_MARGIN_SECONDS);
    // The other test relies on this line. The witness may have led during one of the failovers.
    assert!(
        was_logged || cluster.boards[&cluster.other(primary)].console().has_printed(MARKED_DOWN)
    );
}
