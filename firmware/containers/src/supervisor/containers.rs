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
    cleanup::Cleanup,
    clock::{nanoseconds, now},
    event_loop::State,
    helper::Job,
    sessions::PendingRequest,
};
use crate::{
    ContainerExit, ContainerState, ContainerStatus, Layout, Refusal, SupervisorEvent,
    logs::Ring,
    protocol::{Response, SettingsFile, SettingsV1, StatusFile},
};

/// The maximum number of containers per node, including exited ones.
const MAX_CONTAINERS: usize = 1_000;
pub const MAX_GRACE_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

/// The supervisor's record of a container.
#[derive(Debug)]
pub(super) struct Container {
    pub(super) state: ContainerState,
    pub(super) settings: SettingsV1,
    /// The container's PID 1, until that is reaped.
    pub(super) pid: Option<Pid>,
    /// The PID and exit code, if PID 1 exited before the helper reported.
    early_exit: Option<(Pid, i32)>,
    /// Whether a helper is starting the container or is queued to.
    pub(super) has_helper: bool,
    pub(super) ring: Ring,
    pub(super) started_at: Timestamp,
    /// A pipe or its terminal, kept open so that the container does not read EOF.
    pub(super) stdin: Option<OwnedFd>,
    pub(super) kill_at: Option<Instant>,
    /// The grace period of a stop that was requested before the container was running.
    stop_request: Option<Duration>,
    pub(super) cleanup: Option<Cleanup>,
    /// Pending start and remove requests.
    pub(super) start_requests: Vec<PendingRequest>,
    remove_requests: Vec<PendingRequest>,
}

impl Container {
    pub(super) fn new(log: PathBuf, settings: SettingsV1) -> Self {
        let ring = Ring::new(log, settings.segment_bytes, settings.segments);
        Self {
            state: ContainerState::Starting,
            settings,
            pid: None,
            early_exit: None,
            has_helper: false,
            ring,
            started_at: Timestamp::default(),
            stdin: None,
            kill_at: None,
            stop_request: None,
            cleanup: None,
            start_requests: Vec::new(),
            remove_requests: Vec::new(),
        }
    }

