//! The supervisor's container records and lifecycle operations.

use std::{
    fs,
    os::fd::OwnedFd,
    path::PathBuf,
    time::{Duration, Instant},
};

use bramble_cluster::{ContainerId, Timestamp};
use nix::{libc, unistd::Pid};

use super::{
    cleaning::Cleanup,
    clock::{nanoseconds, now},
    helper::Job,
    sessions::PendingRequest,
    turn::State,
};
use crate::{
    ContainerExit, ContainerState, ContainerStatus, Layout, Refusal, SupervisorEvent,
    logs::Ring,
    protocol::{Answer, Order, OrderV1, StatusFile},
};

/// The maximum number of containers per node, including exited ones.
const CONTAINERS: usize = 1_000;
const LONGEST_GRACE: Duration = Duration::from_secs(24 * 60 * 60);

/// The supervisor's record of a container.
#[derive(Debug)]
pub(super) struct Container {
    pub(super) state: ContainerState,
    pub(super) order: OrderV1,
    /// The container's PID 1, until that is reaped.
    pub(super) pid: Option<Pid>,
    /// The PID and exit code, if PID 1 exited before the helper reported.
    early_end: Option<(Pid, i32)>,
    /// Whether a helper is starting the container or is queued to.
    pub(super) has_helper: bool,
    pub(super) ring: Ring,
    pub(super) started_at: Timestamp,
    /// A pipe or its terminal, kept open so that the container does not read EOF.
    pub(super) stdin: Option<OwnedFd>,
    pub(super) kill_at: Option<Instant>,
    /// The grace period of a stop that was requested before the container was running.
    stop_request: Option<Duration>,
    pub(super) cleaning: Option<Cleanup>,
    /// Pending start and remove requests.
    pub(super) starters: Vec<PendingRequest>,
    removers: Vec<PendingRequest>,
}

impl Container {
    pub(super) fn new(log: PathBuf, order: OrderV1) -> Self {
        let ring = Ring::new(log, order.segment_bytes, order.segments);
        Self {
            state: ContainerState::Starting,
            order,
            pid: None,
            early_end: None,
            has_helper: false,
            ring,
            started_at: Timestamp::default(),
            stdin: None,
            kill_at: None,
            stop_request: None,
            cleaning: None,
            starters: Vec::new(),
            removers: Vec::new(),
        }
    }

    /// The next kill or cleanup deadline.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let cleaning = self.cleaning.as_ref().map(Cleanup::next_try);
        [self.kill_at, cleaning].into_iter().flatten().min()
    }

    /// Whether the container has no process, no helper, and nothing to clean.
    pub(super) fn is_at_rest(&self) -> bool {
        self.pid.is_none() && !self.has_helper && self.cleaning.is_none()
    }

    /// Writes the status file. Must precede reporting the status.
    pub(super) fn save(&self, layout: &Layout, id: ContainerId) {
        let file = StatusFile::V1 { state: self.state.clone(), started_at: self.started_at };
        let bytes = postcard::to_stdvec(&file).unwrap_or_default();
        let path = layout.status(id);
        if let Err(error) = bramble_durable::write_unsynced(&path, &bytes) {
            tracing::warn!(path = %path.display(), %error, "failed to write the container status");
        }
    }

    pub(super) fn status(&self, id: ContainerId) -> ContainerStatus {
        ContainerStatus { id, owner: self.order.owner, state: self.state.clone() }
    }

    fn grace(&self) -> Duration {
        Duration::from_millis(self.order.grace_milliseconds).min(LONGEST_GRACE)
    }

    pub(super) fn signal(&self, signal: i32) {
        if let Some(pid) = self.pid {
            // SAFETY: signals a child that has not been reaped, so its PID cannot have been reused.
            unsafe { libc::kill(pid.as_raw(), signal) };
        }
    }
}

