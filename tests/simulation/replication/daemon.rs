//! A node's daemon: it runs the product's decisions on the model.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Assignment, ClusterState, Command, CopyId, DesiredState, Replication, ReplicationCommand,
    ReplicationStep, TaskReport, TaskState, TaskStatus, Timestamp, Volume,
};
use bramble_planner::{
    assignment,
    volumes::mirror::{self, Link, Memory, Observed, Step, next_step},
};

use super::{
    Weakening,
    site::{CopyIndex, Device, Generation, Image, Request, Site, VOLUMES, volume_id},
};

/// After this many milliseconds, a proposal's outcome is unknown.
const PROPOSAL_TIMEOUT: u64 = 2_000;

impl Site {
    pub(super) fn run_daemon(&mut self, copy_index @ (host, index): CopyIndex) {
        let receives_state = self.reaches_leader(host) && self.random.percent(60);
        let (it, now) = (&mut self.hosts[host], Duration::from_millis(self.now));
        if self.now < it.off_until.max(it.crashed_until) {
            return;
        }
        let (node, daemon) = (it.id, &mut it.daemon);
        if receives_state
            && daemon.known.as_ref().is_none_or(|it| it.0.version() != self.state.version())
        {
            daemon.known = Some(Arc::new((self.state.clone(), assignment(&self.state, node, 1))));
        }
        let worker = &mut daemon.workers[index];
        if let Some(request) = worker.request.take_if(|it| it.deadline <= self.now) {
            let outcome = request.is_accepted.then_some(()).ok_or_else(String::new);
            worker.memory.record(&request.step, &request.basis, outcome, now);
        }
        let Some(known) = daemon.known.clone() else { return };
        let volume = known.0.volumes().get(volume_id(index)).expect("the volume exists");
        self.run_tasks(host, &known.0, &known.1, receives_state);
        let it = &mut self.hosts[host];
        if it.daemon.workers[index].request.is_some() {
            return;
        }
        let mut retired = known.0.volumes().survey().retired.iter();
        if let Some(retired) = retired.find(|it| (it.node, it.volume) == (node, volume.copy.id)) {
            if it.copies[index].image.take_if(|image| image.placed == retired.placed).is_some() {
                it.detach(index);
            }
            it.daemon.workers[index].memory = Memory::default();
            if receives_state {
                self.propose(vec![ReplicationCommand::Deleted(*retired).into()]);
            }
            return;
        }
        let Some(basis) = &volume.replication else { return };
        let observed = self.observe(copy_index, volume);
        let Some(mut step) =
            next_step(node, volume, &observed, &mut self.hosts[host].daemon.workers[index].memory)
        else {
            return;
        };
        if self.weakening == Some(Weakening::ResumeAfterRestart)
            && matches!(step, Step::Propose(ReplicationStep::Claim(_)))
            && volume.node == node
            && basis.is_mounted
        {
            step = Step::Mount { force: false };
        }
        if step == Step::Report {
            step = Step::Propose(ReplicationStep::Verified(basis.mismatch().cloned()));
        }
        self.trace(&(node, &step, observed.device));
        if let Step::Propose(proposal) = step {
            return self.request(copy_index, proposal, basis);
        }
        if step == Step::Preserve {
            self.count(&step);
        }
        let outcome = self.execute(copy_index, &step, basis).ok_or_else(|| "I/O error".to_owned());
        self.hosts[host].daemon.workers[index].memory.record(&step, basis, outcome, now);
    }

    fn observe(&self, (host, index): CopyIndex, volume: &Volume) -> Observed {
        let it = &self.hosts[host];
        let copy = it.copies[index];
        let hides_link = self.weakening == Some(Weakening::NoFence)
            && volume.node != it.id
            && volume.may_claim(it.id);
        let device = copy.device.map(|device| mirror::Device {
            is_primary: device.is_primary,
            is_mounted: device.is_primary,
            is_frozen: device.is_frozen(),
            is_up_to_date: copy.image.is_some_and(|image| image.is_consistent),
            is_inconsistent: copy.image.is_some_and(|image| !image.is_consistent),
            has_failed: device.has_failed,
            link: if hides_link { Link::StandAlone } else { device.link },
            is_verifying: false,
            differing_bytes: u64::from(device.differs),
            bytes: copy.image.map_or(0, |image| image.device_size),
        });
        let image = copy.image.filter(|_| self.now >= it.unplugged_until);
        let image = image.map(|image| mirror::Image { id: image.id, size: image.size });
        let stall = Duration::from_millis(if it.hang.contains(&self.now) {
            self.now - it.hang.start
        } else {
            0
        });
        let used_percent =
            if copy.image.is_some_and(|image| image.size <= copy.full_size) { 100 } else { 0 };
        Observed {
            now: Duration::from_millis(self.now),
            image,
            device,
            stall,
            used_percent,
            ..Observed::default()
        }
    }

