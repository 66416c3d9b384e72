//! Cards of earlier releases take this one as an OS update, while a client writes to their
//! replicated volumes.

use std::{
    thread,
    time::{Duration, Instant},
};

use bramble_host::slot::Slot;

use super::{
    cluster::{Cluster, name},
    probe,
};
use crate::{
    command::{test_input, wait_for},
    machine::{API_READY, BOOT},
    rng::fresh_seed,
};

/// The timeout for a drain, and for a trial boot.
const TIMEOUT: Duration = Duration::from_secs(600);
/// A trial is committed no sooner than 60 s after its API is ready.
const BEFORE_COMMIT: Duration = Duration::from_secs(50);

/// The kernels that a node ran before and after the update.
struct Kernels {
    old: String,
    new: String,
}

#[tier::release]
fn cards_of_80ea70ae_update_and_fall_back_with_every_row() {
    update_and_fall_back();
}

#[tier::release]
fn cards_of_db183701_update_and_fall_back_with_every_row() {
    let kernels = update_and_fall_back();
    assert_ne!(kernels.old, kernels.new, "two kernels must have replicated to each other");
}

fn update_and_fall_back() -> Kernels {
    let mut cluster = Cluster::start_with(fresh_seed(), |_, _, settings| {
        settings.image = Some(test_input("BRAMBLE_PREVIOUS_IMAGE"));
    });
    cluster.deploy_group();
    let last = cluster.settle();
    let first = cluster.other(last);
    let copies = |cluster: &Cluster| {
        cluster
            .on_both(|it| cluster.shell(it, "cat /proc/1/root/data/bramble/replicas/*/copy.json"))
    };
    let before = copies(&cluster);
    let old_kernel = runs(&cluster, last, Slot::A);

    assert!(update(&mut cluster, first, |_| {}), "the first update failed");
    let new_kernel = runs(&cluster, first, Slot::B);

    // During the last node's trial, every member runs the new release.
    let is_committed = update(&mut cluster, last, |cluster| {
        println!("rows were replicated during the trial: {}", replicates_in_trial(cluster, last));
        cluster.cut_power(last);
        cluster.power_on(last);
        assert_eq!(cluster.boards[&last].slot(), Slot::A, "the power cut came after the commit");
    });
    assert!(!is_committed, "the rollout did not report the fallback");
    assert_eq!(runs(&cluster, last, Slot::A), old_kernel);

    println!("the old release serves its copy alone");
    cluster.cut_power(first);
    assert!(cluster.continues_on(last), "the copy of board{last} is stale");
    cluster.audit();
    cluster.repair();
    runs(&cluster, first, Slot::B);

    assert!(update(&mut cluster, last, |_| {}), "the repeated update failed");
    assert_eq!(runs(&cluster, last, Slot::B), new_kernel);
    assert_eq!(copies(&cluster), before, "a copy was created again");
    println!("{}", cluster.bramble("volume verify app_data"));
    Kernels { old: old_kernel, new: new_kernel }
}

/// Waits until a new row has reached the node's copies, or its trial is about to be committed.
fn replicates_in_trial(cluster: &Cluster, node: u8) -> bool {
    let (deadline, mut mark) = (Instant::now() + BEFORE_COMMIT, None);
    while let Some(left) = deadline.checked_duration_since(Instant::now()) {
        if mark.is_none() && probe::run(&cluster.segment, node, "is_in_sync", left).is_ok() {
            mark = Some(cluster.ledger.state().sent);
        }
        if mark.is_some_and(|mark| cluster.ledger.writer_after(mark).is_some()) {
            return true;
        }
        thread::sleep(Duration::from_millis(500));
    }
    false
}

/// Runs `bramble os update` for one node, and returns whether it succeeded.
fn update(cluster: &mut Cluster, node: u8, during_trial: impl FnOnce(&mut Cluster)) -> bool {
    let (file, host) = (test_input("BRAMBLE_UPDATE_QEMU_ARM64").display().to_string(), name(node));
    let arguments = ["os", "update", &file, "--board", &host];
    // Sent directly, because forwarding it would load both emulated nodes.
    let send = [&arguments[..], &["--send-only"]].concat();
    cluster.wait("the update is staged", || {
        cluster.spawn_bramble(node, &send).wait().expect("a child process").success()
    });
    cluster.settle();
    cluster.wait_for_voters();

    let mut client = cluster.spawn_bramble(cluster.other(node), &arguments);
    let mut has_exited = || client.try_wait().expect("a child process").is_some();
    let board = cluster.boards.get_mut(&node).expect("a node");
    wait_for("the node reboots", TIMEOUT, String::new, || board.has_exited() || has_exited());
    assert!(board.has_exited(), "the rollout ended without a reboot");
    board.follow_reboot().wait_for(API_READY, BOOT * 2);
    assert_eq!(board.slot(), Slot::B);
    during_trial(cluster);
    wait_for("the rollout ends", TIMEOUT, String::new, has_exited);
    client.wait().expect("a child process").success()
}

/// Asserts that the node has committed `slot`, and that both copies have every acknowledged row.
/// Returns the node's kernel version.
fn runs(cluster: &Cluster, node: u8, slot: Slot) -> String {
    cluster.settle();
    cluster.wait_for_voters();
    let get = |path: &str| Some(cluster.get(node, path)).filter(|it| !it.is_null());
    let status = cluster.until("the node reports its OS", || get("/bramble/os"));
    assert_eq!(status["slot"], slot.to_string(), "{status}");
    assert_eq!(status["is_trial"], false, "{status}");
    let has_new_route = || get("/bramble/trash").is_some();
    cluster.wait("the node runs the slot's firmware", || has_new_route() == (slot == Slot::B));
    cluster.audit_copies();
    let kernel = cluster.shell(node, "uname -r");
    println!("board{node} runs Linux {kernel} from slot {slot}; {} rows", cluster.rows());
    kernel
}
