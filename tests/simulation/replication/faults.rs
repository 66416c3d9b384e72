//! Faults and operators' requests, and the recovery that must follow them.

use bramble_cluster::{
    Availability, Command, NodeId, NodeSpec, ReplicationCommand, ReplicationPhase, ReplicationStep,
    Version, VolumeCommand,
};
use bramble_planner::timing::REBUILD_AFTER;

use super::{
    Weakening,
    site::{CopyIndex, Daemon, Host, SIZES, Site, VOLUMES, volume_id},
};
use crate::{Violation, invariants::CheckResult};

const TICK: u64 = 200;
const FAULT_TICKS: u64 = 600;
/// These ticks grow longer, and add up to more than the longest back-off.
const RECOVERY_TICKS: u64 = 1_500;
/// A recovered cluster commits nothing for this many ticks.
const QUIET_TICKS: u64 = 40;

#[derive(Debug, Clone, Copy)]
enum Fault {
    PowerCut,
    Blackout,
    LongOutage,
    DaemonCrash,
    Partition,
    LinkCut,
    LeaderCut,
    QuorumLoss,
    DiskError,
    HungDisk,
    Unmountable,
    Corruption,
    Repair,
    FullVolume,
    FullDisk,
    UnpluggedDisk,
    NewCard,
    Drain,
    Move,
    Grow,
    ConvertBack,
}

impl Site {
    pub(super) fn inject_faults(&mut self) -> CheckResult {
        use Fault as F;
        self.is_healing = false;
        let frequent = [F::PowerCut, F::DaemonCrash, F::Partition, F::LinkCut, F::LeaderCut];
        let rare = [
            F::Blackout,
            F::LongOutage,
            F::QuorumLoss,
            F::DiskError,
            F::HungDisk,
            F::Unmountable,
            F::Corruption,
            F::Repair,
            F::FullVolume,
            F::FullDisk,
            F::UnpluggedDisk,
            F::NewCard,
            F::Drain,
            F::Move,
            F::Grow,
            F::Grow,
            F::ConvertBack,
        ];
        let rate = self.random.pick(&[2, 4, 10]);
        for _ in 0..FAULT_TICKS {
            let volume = self.random.index(SIZES.len());
            if self.random.percent(rate) {
                let faults: &[Fault] = if self.random.percent(65) { &frequent } else { &rare };
                let (fault, host) = (self.random.pick(faults), self.random.index(self.hosts.len()));
                self.inject(fault, (host, volume))?;
            }
            if self.weakening == Some(Weakening::StaleClaim)
                && self.state.volume_outage(self.volume(volume)).is_some()
                && let Some(node) = self.promotable(volume, self.volume(volume).node)
                && self.state.failover_node(self.volume(volume)).is_none()
                && !self.volume(volume).may_claim(node)
            {
                self.commit(vec![
                    ReplicationCommand::Promote { id: volume_id(volume), node }.into(),
                ]);
            }
            self.tick(TICK)?;
        }
        Ok(())
    }

    /// Once the faults have ended, the volumes become redundant, take writes and need no more entries.
    pub(super) fn recover(&mut self) -> CheckResult {
        self.is_healing = true;
        for host in 0..self.hosts.len() {
            self.set_availability(host, Availability::Active);
        }
        let acknowledged = |site: &Self| site.histories.each_ref().map(|it| it.acknowledged);
        let mut since = (0, self.state.version(), acknowledged(self));
        for tick in 0..RECOVERY_TICKS {
            self.tick(TICK + tick * 5)?;
            for volume in VOLUMES {
                if self.volume(volume).replication.is_none() {
                    self.grow(volume);
                }
            }
            if self.state.version() != since.1 {
                since = (tick, self.state.version(), acknowledged(self));
            }
            if tick < since.0 + QUIET_TICKS {
                continue;
            }
            let is_written = |volume: usize| acknowledged(self)[volume] > since.2[volume];
            if VOLUMES.into_iter().all(|volume| self.is_healthy(volume) && is_written(volume)) {
                self.has_lost_disk = false;
                return Ok(());
            }
            let host = self.random.index(self.hosts.len());
            for volume in VOLUMES {
                self.accept_loss(volume);
                self.request_step(volume, ReplicationStep::Keep(self.hosts[host].id));
            }
        }
        let hosts =
            Vec::from_iter(self.hosts.iter().map(|it| (it.id, it.copies, &it.daemon.workers)));
        Err(Violation {
            invariant: "volume_recovers",
            text: format!("{:?} on {hosts:?}", self.state.volumes().all()),
        })
    }

    fn is_healthy(&self, volume: usize) -> bool {
        let Some(it) = &self.volume(volume).replication else { return false };
        let is_clean = |host: &Host| {
            host.copies[volume].image.is_some_and(|it| it.is_consistent) == it.is_in_sync(host.id)
        };
        it.is_serving()
            && it.usable_size == it.size
            && it.move_to.is_none()
            && it.pending_verification().is_none()
            && self.state.redundancy_gap(self.volume(volume)).is_none()
            && self.state.volumes().survey().retired.is_empty()
            && self.hosts.iter().all(is_clean)
    }

