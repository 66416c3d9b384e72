//! The faults of the soak test. Each starts from a healthy volume and leaves the repair to its
//! caller.

use std::{thread, time::Duration};

use super::{
    cluster::{Cluster, disk, name},
    witness,
    workload::{UPLOADS, VOLUME},
};
use crate::{
    faulty_card::Disk,
    machine::{API_READY, BOOT, Machine},
    rng::Rng,
};

/// The node that keeps its data on a USB disk, in runs that unplug it.
pub const USB_NODE: u8 = 2;

pub struct Fault {
    pub name: &'static str,
    /// How often it occurs in 50 rounds. Those that need a boot take longer, and are rarer.
    pub weight: usize,
    /// Returns false if it missed the state that it aims at. Such a round is checked but not counted.
    pub inject: fn(&mut Round<'_>) -> bool,
}

const fn fault(name: &'static str, weight: usize, inject: fn(&mut Round<'_>) -> bool) -> Fault {
    Fault { name, weight, inject }
}

pub const FAULTS: &[Fault] = &[
    fault("cut-primary", 3, |it| it.cut(it.primary)),
    fault("cut-secondary", 1, |it| it.cut(it.secondary)),
    fault("cut-both", 2, |it| it.cut_both()),
    fault("cut-both-slow-secondary", 1, |it| it.cut_both_with_slow_secondary()),
    fault("isolate-primary", 3, |it| it.isolate(it.primary)),
    fault("isolate-secondary", 3, |it| it.isolate(it.secondary)),
    fault("split", 3, |it| it.split()),
    fault("one-way", 3, |it| it.one_way()),
    fault("flap", 3, |it| it.flap()),
    fault("crash-primary", 3, |it| it.crash(it.primary)),
    fault("crash-secondary", 2, |it| it.crash(it.secondary)),
    fault("crash-witness", 2, |it| it.crash_witness()),
    fault("slow-primary", 2, |it| it.slow_down(it.primary)),
    fault("slow-secondary", 2, |it| it.slow_down(it.secondary)),
    fault("fail-primary", 1, |it| it.break_disk(it.primary, Disk::Failing)),
    fault("fail-secondary", 1, |it| it.break_disk(it.secondary, Disk::Failing)),
    fault("hang-primary", 1, |it| it.break_disk(it.primary, Disk::Hung)),
    fault("hang-secondary", 1, |it| it.break_disk(it.secondary, Disk::Hung)),
    fault("unplug-primary", 1, |it| it.unplug(it.primary)),
    fault("unplug-secondary", 1, |it| it.unplug(it.secondary)),
    fault("corrupt-secondary", 1, |it| it.corrupt_secondary()),
    fault("full-primary", 1, |it| it.fill_disk(it.primary)),
    fault("full-secondary", 1, |it| it.fill_disk(it.secondary)),
    fault("verify-isolate", 1, |it| it.begin_verification() && it.isolate(it.primary)),
    fault("grow-isolate", 1, |it| it.begin_growth() && it.isolate_briefly(it.primary)),
    fault("resync-cut-source", 1, |it| it.begin_resync() && it.cut_briefly(it.primary)),
    fault("resync-cut-target", 1, |it| it.begin_resync() && it.cut(it.secondary)),
    fault("resync-split", 1, |it| it.begin_resync() && it.split()),
    fault("resync-crash", 1, |it| it.begin_resync() && it.crash(it.primary)),
    fault("memory-primary", 1, |it| it.exhaust_memory(it.primary)),
    fault("memory-secondary", 1, |it| it.exhaust_memory(it.secondary)),
];

pub struct Round<'a> {
    cluster: &'a mut Cluster,
    dice: Rng,
    primary: u8,
    secondary: u8,
}

impl<'a> Round<'a> {
    pub fn new(cluster: &'a mut Cluster, seed: u64) -> Self {
        let primary = cluster.wait_for_write();
        let mut round =
            Self { secondary: cluster.other(primary), cluster, dice: Rng(seed), primary };
        round.sleep(0, 1);
        round
    }

    fn cut(&mut self, node: u8) -> bool {
        self.cluster.cut_power(node);
        self.cluster.continues_on(self.cluster.other(node))
    }

    fn cut_briefly(&mut self, node: u8) -> bool {
        self.cluster.cut_power(node);
        self.sleep(0, 2);
        true
    }

    fn cut_both(&mut self) -> bool {
        self.cluster.kill_witness();
        self.cluster.cut_power(self.secondary);
        self.cut_briefly(self.primary)
    }

    /// Only the secondary returns, so its card must have every acknowledged row.
    fn cut_both_with_slow_secondary(&mut self) -> bool {
        self.cluster.boards[&self.secondary].set_disk(Disk::Slow(10));
        self.sleep(2, 4);
        self.cluster.cut_power(self.secondary);
        self.cluster.cut_power(self.primary);
        self.cluster.power_on(self.secondary);
        self.cluster.continues_on(self.secondary)
    }

    fn isolate(&self, node: u8) -> bool {
        self.disconnect(node);
        self.cluster.continues_on(self.cluster.other(node))
    }

    /// Both nodes still reach the witness, so either may win.
    fn split(&self) -> bool {
        self.separate(&name(self.primary), &name(self.secondary));
        self.cluster.wait_for_write();
        true
    }

