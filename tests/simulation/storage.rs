//! The simulated storage reconcilers, and the faults that strike at each step of a migration.

mod workload;

use std::sync::Arc;

use bramble_cluster::{
    Command, MigrationStep, NodeId, Version, VolumeCommand, VolumeId, VolumeReport,
};
use bramble_planner::{
    network_map,
    volumes::{ReportBasis, StorageStep, plan_storage},
};

use super::{
    consensus::Origin,
    disk::Stored,
    invariants::CheckResult,
    node::NodeIndex,
    world::{Event, World},
};

/// How long a node waits for a report or a transfer before it tries again, in milliseconds.
const TIMEOUT: u64 = 3_000;

/// The points of a migration after which a node can fail.
#[derive(Debug, Clone, Copy)]
enum Point {
    Started,
    Stopped,
    Sent,
    Stored,
    Reported,
    Committed,
    Aborted,
}

/// The source, the destination and the leader.
const VICTIMS: usize = 3;
/// The combinations of a point of a migration and the node that fails there.
pub const MIGRATION_FAULTS: u32 = (Point::Aborted as u32 + 1) * VICTIMS as u32;

impl World {
    /// One round on a node: its tasks write, and its reconciler plans, acts and reports.
    pub(super) fn reconcile_disk(&mut self, node_index: NodeIndex) -> CheckResult {
        let delay = self.random.between(20, 900);
        self.schedule_in(delay, Event::ReconcileDisk(node_index));
        for (_, task) in
            self.live_containers().filter(|(at, _)| *at == node_index).collect::<Vec<_>>()
        {
            self.checkers.history.access(&mut self.nodes[node_index], task)?;
        }
        if !self.nodes[node_index].is_up {
            return Ok(());
        }
        if self.random.percent(70) {
            self.refresh_map(node_index);
        }
        self.nodes[node_index].update_record(self.now);
        if !self.nodes[node_index].agent.cold_start.is_settled() {
            self.wake_agent(node_index, 10);
            return Ok(());
        }
        let node = &self.nodes[node_index];
        for step in plan_storage(node.id, &node.agent.storage.map, &node.disk.inventory()) {
            if self.nodes[node_index].is_up {
                self.take_step(node_index, step)?;
            }
        }
        self.report_disk(node_index);
        Ok(())
    }

    /// The map comes from the node's own leader, which may have been deposed.
    fn refresh_map(&mut self, node_index: NodeIndex) {
        let Some(term) = self.session_term(node_index) else { return };
        let leader = &self.nodes[self.consensus.leaderships[&term].node_index];
        if let Some(replica) = &leader.replica
            && replica.state.version() > self.nodes[node_index].agent.storage.map.generation.version
        {
            self.nodes[node_index].agent.storage.map = Arc::new(network_map(&replica.state, term));
        }
    }

    fn session_term(&self, node_index: NodeIndex) -> Option<u64> {
        self.nodes[node_index]
            .agent
            .session
            .filter(|_| self.has_live_session(node_index))
            .map(|it| it.term)
    }

    fn take_step(&mut self, node_index: NodeIndex, step: StorageStep) -> CheckResult {
        self.trace(|| format!("node {node_index}: {step:?}"));
        let (id, now) = (VolumeId::from_random(self.random.id()), self.now);
        let node = &mut self.nodes[node_index];
        match &step {
            StorageStep::Create { copy, .. } => node.disk.create(&copy.name, id),
            StorageStep::Reidentify(copy) => {
                let stored = node.disk.0.get_mut(&copy.name).expect("the copy is on disk");
                (stored.local.copy.id, stored.local.copy.epoch, stored.lineage) = (id, 0, id);
                stored.writes = 0;
            }
            StorageStep::Delete(copy) => {
                let stored = node.disk.0.remove(&copy.name).expect("the copy is on disk");
                return self.checkers.history.deleted(&self.nodes, stored.lineage, stored.writes);
            }
            StorageStep::Send { copy, to, epoch, started } => {
                let sending = &mut node.agent.storage.sending;
                sending.retain(|(_, until)| now < *until);
                if sending.iter().all(|(other, _)| *other != step) {
                    sending.push((step.clone(), now + TIMEOUT));
                    let mut stored = Box::new(node.disk.0[&copy.name].clone());
                    (stored.local.copy.epoch, stored.local.is_untouched) = (*epoch, true);
                    let (nodes, delay) = ([node.id, *to], self.random.wait(800));
                    self.schedule_in(delay, Event::Deliver { nodes, started: *started, stored });
                    self.inject_fault_at(Point::Sent, nodes);
                }
            }
        }
        Ok(())
    }

