//! Groups of volumes on nodes whose disks fail in part.

use bramble_cluster::{FULL_LABEL, Mismatch};

use super::*;
use crate::timing::VERIFY_INTERVAL;

const NAMES: [&str; 3] = ["a", "b", "c"];

fn primaries(site: &Site) -> [u128; 3] {
    NAMES.map(|name| site.named(name).node.bits())
}

fn take(site: &mut Site, name: &str, step: Step) {
    site.command(site.step(name, step));
}

#[test]
fn a_group_with_one_stale_copy_does_not_fail_over() {
    for stale in NAMES {
        let (mut site, service) = Site::mirrored(&NAMES);
        take(&mut site, stale, Step::Drop(image(2)));
        site.world.fail_node(2);
        site.replicate();
        assert_eq!(primaries(&site), [2; 3]);
        site.world.record_heartbeat(2);
        site.run();
        assert_eq!(site.nodes(service), [2], "it needs no resync");
    }
}

#[test]
fn a_group_does_not_fail_over_to_a_drained_node() {
    let (mut site, _) = Site::mirrored(&NAMES);
    site.world.drain(1);
    site.world.fail_node(2);
    site.replicate();
    assert_eq!(primaries(&site), [2; 3]);
}

fn set_full(site: &mut Site, node: u128, is_full: bool) {
    let mut description = site.world.state.node(id(node)).unwrap().description.clone();
    description.engine_labels.remove(FULL_LABEL);
    description.engine_labels.extend(is_full.then(|| (FULL_LABEL.into(), "true".into())));
    site.world.apply(vec![Command::DescribeNode { id: id(node), description }]);
}

#[test]
fn a_group_waits_for_a_full_node_and_leaves_one_where_it_cannot_restart() {
    let (mut site, service) = Site::mirrored(&NAMES);
    set_full(&mut site, 1, true);
    site.world.fail_node(2);
    site.replicate();
    assert_eq!(primaries(&site), [2; 3]);
    set_full(&mut site, 1, false);
    site.replicate();
    site.world.record_heartbeat(2);
    site.replicate();
    assert_eq!(site.nodes(service), [1]);

    set_full(&mut site, 1, true);
    site.replicate();
    assert_eq!(site.nodes(service), [1], "a running task stays");
    let task = site.world.claims(service).remove(0);
    site.world.report(&task, bramble_cluster::TaskState::Failed);
    site.world.advance_clock(std::time::Duration::from_secs(60));
    site.replicate();
    assert_eq!(primaries(&site), [2; 3]);
}

#[test]
fn a_split_group_reunites_on_the_first_node_with_all_its_data() {
    let (mut site, _) = Site::mirrored(&NAMES);
    site.world.fail_node(2);
    site.run();
    for name in ["a", "b"] {
        take(&mut site, name, Step::Claim(image(1)));
        take(&mut site, name, Step::Mounted(image(1)));
    }
    take(&mut site, "c", Step::Drop(image(2)));
    site.world.record_heartbeat(2);
    for name in ["a", "b"] {
        take(&mut site, name, Step::Add(image(1)));
    }
    assert_eq!(NAMES.map(|name| site.record(name).handover.is_some()), [true, true, false]);
}

#[test]
fn a_task_that_cannot_exit_on_a_hung_disk_is_replaced() {
    let (mut site, service) = Site::mirrored(&["a"]);
    let hung = Step::Fail { node: id(2), reason: "its disk does not respond".to_owned() };
    for step in [hung, Step::Claim(image(1)), Step::Mounted(image(1))] {
        site.world.apply(vec![Command::Volume(site.step("a", step))]);
        site.world.settle();
    }
    let alive = site.world.state.tasks_of(service).filter(|task| task.is_alive());
    assert_eq!((alive.count(), site.nodes(service)), (2, vec![1]));
}

#[test]
fn a_takeover_is_reverted_only_if_it_has_served_no_write() {
    for (has_served, has_failed) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut site, service) = Site::mirrored(&["a"]);
        let placed = site.record("a").copies[&id(1)].placed;
        site.world.fail_node(2);
        site.run();
        take(&mut site, "a", Step::Claim(image(1)));
        if has_served {
            take(&mut site, "a", Step::Mounted(image(1)));
        }
        if has_failed {
            take(&mut site, "a", Step::Fail { node: id(1), reason: "bad magic".to_owned() });
        } else {
            site.world.sessions.leader = id(3);
            site.world.fail_node(1);
        }
        site.world.record_heartbeat(2);
        site.run();
        if has_served {
            site.assert_rejects(site.step("a", Step::Revert), "not ready");
            assert!(!site.named("a").may_claim(id(2)));
            continue;
        }
        site.replicate();
        assert_eq!(site.nodes(service), [2]);
        let is_rebuilt = site.record("a").peer_of(id(2)).unwrap().1.placed != placed;
        assert_eq!(is_rebuilt, has_failed);
    }
}

#[test]
fn a_mismatch_keeps_both_copies_until_one_is_chosen() {
    for (kept, is_stale) in [(1, false), (2, false), (2, true)] {
        let (mut site, service) = Site::mirrored(&NAMES);
        site.assert_rejects(site.step("a", Step::Keep(id(kept))), "no verification has found");
        assert_eq!(site.record("a").pending_verification(), None);
        site.world.advance_clock(VERIFY_INTERVAL);
        site.run();
        assert!(site.record("a").pending_verification().is_some());
        let found = Mismatch { bytes: 4096, files: vec!["photo.jpg".to_owned()] };
        site.assert_rejects(site.step("a", Step::Verified(None)), "not ready");
        take(&mut site, "a", Step::Compared);
        take(&mut site, "a", Step::Verified(Some(found)));
        let gap = |site: &Site| site.world.state.redundancy_gap(site.named("a"));
        assert!(gap(&site).unwrap().contains("4 KiB of photo.jpg"));
        if is_stale {
            site.world.sessions.leader = id(3);
            site.world.fail_node(1);
            site.replicate();
            site.world.advance_clock(REBUILD_AFTER);
            site.replicate();
            assert!(site.record("a").copies.contains_key(&id(1)));
            site.assert_rejects(site.step("a", Step::Keep(id(1))), "missed later writes");
        }
        take(&mut site, "a", Step::Keep(id(kept)));
        site.replicate();
        assert_eq!((site.nodes(service), gap(&site)), (vec![kept], None));
    }
}

#[test]
fn a_claim_stays_unverified_until_the_copies_are_compared() {
    for was_pending in [false, true] {
        let (mut site, _) = Site::mirrored(&["a"]);
        site.assert_rejects(site.step("a", Step::Distrust), "not ready");
        if was_pending {
            take(&mut site, "a", Step::Verify);
        }
        assert!(!site.record("a").is_claim_unverified());
        site.world.fail_node(2);
        site.run();
        take(&mut site, "a", Step::Claim(image(1)));
        assert_eq!(site.record("a").is_claim_unverified(), was_pending);
        take(&mut site, "a", Step::Distrust);
        take(&mut site, "a", Step::Mounted(image(1)));
        assert!(site.record("a").is_claim_unverified());
        if was_pending {
            take(&mut site, "a", Step::Trust);
            assert!(!site.record("a").is_claim_unverified());
            assert!(site.record("a").pending_verification().is_some());
        }
        site.world.record_heartbeat(2);
        site.replicate();
        assert!(site.record("a").is_redundant() && !site.record("a").is_claim_unverified());
    }
}