    /// The operator steps in only if the loss of a disk has left no complete copy that is in sync.
    fn accept_loss(&mut self, volume: usize) {
        let Some(replication) = &self.volume(volume).replication else { return };
        let is_current = |it: &Host| {
            replication.is_in_sync(it.id)
                && it.copies[volume].image.is_some_and(|image| image.is_consistent)
        };
        if self.has_lost_disk
            && !self.hosts.iter().any(is_current)
            && let Some(node) = self.promotable(volume, NodeId::default())
            && self.commit(vec![ReplicationCommand::Promote { id: volume_id(volume), node }.into()])
        {
            self.histories[volume].acknowledged = 0;
        }
    }

    /// A node with a complete copy, which may be stale.
    fn promotable(&self, volume: usize, except: NodeId) -> Option<NodeId> {
        let copies = &self.volume(volume).replication.as_ref()?.copies;
        let is_complete = |it: &&Host| {
            copies.get(&it.id).is_some_and(|copy| copy.has_data)
                && it.copies[volume].image.is_some_and(|image| image.is_consistent)
        };
        self.hosts.iter().filter(is_complete).map(|it| it.id).find(|node| *node != except)
    }

    fn inject(&mut self, fault: Fault, (host, volume): CopyIndex) -> CheckResult {
        let mean = self.random.pick(&[500, 3_000, 10_000]);
        let (node, until) = (self.hosts[host].id, self.now + self.random.wait(mean));
        self.trace(&(fault, node, until));
        self.count(&fault);
        let it = &mut self.hosts[host];
        match fault {
            Fault::PowerCut => {
                it.cut_power();
                (it.off_until, it.daemon) = (until, Daemon::default());
            }
            Fault::Blackout => {
                self.no_quorum_until = until;
                (0..self.hosts.len())
                    .try_for_each(|host| self.inject(Fault::PowerCut, (host, volume)))?;
            }
            Fault::LongOutage => {
                let outage = REBUILD_AFTER.as_secs() * 1_000;
                it.cut_power();
                (it.off_until, it.daemon) = (until + outage + 50 * TICK, Daemon::default());
                (0..50).try_for_each(|_| self.tick(TICK))?;
                self.now += outage;
            }
            Fault::DaemonCrash => (it.crashed_until, it.daemon) = (until, Daemon::default()),
            Fault::Partition => (it.leaderless_until, it.unlinked_until) = (until, until),
            Fault::LinkCut => it.unlinked_until = until,
            Fault::LeaderCut => it.leaderless_until = until,
            Fault::QuorumLoss => self.no_quorum_until = until,
            Fault::DiskError => (it.failing_until, self.has_lost_disk) = (until, true),
            Fault::HungDisk => it.hang = self.now..until + 12_000,
            Fault::Unmountable => it.unmountable_until = until + 30_000,
            Fault::Corruption => {
                it.copies[volume].device.iter_mut().for_each(|device| device.differs = true);
                self.request_step(volume, ReplicationStep::Verify);
            }
            Fault::Repair => self.request_step(volume, ReplicationStep::Keep(node)),
            Fault::FullVolume => {
                let copy = &mut it.copies[volume];
                copy.full_size = copy.image.map_or(0, |image| image.size);
            }
            Fault::FullDisk => it.full_until = until + 30_000,
            Fault::UnpluggedDisk => (it.unplugged_until, self.has_lost_disk) = (until, true),
            Fault::NewCard => self.replace_card(host),
            Fault::Drain => {
                let availability = self.random.pick(&[Availability::Drain, Availability::Active]);
                self.set_availability(host, availability);
            }
            Fault::Move => {
                if VOLUMES.into_iter().all(|volume| self.volume(volume).replication.is_some()) {
                    self.commit(vec![Command::Volume(VolumeCommand::StartMigration {
                        ids: VOLUMES.map(volume_id).collect(),
                        to: node,
                    })]);
                }
            }
            Fault::Grow => self.grow(volume),
            Fault::ConvertBack => {
                self.commit(vec![ReplicationCommand::Disable { id: volume_id(volume) }.into()]);
            }
        }
        Ok(())
    }

    /// Commits an operator's step, which may be rejected.
    fn request_step(&mut self, volume: usize, step: ReplicationStep) {
        let Some(replication) = &self.volume(volume).replication else { return };
        if step == ReplicationStep::Verify || replication.mismatch().is_some() {
            self.commit(vec![Command::Volume(step.at(volume_id(volume), replication.epoch))]);
        }
    }

    /// Destroys a node, unless a volume would have no copy at all.
    fn replace_card(&mut self, host: usize) {
        let id = self.hosts[host].id;
        let survives = |volume| {
            let record = self.volume(volume).replication.as_ref();
            record.is_some_and(|it| it.phase == ReplicationPhase::Active)
                && self.promotable(volume, id).is_some()
        };
        if VOLUMES.into_iter().all(survives)
            && self.commit(vec![Command::RemoveNode { id, is_forced: true }])
        {
            self.hosts[host] = self.admit();
            self.has_lost_disk = true;
        }
    }

    /// Converts a plain volume, or enlarges a replicated one.
    fn grow(&mut self, volume: usize) {
        let size = SIZES[volume] + self.volume(volume).replication.as_ref().map_or(0, |it| it.size);
        self.commit(vec![
            ReplicationCommand::Enable { id: volume_id(volume), version: Version(0), size }.into(),
        ]);
    }

    fn set_availability(&mut self, host: usize, availability: Availability) {
        let spec = NodeSpec { availability, ..NodeSpec::default() };
        self.commit(vec![Command::UpdateNode {
            id: self.hosts[host].id,
            version: Version(0),
            spec,
        }]);
    }
}
