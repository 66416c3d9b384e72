//! Helpers: this binary executed again, to start a process in a container (see [`crate::oci`]).

use std::{
    fs::File,
    io::{self, IoSlice},
    os::{
        fd::{AsFd, AsRawFd, OwnedFd, RawFd},
        unix::process::CommandExt,
    },
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use bramble_cluster::ContainerId;
use nix::{
    errno::Errno,
    fcntl::{FcntlArg, FdFlag, OFlag, fcntl},
    libc,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, socketpair},
    unistd::{Pid, pipe2},
};
use rustix::process::{PidfdFlags, pidfd_open};

use super::event_loop::State;
use crate::{
    ExecId,
    logs::LogStream,
    packet::{receive, send},
    protocol::{ExecJob, HelperReport, MESSAGE_BYTES, truncate_reason},
};

/// A helper that has not reported within this time is killed.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a helper waits for another exec. Health checks usually run every 30 or 60 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// The maximum number of queued jobs.
const MAX_QUEUED_JOBS: usize = 2_048;

/// A job for a helper.
#[derive(Debug)]
pub(super) enum Job {
    Start { id: ContainerId },
    Exec { id: ContainerId, exec: ExecId, files: [OwnedFd; 3], has_terminal: bool },
}

/// The container or exec that a helper starts.
#[derive(Debug, Clone, Copy)]
enum Target {
    Container(ContainerId),
    Exec(ExecId),
}

/// A running helper.
#[derive(Debug)]
pub(super) struct Helper {
    pid: Pid,
    control: OwnedFd,
    target: Target,
    has_reported: bool,
    /// The time at which the helper is killed.
    pub(super) deadline: Instant,
}

/// A helper that waits for the next exec. It exits when this is dropped.
#[derive(Debug)]
pub(super) struct IdleHelper {
    pid: Pid,
    control: OwnedFd,
    pub(super) deadline: Instant,
}

impl State {
    /// Runs a job now, or queues it until another helper exits.
    pub(super) fn enqueue(&mut self, job: Job) {
        if self.queue.len() >= MAX_QUEUED_JOBS {
            return self.job_failed(
                &job,
                "too many runtime helpers are running: try again later".to_owned(),
            );
        }
        self.queue.push_back(job);
        self.start_helpers();
    }

    fn start_helpers(&mut self) {
        while self.helpers.len() < self.options.helpers.max(1) {
            let Some(job) = self.queue.pop_front() else { return };
            if let Err(error) = self.start_helper(&job) {
                self.job_failed(&job, format!("failed to start the runtime helper: {error}"));
            }
        }
    }

    fn job_failed(&mut self, job: &Job, reason: String) {
        match job {
            Job::Start { id } => self.container_not_started(*id, reason),
            Job::Exec { exec, .. } => self.exec_not_started(*exec, reason),
        }
    }

    /// Cancels a container's start if it is still queued.
    pub(super) fn cancel_queued_start(&mut self, id: ContainerId, reason: &str) {
        let is_match = |job: &Job| matches!(job, Job::Start { id: queued } if *queued == id);
        if self.queue.iter().any(is_match) {
            self.queue.retain(|job| !is_match(job));
            self.container_not_started(id, reason.to_owned());
        }
    }

    fn start_helper(&mut self, job: &Job) -> io::Result<()> {
        let target = match job {
            Job::Start { id } => Target::Container(*id),
            Job::Exec { exec, .. } => Target::Exec(*exec),
        };
        let IdleHelper { pid, control, .. } = match job {
            Job::Start { id } => {
                let streams = self.create_streams(*id)?;
                self.spawn_helper("start", Some(*id), &streams)?
            }
            Job::Exec { id, exec, files, has_terminal } => {
                let job = ExecJob { id: *id, exec: *exec, has_terminal: *has_terminal };
                self.submit_exec(&job, files)?
            }
        };
        let token = self.token();
        self.poller.add(control.as_fd(), token)?;
        let deadline = Instant::now() + TIMEOUT;
        let helper = Helper { pid, control, target, has_reported: false, deadline };
        self.helpers.insert(token, helper);
        Ok(())
    }

