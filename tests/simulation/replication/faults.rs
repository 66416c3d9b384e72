//! Faults and operators' requests, and the recovery that must follow them.

use bramble_cluster::{
    Availability, Command, NodeId, NodeSpec, ReplicationCommand, ReplicationPhase, Version,
    VolumeCommand,
};
use bramble_planner::timing::REBUILD_AFTER;

use super::{
    Weakening,
    site::{Daemon, Host, Site, VOLUME},
};
use crate::{Breach, invariants::Verdict};

const TICK: u64 = 200;
const FAULT_TICKS: u64 = 600;
/// These ticks grow longer, and add up to more than the longest back-off.
const RECOVERY_TICKS: u64 = 1_500;
/// A recovered cluster commits nothing for this many ticks.
const QUIET_TICKS: u64 = 40;
const SIZE: u64 = 64 << 20;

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
    NewCard,
    Drain,
    Move,
    Grow,
    Revert,
}

impl Site {
    pub(super) fn disturb(&mut self) -> Verdict {
        use Fault as F;
        self.is_healing = false;
        let frequent = [F::PowerCut, F::DaemonCrash, F::Partition, F::LinkCut, F::LeaderCut];
        let rare = [
            F::Blackout,
            F::LongOutage,
            F::QuorumLoss,
            F::DiskError,
            F::NewCard,
            F::Drain,
            F::Move,
            F::Grow,
            F::Grow,
            F::Revert,
        ];
        let rate = self.random.pick(&[2, 4, 10]);
        for _ in 0..FAULT_TICKS {
            if self.random.percent(rate) {
                let faults: &[Fault] = if self.random.percent(65) { &frequent } else { &rare };
                let (fault, host) = (self.random.pick(faults), self.random.index(self.hosts.len()));
                self.inject(fault, host)?;
            }
            if self.weakening == Some(Weakening::StaleClaim)
                && self.state.volume_outage(self.volume()).is_some()
                && let Some(node) = self.promotable(self.volume().node)
                && self.state.failover_node(self.volume()).is_none()
                && !self.volume().may_claim(node)
            {
                self.commit(vec![ReplicationCommand::Promote { id: VOLUME, node }.into()]);
            }
            self.tick(TICK)?;
        }
        Ok(())
    }

    /// Once the faults have ended, the volume becomes redundant, takes writes and needs no more entries.
    pub(super) fn recover(&mut self) -> Verdict {
        self.is_healing = true;
        for host in 0..self.hosts.len() {
            self.set_availability(host, Availability::Active);
        }
        let mut since = (0, self.state.version(), self.history.acknowledged);
        for tick in 0..RECOVERY_TICKS {
            self.tick(TICK + tick * 5)?;
            if self.volume().replication.is_none() {
                self.grow();
            }
            if self.state.version() != since.1 {
                since = (tick, self.state.version(), self.history.acknowledged);
            }
            if tick < since.0 + QUIET_TICKS {
                continue;
            }
            if self.is_healthy() && self.history.acknowledged > since.2 {
                self.has_lost_disk = false;
                return Ok(());
            }
            self.accept_loss();
        }
        let hosts = Vec::from_iter(
            self.hosts.iter().map(|it| (it.id, it.image, it.device, &it.daemon.memory)),
        );
        Err(Breach {
            invariant: "volume_recovers",
            text: format!("{:?} on {hosts:?}", self.volume()),
        })
    }

    fn is_healthy(&self) -> bool {
        let Some(it) = &self.volume().replication else { return false };
        let is_tidy =
            |host: &Host| host.image.is_some_and(|it| it.is_consistent) == it.is_in_sync(host.id);
        it.is_serving()
            && it.usable_size == it.size
            && it.move_to.is_none()
            && self.state.redundancy_gap(self.volume()).is_none()
            && self.state.volumes().survey().retired.is_empty()
            && self.hosts.iter().all(is_tidy)
    }

    /// The operator steps in only if the loss of a disk has left no complete copy that is in sync.
    fn accept_loss(&mut self) {
        let Some(replication) = &self.volume().replication else { return };
        let is_current = |it: &Host| {
            replication.is_in_sync(it.id) && it.image.is_some_and(|image| image.is_consistent)
        };
        if self.has_lost_disk
            && !self.hosts.iter().any(is_current)
            && let Some(node) = self.promotable(NodeId::default())
            && self.commit(vec![ReplicationCommand::Promote { id: VOLUME, node }.into()])
        {
            self.history.acknowledged = 0;
        }
    }

    /// A node with a complete copy, which may be stale.
    fn promotable(&self, except: NodeId) -> Option<NodeId> {
        let copies = &self.volume().replication.as_ref()?.copies;
        let is_complete = |it: &&Host| {
            copies.get(&it.id).is_some_and(|copy| copy.has_data)
                && it.image.is_some_and(|image| image.is_consistent)
        };
        self.hosts.iter().filter(is_complete).map(|it| it.id).find(|node| *node != except)
    }

    fn inject(&mut self, fault: Fault, host: usize) -> Verdict {
        let mean = self.random.pick(&[500, 3_000, 10_000]);
        let (node, until) = (self.hosts[host].id, self.now + self.random.wait(mean));
        self.trace(&(fault, node, until));
        self.count(&fault);
        let it = &mut self.hosts[host];
        match fault {
            Fault::PowerCut => {
                it.detach();
                (it.off_until, it.daemon) = (until, Daemon::default());
            }
            Fault::Blackout => {
                self.no_quorum_until = until;
                (0..self.hosts.len()).try_for_each(|host| self.inject(Fault::PowerCut, host))?;
            }
            Fault::LongOutage => {
                let outage = REBUILD_AFTER.as_secs() * 1_000;
                it.detach();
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
            Fault::NewCard => self.replace_card(host),
            Fault::Drain => {
                let availability = self.random.pick(&[Availability::Drain, Availability::Active]);
                self.set_availability(host, availability);
            }
            Fault::Move => {
                if self.volume().replication.is_some() {
                    self.commit(vec![Command::Volume(VolumeCommand::StartMigration {
                        ids: [VOLUME].into(),
                        to: node,
                    })]);
                }
            }
            Fault::Grow => self.grow(),
            Fault::Revert => {
                self.commit(vec![ReplicationCommand::Disable { id: VOLUME }.into()]);
            }
        }
        Ok(())
    }

    /// Destroys a node, unless no copy at all would remain.
    fn replace_card(&mut self, host: usize) {
        let id = self.hosts[host].id;
        let is_active = self
            .volume()
            .replication
            .as_ref()
            .is_some_and(|it| it.phase == ReplicationPhase::Active);
        if is_active
            && self.promotable(id).is_some()
            && self.commit(vec![Command::RemoveNode { id, is_forced: true }])
        {
            self.hosts[host] = self.admit();
            self.has_lost_disk = true;
        }
    }

    /// Converts a plain volume, or enlarges a replicated one.
    fn grow(&mut self) {
        let size = SIZE + self.volume().replication.as_ref().map_or(0, |it| it.size);
        self.commit(vec![
            ReplicationCommand::Enable { id: VOLUME, version: Version(0), size }.into(),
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
