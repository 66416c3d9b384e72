//! Execs: additional processes in running containers.

use std::os::fd::OwnedFd;

use bramble_cluster::ContainerId;
use nix::{libc, unistd::Pid};

use super::{event_loop::State, helper::Job, sessions::PendingRequest};
use crate::{ContainerState, ExecId, Refusal, SupervisorEvent, protocol::Response};

/// The maximum number of execs per node.
const MAX_EXECS: usize = 256;

/// The supervisor's record of an exec.
#[derive(Debug)]
pub(super) struct Exec {
    pid: Option<Pid>,
    /// The PID and exit code, if it exited before its helper reported.
    early_exit: Option<(Pid, i32)>,
    /// The pending start request; `None` once it is running.
    start_request: Option<PendingRequest>,
}

impl Exec {
    pub(super) fn pid(&self) -> Option<Pid> {
        self.pid
    }
}

impl State {
    pub(super) fn exec(
        &mut self,
        id: ContainerId,
        exec: ExecId,
        has_terminal: bool,
        files: Vec<OwnedFd>,
        requester: PendingRequest,
    ) -> Result<Option<Response>, Refusal> {
        if self.shutdown.is_some() {
            return Err(Refusal::ShuttingDown);
        }
        let container = self.containers.get(&id).ok_or(Refusal::NotFound { id })?;
        if !matches!(container.state, ContainerState::Running { .. }) {
            return Err(Refusal::NotRunning { id });
        }
        let Ok(files) = <[OwnedFd; 3]>::try_from(files) else {
            return Err(Refusal::Malformed { reason: "exec requires three streams".to_owned() });
        };
        if self.execs.len() >= MAX_EXECS {
            let limit = MAX_EXECS as u64;
            return Err(Refusal::OverLimit { what: "execs".to_owned(), limit });
        }
        if self.execs.contains_key(&exec) {
            return Err(Refusal::Malformed { reason: format!("exec {exec} was already started") });
        }
        let record = Exec { pid: None, early_exit: None, start_request: Some(requester) };
        self.execs.insert(exec, record);
        self.enqueue(Job::Exec { id, exec, files, has_terminal });
        Ok(None)
    }

    pub(super) fn signal_exec(&mut self, exec: ExecId, signal: i32) -> Result<Response, Refusal> {
        let running = self.execs.get(&exec).and_then(Exec::pid);
        let pid = running.ok_or(Refusal::ExecNotFound { exec })?;
        if !(1..=libc::SIGRTMAX()).contains(&signal) {
            return Err(Refusal::Malformed { reason: format!("invalid signal: {signal}") });
        }
        // An exec leads its own process group once it has started.
        for target in [-pid.as_raw(), pid.as_raw()] {
            // SAFETY: signals a child that has not been reaped, so its PID cannot have been reused.
            if unsafe { libc::kill(target, signal) } == 0 {
                break;
            }
        }
        Ok(Response::Done)
    }

    pub(super) fn exec_created(&mut self, exec: ExecId, pid: Pid) {
        let Some(exec) = self.execs.get_mut(&exec) else { return };
        // An exec starts before its PID is reported, so it may already have been reaped.
        match self.unknown_exits.iter().position(|(exited, _)| *exited == pid) {
            Some(position) => exec.early_exit = Some(self.unknown_exits.swap_remove(position)),
            None => exec.pid = Some(pid),
        }
    }

    pub(super) fn exec_started(&mut self, id: ExecId) {
        let Some(exec) = self.execs.get_mut(&id) else { return };
        let (start_request, early_exit) = (exec.start_request.take(), exec.early_exit.take());
        let pid = exec.pid.or_else(|| early_exit.map(|(pid, _)| pid));
        let pid = pid.map_or(0, |pid| pid.as_raw().unsigned_abs());
        if let Some(requester) = start_request {
            self.respond(requester, Ok(Response::Started { pid }));
        }
        if let Some((_, code)) = early_exit {
            self.exec_exited(id, code);
        }
    }

    pub(super) fn exec_not_started(&mut self, id: ExecId, reason: String) {
        let Some(exec) = self.execs.get_mut(&id) else { return };
        let Some(requester) = exec.start_request.take() else { return };
        if let Some(pid) = exec.pid {
            // SAFETY: signals a child that has not been reaped, so its PID cannot have been reused.
            unsafe { libc::kill(pid.as_raw(), libc::SIGKILL) };
        }
        self.execs.remove(&id);
        self.respond(requester, Err(Refusal::NotStarted { reason }));
    }

    pub(super) fn exec_exited(&mut self, id: ExecId, code: i32) {
        let Some(exec) = self.execs.get_mut(&id) else { return };
        if exec.start_request.is_some() {
            exec.early_exit = exec.pid.take().map(|pid| (pid, code));
            return;
        }
        self.execs.remove(&id);
        self.broadcast(SupervisorEvent::ExecExited { exec: id, code });
    }
}