    fn request(
        &mut self,
        copy_index @ (host, index): CopyIndex,
        proposal: ReplicationStep,
        basis: &Replication,
    ) {
        if self.weakening == Some(Weakening::EarlyDrop)
            && matches!(proposal, ReplicationStep::Drop(_))
        {
            self.execute(copy_index, &Step::Resume, basis);
        }
        let command = Command::Volume(proposal.clone().at(volume_id(index), basis.epoch));
        let ticket = if self.reaches_leader(host) { self.propose(vec![command]) } else { 0 };
        self.hosts[host].daemon.workers[index].request = Some(Request {
            ticket,
            step: Step::Propose(proposal),
            basis: basis.clone(),
            deadline: self.now + PROPOSAL_TIMEOUT,
            is_accepted: false,
        });
    }

    /// `None` if the step fails.
    fn execute(
        &mut self,
        (host, index): CopyIndex,
        step: &Step,
        basis: &Replication,
    ) -> Option<()> {
        let (now, host) = (self.now, &mut self.hosts[host]);
        let is_stuck = host.is_failing(now) || host.hang.contains(&now);
        let it = &mut host.copies[index];
        match *step {
            Step::Down => host.detach(index),
            Step::Disconnect => it.device.as_mut()?.link = Link::StandAlone,
            Step::Resume => {
                it.device = Some(Device { link: Link::StandAlone, needs_peer: false, ..it.device? })
            }
            Step::Connect { discard: may_discard, .. } => {
                let (peer, _) = basis.peer_of(host.id)?;
                it.device = Some(Device {
                    link: Link::Connecting,
                    peer,
                    may_discard,
                    differs: false,
                    ..it.device?
                });
            }
            _ if is_stuck => return None,
            Step::Mount { .. } if now < host.unmountable_until => return None,
            Step::Import | Step::Create | Step::Enlarge(_) if now < host.full_until => return None,
            Step::Import | Step::Create => {
                let is_consistent = *step == Step::Import;
                let contents = if is_consistent { it.plain? } else { 0 };
                it.image = Some(Image {
                    id: CopyId::from_random(self.random.id()),
                    placed: basis.copies.get(&host.id)?.placed,
                    size: basis.size,
                    device_size: basis.size,
                    cached: contents,
                    flushed: contents,
                    is_consistent,
                    generation: Generation::Own,
                });
            }
            Step::Attach => it.device = Some(Device::default()),
            Step::Mount { force } => {
                it.image.filter(|image| image.is_consistent || force)?;
                it.image.as_mut()?.generation = Generation::Own;
                it.device = Some(Device {
                    is_primary: true,
                    needs_peer: false,
                    withheld: Some(basis.claimed),
                    ..it.device?
                });
                it.plain = None;
            }
            Step::Release => host.detach(index),
            Step::Preserve => {
                // Its promotion starts a generation, which the primary's may precede.
                let is_newer = self.random.percent(25);
                it.image.as_mut()?.generation =
                    if is_newer { Generation::Newer } else { Generation::Own };
                host.detach(index);
            }
            Step::Reset => {
                it.image.as_mut()?.generation = Generation::Erased;
                host.detach(index);
            }
            Step::Enlarge(size) => it.image.as_mut()?.size = size,
            Step::Export => it.plain = Some(it.image?.cached),
            Step::Resize(size) => {
                let image = it.image.as_mut()?;
                let is_safe = image.device_size >= size || it.device?.link == Link::StandAlone;
                assert!(is_safe, "a connected device can deadlock while it grows");
                image.device_size = image.device_size.max(size);
            }
            Step::Verify => {
                assert!(!it.device?.is_primary, "a primary can deadlock in a verification")
            }
            Step::Propose(_) | Step::Measure | Step::DropCache | Step::Report => {}
        }
        Some(())
    }

    fn run_tasks(
        &mut self,
        host: usize,
        known: &ClusterState,
        assigned: &Assignment,
        may_report: bool,
    ) {
        let (it, mut has_files) = (&mut self.hosts[host], true);
        for (index, copy) in VOLUMES.zip(&mut it.copies) {
            let volume = known.volumes().get(volume_id(index)).expect("the volume exists");
            let Some(record) = &volume.replication else { continue };
            if let Some(device) = &mut copy.device {
                device.withheld.take_if(|claim| {
                    volume.node == it.id && record.is_mounted && record.claimed >= *claim
                });
            }
            has_files &= copy.device.is_some_and(|it| it.is_primary && it.withheld.is_none());
        }
        it.tasks.retain(|id, _| assigned.tasks.iter().any(|task| task.id == *id));
        let mut reports = Vec::new();
        for task in assigned.tasks.iter().filter(|task| !task.status.state.is_terminal()) {
            let state = match it.tasks.get(&task.id) {
                _ if task.desired != DesiredState::Running => TaskState::Shutdown,
                Some(state) => *state,
                None if has_files && !task.is_withheld => TaskState::Running,
                None => continue,
            };
            it.tasks.insert(task.id, state);
            let status = TaskStatus {
                state,
                since: Timestamp::from_millis(self.now),
                ..TaskStatus::default()
            };
            reports
                .extend((state != task.status.state).then_some(TaskReport { id: task.id, status }));
        }
        if may_report && !reports.is_empty() {
            let node = it.id;
            self.commit(vec![Command::ReportTasks { node, reports }]);
        }
    }
}
