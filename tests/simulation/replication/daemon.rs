//! A node's daemon: it runs the product's decisions on the model.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Assignment, Command, CopyId, DesiredState, Replication, ReplicationCommand, ReplicationStep,
    TaskReport, TaskState, TaskStatus, Timestamp, Volume,
};
use bramble_planner::{
    assignment,
    volumes::mirror::{self, Link, Memory, Observed, Step, next_step},
};

use super::{
    Weakening,
    site::{Device, Image, Request, Site, VOLUME},
};

/// After this many milliseconds, a proposal's outcome is unknown.
const PROPOSAL_TIMEOUT: u64 = 2_000;

impl Site {
    pub(super) fn run_daemon(&mut self, host: usize) {
        let is_told = self.reaches_leader(host) && self.random.percent(60);
        let (it, now) = (&mut self.hosts[host], Duration::from_millis(self.now));
        if self.now < it.off_until.max(it.crashed_until) {
            return;
        }
        let (node, daemon) = (it.id, &mut it.daemon);
        if is_told && daemon.known.as_ref().is_none_or(|it| it.0.version() != self.state.version())
        {
            daemon.known = Some(Arc::new((self.state.clone(), assignment(&self.state, node, 1))));
        }
        if let Some(request) = daemon.request.take_if(|it| it.deadline <= self.now) {
            let outcome = request.is_accepted.then_some(()).ok_or_else(String::new);
            daemon.memory.record(&request.step, &request.basis, outcome, now);
        }
        let Some(known) = daemon.known.clone() else { return };
        let volume = known.0.volumes().get(VOLUME).expect("the volume is never forgotten");
        self.run_tasks(host, volume, &known.1, is_told);
        let it = &mut self.hosts[host];
        if it.daemon.request.is_some() {
            return;
        }
        if let Some(retired) = known.0.volumes().survey().retired.iter().find(|it| it.node == node)
        {
            if it.image.take_if(|image| image.placed == retired.placed).is_some() {
                it.detach();
            }
            it.daemon.memory = Memory::default();
            if is_told {
                self.propose(vec![ReplicationCommand::Deleted(*retired).into()]);
            }
            return;
        }
        let Some(basis) = &volume.replication else { return };
        let observed = self.observe(host, volume);
        let Some(mut step) =
            next_step(node, volume, &observed, &mut self.hosts[host].daemon.memory)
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
        self.trace(&(node, &step, observed.device));
        if let Step::Propose(proposal) = step {
            return self.request(host, proposal, basis);
        }
        let outcome = self.execute(host, &step, basis).ok_or_else(|| "I/O error".to_owned());
        self.hosts[host].daemon.memory.record(&step, basis, outcome, now);
    }

    fn observe(&self, host: usize, volume: &Volume) -> Observed {
        let it = &self.hosts[host];
        let hides_link = self.weakening == Some(Weakening::NoFence)
            && volume.node != it.id
            && volume.may_claim(it.id);
        let device = it.device.map(|device| mirror::Device {
            is_primary: device.is_primary,
            is_mounted: device.is_primary,
            is_frozen: device.is_frozen(),
            is_up_to_date: it.image.is_some_and(|image| image.is_consistent),
            is_inconsistent: it.image.is_some_and(|image| !image.is_consistent),
            has_failed: device.has_failed,
            link: if hides_link { Link::StandAlone } else { device.link },
        });
        let image = it.image.map(|image| mirror::Image { id: image.id, size: image.size });
        Observed { now: Duration::from_millis(self.now), image, device, ..Observed::default() }
    }

    fn request(&mut self, host: usize, proposal: ReplicationStep, basis: &Replication) {
        if self.weakening == Some(Weakening::EarlyDrop)
            && matches!(proposal, ReplicationStep::Drop(_))
        {
            self.execute(host, &Step::Resume, basis);
        }
        let command = Command::Volume(proposal.clone().at(VOLUME, basis.epoch));
        let ticket = if self.reaches_leader(host) { self.propose(vec![command]) } else { 0 };
        self.hosts[host].daemon.request = Some(Request {
            ticket,
            step: Step::Propose(proposal),
            basis: basis.clone(),
            deadline: self.now + PROPOSAL_TIMEOUT,
            is_accepted: false,
        });
    }

    /// `None` if the step fails.
    fn execute(&mut self, host: usize, step: &Step, basis: &Replication) -> Option<()> {
        let it = &mut self.hosts[host];
        match *step {
            Step::Down => it.detach(),
            Step::Disconnect => it.device.as_mut()?.link = Link::StandAlone,
            Step::Resume => {
                it.device = Some(Device { link: Link::StandAlone, needs_peer: false, ..it.device? })
            }
            Step::Connect { discard: may_discard, .. } => {
                let (peer, _) = basis.peer_of(it.id)?;
                it.device =
                    Some(Device { link: Link::Connecting, peer, may_discard, ..it.device? });
            }
            _ if self.now < it.failing_until => return None,
            Step::Import | Step::Create => {
                let is_consistent = *step == Step::Import;
                let contents = if is_consistent { it.plain? } else { 0 };
                it.image = Some(Image {
                    id: CopyId::from_random(self.random.id()),
                    placed: basis.copies.get(&it.id)?.placed,
                    size: basis.size,
                    cached: contents,
                    flushed: contents,
                    is_consistent,
                });
            }
            Step::Attach => it.device = Some(Device::default()),
            Step::Mount { force } => {
                it.image.filter(|image| image.is_consistent || force)?;
                it.device = Some(Device { is_primary: true, needs_peer: false, ..it.device? });
                it.plain = None;
            }
            Step::Release => it.detach(),
            Step::Reset => {
                it.detach();
                it.image.as_mut()?.is_consistent = false;
            }
            Step::Enlarge(size) => it.image.as_mut()?.size = size,
            Step::Export => it.plain = Some(it.image?.cached),
            Step::Resize(_) | Step::Propose(_) => {}
        }
        Some(())
    }

    fn run_tasks(&mut self, host: usize, volume: &Volume, assigned: &Assignment, may_report: bool) {
        let it = &mut self.hosts[host];
        let has_files = volume.replication.is_none() || it.device.is_some_and(|it| it.is_primary);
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