    fn one_way(&mut self) -> bool {
        let node = self.either();
        self.cluster.segment.block(&name(node), &name(self.cluster.other(node)));
        self.sleep(2, 5);
        true
    }

    /// The outages end at about the time when they are detected.
    fn flap(&mut self) -> bool {
        for _ in 0..2 {
            let node = self.either();
            self.disconnect(node);
            self.sleep(1, 3);
            self.cluster.segment.unblock();
            self.sleep(0, 1);
        }
        true
    }

    fn crash(&self, node: u8) -> bool {
        self.cluster.shell(node, "kill_daemon");
        true
    }

    fn crash_witness(&mut self) -> bool {
        self.cluster.kill_witness();
        self.sleep(1, 3);
        self.cluster.wait_for_write();
        true
    }

    fn slow_down(&mut self, node: u8) -> bool {
        self.cluster.boards[&node].set_disk(Disk::Slow(1 << self.dice.below(4)));
        self.sleep(2, 7);
        true
    }

    /// The whole card fails, so the node cannot record the failure. It works again after a power cycle.
    fn break_disk(&mut self, node: u8, disk: Disk) -> bool {
        self.cluster.boards[&node].set_disk(disk);
        let has_continued = self.cluster.continues_on(self.cluster.other(node));
        self.cut_briefly(node) && has_continued
    }

    /// Pulls the USB disk out, after a handover if another node has that role. The node reboots, and
    /// gets its disk back either while it waits for it or after it has started without.
    fn unplug(&mut self, role: u8) -> bool {
        if role != USB_NODE {
            self.cluster.bramble("stack test-failover app");
            self.cluster.settle();
        }
        self.board().set_plugged(&disk(USB_NODE), false);
        let has_continued = self.cluster.continues_on(self.cluster.other(USB_NODE));
        let (console, is_late) = (self.board().follow_reboot(), self.dice.below(2) == 0);
        if is_late {
            console.wait_for(API_READY, BOOT * 2);
            self.cluster.wait_for_voters();
        }
        self.board().set_plugged(&disk(USB_NODE), true);
        if is_late {
            self.board().follow_reboot();
        }
        has_continued
    }

    fn board(&mut self) -> &mut Machine {
        self.cluster.boards.get_mut(&USB_NODE).expect("a node")
    }

    /// Changes the last block, which the file system does not use.
    fn corrupt_secondary(&self) -> bool {
        let cluster = &*self.cluster;
        cluster.shell(self.secondary, "damage_copy 32767");
        let report = cluster.try_bramble(&format!("volume verify {VOLUME}")).unwrap_err();
        assert!(report.contains("differ in 4 KiB"), "{report}");
        cluster.bramble(&format!("volume repair {VOLUME} --keep {}", name(self.primary)));
        true
    }

    fn fill_disk(&self, node: u8) -> bool {
        let rows = self.cluster.rows();
        self.cluster.shell(node, "fill_disk 10");
        assert!(self.cluster.rows() > rows, "a full disk blocked the volumes' reserved space");
        true
    }

    /// Returns at about the time when the comparison starts.
    fn begin_verification(&mut self) -> bool {
        self.cluster.bramble(&format!("volume verify --detach {UPLOADS}"));
        self.sleep(1, 4);
        true
    }

    fn begin_growth(&mut self) -> bool {
        let size = self.cluster.status(self.primary, UPLOADS)["Size"].as_u64().expect("a size");
        self.cluster
            .bramble(&format!("volume replicate --detach {UPLOADS} --size {}", size + (8 << 20)));
        self.sleep(0, 2);
        true
    }

    fn isolate_briefly(&mut self, node: u8) -> bool {
        self.disconnect(node);
        self.sleep(3, 8);
        true
    }

    fn exhaust_memory(&self, node: u8) -> bool {
        self.cluster.shell(node, "exhaust_memory");
        true
    }

    /// Returns whether a resync to the secondary is running.
    fn begin_resync(&self) -> bool {
        let cluster = &*self.cluster;
        if !self.isolate(self.secondary)
            || cluster.try_shell(self.primary, "write_ballast").is_none()
        {
            return false;
        }
        cluster.boards[&self.secondary].set_disk(Disk::Slow(25));
        cluster.segment.unblock();
        cluster.until("the resync begins", || {
            let state = cluster.try_shell(self.primary, "cat /proc/drbd")?;
            let is_running = state.contains("SyncSource");
            (is_running || state.contains("UpToDate/UpToDate")).then_some(is_running)
        })
    }

    fn disconnect(&self, node: u8) {
        self.separate(&name(node), witness::NAME);
        self.separate(&name(node), &name(self.cluster.other(node)));
    }

    fn separate(&self, one: &str, other: &str) {
        self.cluster.segment.block(one, other);
        self.cluster.segment.block(other, one);
    }

    fn either(&mut self) -> u8 {
        if self.dice.below(2) == 0 { self.primary } else { self.secondary }
    }

    /// Sleeps for a random time between two numbers of seconds.
    fn sleep(&mut self, min: u64, max: u64) {
        thread::sleep(Duration::from_secs(min) + self.dice.within(Duration::from_secs(max - min)));
    }
}