impl State {
    pub(super) fn start(
        &mut self,
        id: ContainerId,
        requester: PendingRequest,
    ) -> Result<Option<Answer>, Refusal> {
        if self.ending.is_some() {
            return Err(Refusal::Ending);
        }
        if self.containers.contains_key(&id) {
            return Err(Refusal::Exists { id });
        }
        if self.containers.len() >= CONTAINERS {
            let limit = CONTAINERS as u64;
            return Err(Refusal::OverLimit { what: "containers".to_owned(), limit });
        }
        let order =
            fs::read(self.options.layout.order(id)).map_err(|_| Refusal::NotFound { id })?;
        let Order::V1(order) = postcard::from_bytes(&order).map_err(|error| {
            Refusal::Malformed { reason: format!("invalid start request: {error}") }
        })?;
        let log = order.log.clone().unwrap_or_else(|| self.options.layout.log(id));
        let mut container = Container::new(log, order);
        container.ring.resume();
        container.has_helper = true;
        container.started_at = now();
        container.starters.push(requester);
        container.save(&self.options.layout, id);
        self.containers.insert(id, container);
        self.broadcast_status(id);
        self.enqueue(Job::Start { id });
        Ok(None)
    }

    pub(super) fn stop(
        &mut self,
        id: ContainerId,
        grace: Option<Duration>,
    ) -> Result<Answer, Refusal> {
        let container = self.containers.get_mut(&id).ok_or(Refusal::NotFound { id })?;
        let grace = grace.map_or_else(|| container.grace(), |grace| grace.min(LONGEST_GRACE));
        match container.state {
            ContainerState::Starting => {
                container.stop_request = Some(grace);
                self.forget_queued_start(id, "the container was stopped before it started");
            }
            ContainerState::Running { .. } => {
                container.signal(container.order.stop_signal);
                let kill_at = Instant::now() + grace;
                container.kill_at = Some(container.kill_at.map_or(kill_at, |at| at.min(kill_at)));
            }
            ContainerState::Exited(_) | ContainerState::NotStarted { .. } => {}
        }
        Ok(Answer::Done)
    }

    pub(super) fn signal(&mut self, id: ContainerId, signal: i32) -> Result<Answer, Refusal> {
        let container = self.containers.get(&id).ok_or(Refusal::NotFound { id })?;
        if !(1..=libc::SIGRTMAX()).contains(&signal) {
            return Err(Refusal::Malformed { reason: format!("invalid signal: {signal}") });
        }
        if !matches!(container.state, ContainerState::Running { .. }) {
            return Err(Refusal::NotRunning { id });
        }
        container.signal(signal);
        Ok(Answer::Done)
    }

    pub(super) fn remove(
        &mut self,
        id: ContainerId,
        requester: PendingRequest,
    ) -> Result<Option<Answer>, Refusal> {
        let Some(container) = self.containers.get_mut(&id) else {
            // Created but never started, so only its files exist.
            return match fs::remove_dir_all(self.options.layout.bundle(id)) {
                Ok(()) => Ok(Some(Answer::Done)),
                Err(_) => Err(Refusal::NotFound { id }),
            };
        };
        container.removers.push(requester);
        container.signal(libc::SIGKILL);
        container.stop_request = Some(Duration::ZERO);
        self.forget_queued_start(id, "the container was removed before it started");
        self.finish_removal(id);
        Ok(None)
    }

    /// Completes a requested removal once only the container's files remain.
    pub(super) fn finish_removal(&mut self, id: ContainerId) {
        let Some(container) = self.containers.get_mut(&id) else { return };
        if container.removers.is_empty() || !container.is_at_rest() {
            return;
        }
        let requesters = std::mem::take(&mut container.removers);
        self.containers.remove(&id);
        drop(fs::remove_dir_all(self.options.layout.bundle(id)));
        self.broadcast(SupervisorEvent::Removed { id });
        for requester in requesters {
            self.answer(requester, Ok(Answer::Done));
        }
    }