    /// The next kill or cleanup deadline.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let cleanup = self.cleanup.as_ref().map(Cleanup::retry_at);
        [self.kill_at, cleanup].into_iter().flatten().min()
    }

    /// Whether the container has no process, no helper, and nothing to clean.
    pub(super) fn is_cleaned_up(&self) -> bool {
        self.pid.is_none() && !self.has_helper && self.cleanup.is_none()
    }

    /// Writes the status file. Must precede reporting the status.
    pub(super) fn save(&self, layout: &Layout, id: ContainerId) {
        let file = StatusFile::V1 { state: self.state.clone(), started_at: self.started_at };
        let bytes = postcard::to_vec(&file).unwrap_or_default();
        let path = layout.status(id);
        if let Err(error) = bramble_durable::write_unsynced(&path, &bytes) {
            tracing::warn!(path = %path.display(), %error, "failed to write the container status");
        }
    }

    pub(super) fn status(&self, id: ContainerId) -> ContainerStatus {
        ContainerStatus { id, owner: self.settings.owner, state: self.state.clone() }
    }

    fn grace(&self) -> Duration {
        Duration::from_millis(self.settings.grace_milliseconds).min(MAX_GRACE_PERIOD)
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
    ) -> Result<Option<Response>, Refusal> {
        if self.shutdown.is_some() {
            return Err(Refusal::ShuttingDown);
        }
        if self.containers.contains_key(&id) {
            return Err(Refusal::Exists { id });
        }
        if self.containers.len() >= MAX_CONTAINERS {
            let limit = MAX_CONTAINERS as u64;
            return Err(Refusal::OverLimit { what: "containers".to_owned(), limit });
        }
        let settings =
            fs::read(self.options.layout.settings(id)).map_err(|_| Refusal::NotFound { id })?;
        let SettingsFile::V1(settings) = postcard::from_bytes(&settings).map_err(|error| {
            Refusal::Malformed { reason: format!("invalid start request: {error}") }
        })?;
        let log = settings.log.clone().unwrap_or_else(|| self.options.layout.log(id));
        let mut container = Container::new(log, settings);
        container.ring.resume();
        container.has_helper = true;
        container.started_at = now();
        container.start_requests.push(requester);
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
    ) -> Result<Response, Refusal> {
        let container = self.containers.get_mut(&id).ok_or(Refusal::NotFound { id })?;
        let grace = grace.map_or_else(|| container.grace(), |grace| grace.min(MAX_GRACE_PERIOD));
        match container.state {
            ContainerState::Starting => {
                container.stop_request = Some(grace);
                self.cancel_queued_start(id, "the container was stopped before it started");
            }
            ContainerState::Running { .. } => {
                container.signal(container.settings.stop_signal);
                let kill_at = Instant::now() + grace;
                container.kill_at = Some(container.kill_at.map_or(kill_at, |at| at.min(kill_at)));
            }
            ContainerState::Exited(_) | ContainerState::NotStarted { .. } => {}
        }
        Ok(Response::Done)
    }

    pub(super) fn signal(&mut self, id: ContainerId, signal: i32) -> Result<Response, Refusal> {
        let container = self.containers.get(&id).ok_or(Refusal::NotFound { id })?;
        if !(1..=libc::SIGRTMAX()).contains(&signal) {
            return Err(Refusal::Malformed { reason: format!("invalid signal: {signal}") });
        }
        if !matches!(container.state, ContainerState::Running { .. }) {
            return Err(Refusal::NotRunning { id });
        }
        container.signal(signal);
        Ok(Response::Done)
    }

    pub(super) fn remove(
        &mut self,
        id: ContainerId,
        requester: PendingRequest,
    ) -> Result<Option<Response>, Refusal> {
        let Some(container) = self.containers.get_mut(&id) else {
            // Created but never started, so only its files exist.
            return match fs::remove_dir_all(self.options.layout.bundle(id)) {
                Ok(()) => Ok(Some(Response::Done)),
                Err(_) => Err(Refusal::NotFound { id }),
            };
        };
        container.remove_requests.push(requester);
        container.signal(libc::SIGKILL);
        container.stop_request = Some(Duration::ZERO);
        self.cancel_queued_start(id, "the container was removed before it started");
        self.finish_removal(id);
        Ok(None)
    }

    /// Completes a requested removal once only the container's files remain.
    pub(super) fn finish_removal(&mut self, id: ContainerId) {
        let Some(container) = self.containers.get_mut(&id) else { return };
        if container.remove_requests.is_empty() || !container.is_cleaned_up() {
            return;
        }
        let requesters = std::mem::take(&mut container.remove_requests);
        self.containers.remove(&id);
        drop(fs::remove_dir_all(self.options.layout.bundle(id)));
        self.broadcast(SupervisorEvent::Removed { id });
        for requester in requesters {
            self.respond(requester, Ok(Response::Done));
        }
    }

    /// Handles the helper's report that the container is running.
    pub(super) fn container_started(&mut self, id: ContainerId) {
        let Some(container) = self.containers.get_mut(&id) else { return };
        let early_exit = container.early_exit.take();
        let Some(pid) = container.pid.or_else(|| early_exit.map(|(pid, _)| pid)) else { return };
        container.has_helper = false;
        let pid = pid.as_raw().unsigned_abs();
        container.started_at = now();
        container.state = ContainerState::Running { pid, since: container.started_at };
        container.save(&self.options.layout, id);
        let start_requests = std::mem::take(&mut container.start_requests);
        let request = container.stop_request.take();
        self.broadcast_status(id);
        for requester in start_requests {
            self.respond(requester, Ok(Response::Started { pid }));
        }
        if let Some((_, code)) = early_exit {
            self.container_exited(id, code);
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
        container.early_exit = None;
        if !matches!(container.state, ContainerState::Starting) {
            return;
        }
        container.state = ContainerState::NotStarted { reason: reason.clone(), at: now() };
        container.save(&self.options.layout, id);
        let start_requests = std::mem::take(&mut container.start_requests);
        self.close_log(id);
        // Send the event first, so that the client's state is current when the response arrives.
        self.broadcast_status(id);
        for requester in start_requests {
            self.respond(requester, Err(Refusal::NotStarted { reason: reason.clone() }));
        }
        self.clean(id);
    }

    /// Handles the exit of a container's PID 1, which also terminates its other processes.
    pub(super) fn container_exited(&mut self, id: ContainerId, code: i32) {
        let Some(container) = self.containers.get_mut(&id) else { return };
        let pid = container.pid.take();
        if matches!(container.state, ContainerState::Starting) && container.has_helper {
            container.early_exit = pid.map(|pid| (pid, code));
            return;
        }
        container.stdin = None;
        container.kill_at = None;
        if matches!(container.state, ContainerState::Running { .. }) {
            let cgroup = self.options.layout.container_cgroup(id);
            let is_out_of_memory = code != 0 && self.hierarchies.oom_kills(&cgroup) > 0;
            let started_at = container.started_at;
            let exit = ContainerExit { code, is_out_of_memory, started_at, at: now() };
            self.close_log(id);
            if let Some(container) = self.containers.get_mut(&id) {
                container.state = ContainerState::Exited(exit);
                container.save(&self.options.layout, id);
            }
            self.broadcast_status(id);
        }
        self.clean(id);
    }

    fn close_log(&mut self, id: ContainerId) {
        self.drain_outputs(id);
        if let Some(container) = self.containers.get_mut(&id) {
            container.ring.end(nanoseconds());
        }
        self.close_attachments(id);
    }

    pub(super) fn kill_overdue_containers(&mut self, now: Instant) {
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