    /// Sends an exec to the idle helper, or else to a new one. Returns that helper.
    fn submit_exec(&mut self, job: &ExecJob, streams: &[OwnedFd; 3]) -> io::Result<IdleHelper> {
        let mut files = streams.iter().map(OwnedFd::try_clone).collect::<io::Result<Vec<_>>>()?;
        files.push(self.open_init_pidfd(job.id)?);
        let packet = postcard::to_vec(job).map_err(io::Error::other)?;
        let submit = |helper: IdleHelper| {
            let parts = [IoSlice::new(&packet)];
            send(&helper.control, &parts, &files, MsgFlags::MSG_DONTWAIT).map(|()| helper)
        };
        match self.idle_helper.take().map(submit) {
            Some(Ok(helper)) => Ok(helper),
            _ => Ok(submit(self.spawn_helper("exec", None, &[])?)?),
        }
    }

    fn spawn_helper(
        &self,
        verb: &str,
        container: Option<ContainerId>,
        streams: &[OwnedFd],
    ) -> io::Result<IdleHelper> {
        let flags = SockFlag::SOCK_CLOEXEC;
        let (control, peer_end) =
            socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
        let mut command = Command::new(self.executable.path());
        command.arg0("bramble").args(self.executable.arguments());
        command.stdin(Stdio::null()).env_clear();
        let layout = &self.options.layout;
        command.arg(verb).args([layout.run_dir(), layout.data_dir(), layout.cgroup()]);
        command.arg(peer_end.as_raw_fd().to_string());
        command.args(container.map(|id| id.to_string()));
        command.args(streams.iter().map(|stream| stream.as_raw_fd().to_string()));
        let passed: Vec<RawFd> =
            [&peer_end].into_iter().chain(streams).map(AsRawFd::as_raw_fd).collect();
        // This process is single-threaded, so no other child can inherit these descriptors.
        set_inheritable(&passed, true)?;
        let spawned = command.spawn();
        set_inheritable(&passed, false)?;
        let pid = Pid::from_raw(i32::try_from(spawned?.id()).unwrap_or(0));
        Ok(IdleHelper { pid, control, deadline: Instant::now() + IDLE_TIMEOUT })
    }

    /// Keeps a helper that has finished an exec for the next one, unless another is idle.
    fn release_helper(&mut self, token: u64) {
        let is_finished =
            |helper: &Helper| helper.has_reported && matches!(helper.target, Target::Exec(_));
        if !self.helpers.get(&token).is_some_and(is_finished) {
            return;
        }
        let Some(Helper { pid, control, .. }) = self.helpers.remove(&token) else { return };
        self.poller.pause(control.as_fd());
        let deadline = Instant::now() + IDLE_TIMEOUT;
        self.idle_helper.get_or_insert(IdleHelper { pid, control, deadline });
        self.after_job();
    }

    fn after_job(&mut self) {
        if self.helpers.is_empty() {
            self.unknown_exits = Vec::new();
        }
        self.start_helpers();
    }

    /// A pidfd of a container's PID 1. It has not been reaped, so the PID cannot have been reused.
    fn open_init_pidfd(&self, id: ContainerId) -> io::Result<OwnedFd> {
        let pid = self.containers.get(&id).and_then(|container| container.pid);
        let pid = pid.ok_or_else(|| io::Error::other("the container has exited"))?;
        let pid = rustix::process::Pid::from_raw(pid.as_raw()).ok_or(Errno::EINVAL)?;
        Ok(pidfd_open(pid, PidfdFlags::empty())?)
    }