    /// A transfer ends, possibly long after its source has failed or its migration has ended.
    pub(super) fn deliver(&mut self, nodes: [NodeId; 2], started: Version, stored: Stored) {
        let Some(node_index) = self.index_of(nodes[1]).filter(|it| self.nodes[*it].is_up) else {
            return;
        };
        let (disk, new) = (&mut self.nodes[node_index].disk.0, &stored.local.copy);
        match disk.get(&new.name).map(|old| &old.local.copy) {
            Some(old) if old.holds(new) => {}
            Some(old) if old.id != new.id || old.epoch > new.epoch => {
                let step = MigrationStep::Abort("the name is taken".to_owned());
                self.request(Command::Volume(VolumeCommand::StepMigration { started, step }));
            }
            _ => {
                disk.insert(new.name.clone(), stored);
                self.inject_fault_at(Point::Stored, nodes);
            }
        }
    }

    fn report_disk(&mut self, node_index: NodeIndex) {
        let Some(term) = self.session_term(node_index) else { return };
        let member = &self.nodes[node_index];
        let (memory, disk) = (&member.agent.storage, member.disk.inventory());
        let basis = ReportBasis::new(member.id, &memory.map, &disk);
        let is_waiting = memory.pending.as_ref().is_some_and(|(_, until, _)| self.now < *until);
        if memory.map.survey.is_none() || is_waiting || basis == memory.reported {
            return;
        }
        let (node, seen) = (member.id, memory.map.generation.version);
        let copies = disk.into_iter().map(|local| local.copy).collect();
        let report =
            VolumeCommand::Report(VolumeReport { node, seen, copies, failures: [].into() });
        let ticket = self.propose(term, vec![Command::Volume(report)], Origin::Operator);
        let memory = &mut self.nodes[node_index].agent.storage;
        memory.reported = ReportBasis::default();
        memory.pending = Some((ticket, self.now + TIMEOUT, basis));
    }

    /// Acknowledges a committed report, and injects faults after the steps that an entry took.
    pub(super) fn after_volume_commit(
        &mut self,
        ticket: u64,
        [before, after]: [&bramble_cluster::Volumes; 2],
    ) {
        use bramble_cluster::MigrationPhase::{Copied, Copying, Stopping};
        for memory in self.nodes.iter_mut().map(|node| &mut node.agent.storage) {
            if let Some((.., basis)) = memory.pending.take_if(|(pending, ..)| *pending == ticket) {
                memory.reported = basis;
            }
        }
        for new in after.all().values() {
            let Some(old) = before.get(new.copy.id).filter(|it| it.migration != new.migration)
            else {
                continue;
            };
            let point = match new.migration.map(|migration| migration.phase) {
                Some(Stopping) => Point::Started,
                Some(Copying) => Point::Stopped,
                Some(Copied) => Point::Reported,
                None if new.node == old.node => Point::Aborted,
                None => Point::Committed,
            };
            let migration = new.migration.or(old.migration).expect("one version has a migration");
            self.inject_fault_at(point, [old.node, migration.to]);
        }
    }

    fn inject_fault_at(&mut self, point: Point, [source, destination]: [NodeId; 2]) {
        if self.is_healing || !self.random.percent(15) {
            return;
        }
        let leader = self.leader().map(|(_, node_index, _)| node_index);
        let victim = self.random.index(VICTIMS);
        if let Some(node_index) =
            [self.index_of(source), self.index_of(destination), leader][victim]
        {
            self.migration_faults |= 1 << (point as usize * VICTIMS + victim);
            self.schedule_in(0, Event::Fail(node_index));
        }
    }

    /// A node's daemon crashes, or it loses power and sometimes a volume with it.
    pub(super) fn fail(&mut self, node_index: NodeIndex) {
        if self.random.percent(50) {
            return self.crash(node_index);
        }
        self.power_off(node_index);
        let delay = self.random.between(100, 8_000);
        self.schedule_in(delay, Event::PowerOn(node_index));
        if self.random.percent(5) {
            let lost = self.nodes[node_index].disk.0.pop_last();
            self.checkers.history.destroyed.extend(lost.map(|(_, stored)| stored.lineage));
        }
    }

    fn request(&mut self, command: Command) {
        if let Some((term, ..)) = self.leader() {
            self.propose(term, vec![command], Origin::Operator);
        }
    }
}