    /// Handles the helper's report that the container is running.
    pub(super) fn container_started(&mut self, id: ContainerId) {
        let Some(container) = self.containers.get_mut(&id) else { return };
        let early_end = container.early_end.take();
        let Some(pid) = container.pid.or_else(|| early_end.map(|(pid, _)| pid)) else { return };
        container.has_helper = false;
        let pid = pid.as_raw().unsigned_abs();
        container.started_at = now();
        container.state = ContainerState::Running { pid, since: container.started_at };
        container.save(&self.options.layout, id);
        let starters = std::mem::take(&mut container.starters);
        let request = container.stop_request.take();
        self.broadcast_status(id);
        for requester in starters {
            self.answer(requester, Ok(Answer::Started { pid }));
        }
        if let Some((_, code)) = early_end {
            self.container_ended(id, code);
        } else if let Some(grace) = request {
            drop(self.stop(id, Some(grace)));
        }
    }

    /// Handles a failed start.
    pub(super) fn container_not_started(&mut self, id: ContainerId, reason: String) {
        let Some(container) = self.containers.get_mut(&id) else { return };
        container.has_helper = false;
        container.stdin = None;
        // The container's process, if any, would wait forever to be started.
        container.signal(libc::SIGKILL);
        container.early_end = None;
        if !matches!(container.state, ContainerState::Starting) {
            return;
        }
        container.state = ContainerState::NotStarted { reason: reason.clone(), at: now() };
        container.save(&self.options.layout, id);
        let starters = std::mem::take(&mut container.starters);
        self.end_log(id);
        // Send the event first, so that the client's state is current when the response arrives.
        self.broadcast_status(id);
        for requester in starters {
            self.answer(requester, Err(Refusal::NotStarted { reason: reason.clone() }));
        }
        self.clean(id);
    }

    /// Handles the exit of a container's PID 1, which also terminates its other processes.
    pub(super) fn container_ended(&mut self, id: ContainerId, code: i32) {
        let Some(container) = self.containers.get_mut(&id) else { return };
        let pid = container.pid.take();
        if matches!(container.state, ContainerState::Starting) && container.has_helper {
            container.early_end = pid.map(|pid| (pid, code));
            return;
        }
        container.stdin = None;
        container.kill_at = None;
        if matches!(container.state, ContainerState::Running { .. }) {
            let cgroup = self.options.layout.container_cgroup(id);
            let is_out_of_memory = code != 0 && self.hierarchies.memory_kills(&cgroup) > 0;
            let started_at = container.started_at;
            let exit = ContainerExit { code, is_out_of_memory, started_at, at: now() };
            self.end_log(id);
            if let Some(container) = self.containers.get_mut(&id) {
                container.state = ContainerState::Exited(exit);
                container.save(&self.options.layout, id);
            }
            self.broadcast_status(id);
        }
        self.clean(id);
    }

    fn end_log(&mut self, id: ContainerId) {
        self.drain_outputs(id);
        if let Some(container) = self.containers.get_mut(&id) {
            container.ring.end(nanoseconds());
        }
        self.end_attachments(id);
    }

    pub(super) fn kill_slow_containers(&mut self, now: Instant) {
        for container in self.containers.values_mut() {
            if container.kill_at.is_some_and(|at| at <= now) {
                container.kill_at = None;
                container.signal(libc::SIGKILL);
            }
        }
    }

    pub(super) fn stop_all_containers(&mut self) {
        let ids: Vec<ContainerId> = self.containers.keys().copied().collect();
        for id in ids {
            drop(self.stop(id, None));
        }
    }

    pub(super) fn kill_all_containers(&mut self) {
        self.containers.values().for_each(|container| container.signal(libc::SIGKILL));
    }

    /// Broadcasts a container's status.
    pub(super) fn broadcast_status(&mut self, id: ContainerId) {
        if let Some(container) = self.containers.get(&id) {
            let status = container.status(id);
            self.broadcast(SupervisorEvent::Container(status));
        }
    }
}