    /// Creates the standard streams of a new container and starts reading its output.
    fn create_streams(&mut self, id: ContainerId) -> io::Result<[OwnedFd; 3]> {
        // A terminal provides stdin itself.
        let has_stdin = self.containers.get(&id).is_some_and(|container| {
            container.settings.has_open_stdin && !container.settings.has_terminal
        });
        let stdin = if has_stdin {
            let (stdin, input) = pipe2(OFlag::O_CLOEXEC)?;
            fcntl(&input, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
            if let Some(container) = self.containers.get_mut(&id) {
                container.stdin = Some(input);
            }
            self.send_stdin(id, None);
            stdin
        } else {
            File::open("/dev/null")?.into()
        };
        let mut output = |stream| -> io::Result<OwnedFd> {
            let (read_end, write_end) = pipe2(OFlag::O_CLOEXEC)?;
            fcntl(&read_end, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
            self.add_output(id, stream, read_end)?;
            Ok(write_end)
        };
        Ok([stdin, output(LogStream::Output)?, output(LogStream::Error)?])
    }

    /// Reads a helper's pending reports.
    pub(super) fn read_helper_reports(&mut self, token: u64) {
        let mut packet = vec![0; MESSAGE_BYTES];
        while let Some(helper) = self.helpers.get_mut(&token) {
            let Ok((length, files)) = receive(&helper.control, &mut packet) else { return };
            if length == 0 {
                // End of file stays readable, so the event loop would spin until the helper exits.
                return self.poller.pause(helper.control.as_fd());
            }
            let target = helper.target;
            let bytes = packet.get(..length).unwrap_or_default();
            match postcard::from_bytes(bytes) {
                Ok(HelperReport::Created { pid }) => self.created(target, pid, files),
                Ok(HelperReport::Started) => {
                    helper.has_reported = true;
                    match target {
                        Target::Container(id) => self.container_started(id),
                        Target::Exec(exec) => self.exec_started(exec),
                    }
                }
                Ok(HelperReport::Failed { reason }) => {
                    helper.has_reported = true;
                    self.not_started(target, reason);
                }
                Err(error) => tracing::error!(%error, "invalid message from a runtime helper"),
            }
            self.release_helper(token);
        }
    }

    pub(super) fn read_all_helper_reports(&mut self) {
        let tokens: Vec<u64> = self.helpers.keys().copied().collect();
        for token in tokens {
            self.read_helper_reports(token);
        }
    }

    fn created(&mut self, target: Target, pid: i32, files: Vec<OwnedFd>) {
        let pid = Pid::from_raw(pid);
        match target {
            Target::Exec(exec) => self.exec_created(exec, pid),
            Target::Container(id) => {
                if let Some(container) = self.containers.get_mut(&id) {
                    container.pid = Some(pid);
                }
                // A terminal's master side carries both input and output.
                for file in files {
                    let _ = fcntl(&file, FcntlArg::F_SETFL(OFlag::O_NONBLOCK));
                    if let Some(container) = self.containers.get_mut(&id) {
                        container.stdin = file.try_clone().ok();
                    }
                    self.send_stdin(id, None);
                    if let Err(error) = self.add_output(id, LogStream::Output, file) {
                        tracing::error!(%error, "failed to read from a terminal");
                    }
                }
            }
        }
    }

    fn not_started(&mut self, target: Target, reason: String) {
        match target {
            Target::Container(id) => self.container_not_started(id, truncate_reason(reason)),
            Target::Exec(exec) => self.exec_not_started(exec, truncate_reason(reason)),
        }
    }

    /// If `pid` was a helper, handles its exit, starts the next job and returns `true`.
    pub(super) fn helper_exited(&mut self, pid: Pid, code: i32) -> bool {
        if self.idle_helper.take_if(|helper| helper.pid == pid).is_some() {
            return true;
        }
        let Some(token) =
            self.helpers.iter().find(|(_, helper)| helper.pid == pid).map(|(token, _)| *token)
        else {
            return false;
        };
        self.read_helper_reports(token);
        if let Some(helper) = self.helpers.remove(&token)
            && !helper.has_reported
        {
            self.not_started(
                helper.target,
                format!("the runtime helper exited with status {code}"),
            );
        }
        self.after_job();
        true
    }

    pub(super) fn kill_overdue_helpers(&mut self, now: Instant) {
        self.idle_helper.take_if(|helper| helper.deadline <= now);
        for helper in self.helpers.values_mut().filter(|helper| helper.deadline <= now) {
            helper.deadline = now + TIMEOUT;
            // SAFETY: signals a child that has not been reaped, so its PID cannot have been reused.
            unsafe { libc::kill(helper.pid.as_raw(), libc::SIGKILL) };
        }
    }
}

fn set_inheritable(files: &[RawFd], is_inheritable: bool) -> io::Result<()> {
    let flags = if is_inheritable { FdFlag::empty() } else { FdFlag::FD_CLOEXEC };
    for file in files {
        // SAFETY: the descriptors are open: their owners are on the caller's stack.
        let file = unsafe { std::os::fd::BorrowedFd::borrow_raw(*file) };
        fcntl(file, FcntlArg::F_SETFD(flags))?;
    }
    Ok(())
}
