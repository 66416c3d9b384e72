//! Starts an exec process in a running container.
//!
//! The process joins the cgroup, namespaces and root of the container's PID 1. libcontainer could
//! do this, but it repeatedly reads the host's mounts and the whole specification, which would
//! dominate the latency of `docker exec`.
//!
//! The helper is single-threaded and shares no memory. It clones the process as its sibling, a
//! child of the supervisor. The container can see that process before `execve` but must not be able
//! to exploit it, so it is not traceable and closes all host descriptors before switching to the
//! container's user.
//!
//! One helper starts many execs, because loading this binary costs more than a whole health check.

use std::{
    fs,
    io::{self, Read, Write},
    os::fd::{AsRawFd, OwnedFd, RawFd},
    path::Path,
};

use libcontainer::syscall::syscall::create_syscall;
use nix::{
    errno::Errno,
    libc,
    sched::{CloneFlags, setns},
    sys::prctl,
    unistd::{Gid, Pid, Uid, chdir, getcwd, setgroups, setresgid, setresuid, setsid},
};
use oci_spec::runtime::{Process, User};
use rustix::{
    event::{PollFd, PollFlags, poll},
    thread::CapabilitySet,
};

use super::{
    chain,
    program::{self, ProgramOptions, capabilities},
    report_created, rights, send, terminal,
};
use crate::{
    Layout,
    cgroups::JoinMethod,
    packet,
    protocol::{ExecJob, HelperReport},
    runtime_spec::ExecSpec,
};

/// The parameters of an exec.
struct ExecParameters<'a> {
    process: Process,
    options: ProgramOptions,
    streams: &'a [OwnedFd; 3],
    has_terminal: bool,
    /// A pidfd of the container's PID 1, because a PID could be reused.
    init_pidfd: &'a OwnedFd,
    join_method: JoinMethod,
}

const OOM_SCORE: &str = "/proc/self/oom_score_adj";

/// Starts an exec for each job, until the supervisor closes the socket.
pub(super) fn serve(layout: &Layout, control: &OwnedFd) -> io::Result<()> {
    let own_score = fs::read(OOM_SCORE)?;
    let mut packet = [0; 256];
    loop {
        rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(control, PollFlags::IN)], None))?;
        let (length, files) = packet::receive(control, &mut packet)?;
        if length == 0 {
            return Ok(());
        }
        let job = postcard::from_bytes(&packet[..length]).map_err(io::Error::other)?;
        let report = run(layout, control, &job, files);
        send(control, &report.unwrap_or_else(|reason| HelperReport::Failed { reason }), &[])?;
        // The next exec must not inherit the score of this one.
        if fs::read(OOM_SCORE)? != own_score {
            fs::write(OOM_SCORE, &own_score)?;
        }
    }
}

/// Starts one exec, and removes the description that the daemon wrote.
fn run(
    layout: &Layout,
    control: &OwnedFd,
    job: &ExecJob,
    files: Vec<OwnedFd>,
) -> Result<HelperReport, String> {
    let Ok([stdin, stdout, stderr, ref init_pidfd]) = <[OwnedFd; 4]>::try_from(files) else {
        return Err("the runtime helper did not receive the exec's streams".to_owned());
    };
    let streams = [stdin, stdout, stderr];
    let path = layout.bundle(job.id).join(format!("exec-{}.json", job.exec));
    let text = fs::read(&path).map_err(|error| format!("{}: {error}", path.display()));
    drop(fs::remove_file(&path));
    let ExecSpec { process, is_unconfined } = serde_json::from_slice(&text?).map_err(chain)?;
    let cgroup = layout.container_cgroup(job.id);
    let exec = ExecParameters {
        process,
        options: ProgramOptions { is_unconfined, has_init: false },
        streams: &streams,
        has_terminal: job.has_terminal,
        init_pidfd,
        join_method: JoinMethod::open(&cgroup, init_pidfd)
            .map_err(|error| format!("{}: {}", cgroup.display(), chain(error)))?,
    };
    if let Some(adjustment) = exec.process.oom_score_adj() {
        fs::write(OOM_SCORE, adjustment.to_string()).map_err(chain)?;
    }
    prctl::set_dumpable(false).map_err(chain)?;
    // This affects only children cloned afterwards.
    setns(init_pidfd, CloneFlags::CLONE_NEWPID).map_err(enter_error)?;
    let (mut error_pipe, failure) = io::pipe().map_err(chain)?;
    let Some(pid) = clone(&exec.join_method).map_err(enter_error)? else {
        let Err(reason) = exec.enter_and_execute(failure.as_raw_fd());
        drop((&failure).write_all(reason.as_bytes()));
        // SAFETY: exits the clone without running the parent's exit handlers.
        unsafe { libc::_exit(1) }
    };
    drop(failure);
    report_created(control, pid.as_raw(), None)?;
    // The pipe closes on a successful `execve`.
    let mut reason = String::new();
    error_pipe.read_to_string(&mut reason).map_err(chain)?;
    if reason.is_empty() { Ok(HelperReport::Started) } else { Err(reason) }
}

impl ExecParameters<'_> {
    /// Sets up the new process and executes the program. `failure` stays open until then.
    fn enter_and_execute(&self, failure: RawFd) -> Result<!, String> {
        let process = &self.process;
        self.join_method.enter().map_err(|error| format!("cgroup: {error}"))?;
        let shared = CloneFlags::CLONE_NEWNS
            | CloneFlags::CLONE_NEWNET
            | CloneFlags::CLONE_NEWIPC
            | CloneFlags::CLONE_NEWUTS
            | CloneFlags::CLONE_NEWCGROUP;
        setns(self.init_pidfd, shared).map_err(enter_error)?;
        setsid().map_err(chain)?;
        if self.has_terminal {
            terminal::open(&self.streams[0]).map_err(|error| format!("terminal: {error}"))?;
        } else {
            terminal::connect([0, 1, 2].map(|index: usize| self.streams[index].as_raw_fd()))
                .map_err(chain)?;
        }
        close_all_but(failure).map_err(chain)?;
        let system = create_syscall();
        for limit in process.rlimits().iter().flatten() {
            system.set_rlimit(limit).map_err(chain)?;
        }
        if process.no_new_privileges() == Some(true) {
            prctl::set_no_new_privs().map_err(chain)?;
        }
        // Try as root first, since the user may lack access. Retry as the user if root is denied,
        // as on a network share.
        let changed_directory = match chdir(process.cwd()) {
            Err(Errno::EPERM | Errno::EACCES) => false,
            result => result.map(|()| true).map_err(|error| chdir_error(process.cwd(), error))?,
        };
        become_user(process.user(), capabilities(process)).map_err(chain)?;
        if !changed_directory {
            chdir(process.cwd()).map_err(|error| chdir_error(process.cwd(), error))?;
        }
        // Fails if the working directory is outside the container.
        getcwd().map_err(|error| chdir_error(process.cwd(), error))?;
        program::check(process)?;
        program::execute(process, self.options).map_err(chain)
    }
}

fn enter_error(error: Errno) -> String {
    format!("failed to enter the container: {}", error.desc().to_lowercase())
}

/// Docker's message for an invalid working directory.
fn chdir_error(directory: &Path, error: Errno) -> String {
    let reason = error.desc().to_lowercase();
    format!("chdir to cwd (\"{}\") set in config.json failed: {reason}", directory.display())
}

/// Clones this process as its sibling. Returns `None` in the clone.
fn clone(join_method: &JoinMethod) -> nix::Result<Option<Pid>> {
    /// `CLONE_INTO_CGROUP`.
    const INTO_CGROUP: u64 = 1 << 33;
    // SAFETY: all zeros is a valid value of this plain C struct, and sets no options.
    let mut arguments: libc::clone_args = unsafe { std::mem::zeroed() };
    arguments.flags = libc::CLONE_PARENT.unsigned_abs().into();
    if let Some(cgroup) = join_method.directory() {
        arguments.flags |= INTO_CGROUP;
        arguments.cgroup = u64::from(cgroup.as_raw_fd().unsigned_abs());
    }
    let size = size_of::<libc::clone_args>();
    // SAFETY: this process is single-threaded, so the clone loses no threads; no memory is shared.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, &raw const arguments, size) };
    let pid = Errno::result(pid)?;
    Ok((pid != 0).then(|| Pid::from_raw(i32::try_from(pid).unwrap_or(0))))
}

/// Closes all descriptors except the standard streams and `kept`.
fn close_all_but(kept: RawFd) -> nix::Result<()> {
    const FIRST: RawFd = 3;
    for (first, last) in [(FIRST, kept - 1), (kept + 1, RawFd::MAX)] {
        if first <= last {
            // SAFETY: this process uses none of them from here on, and exits without closing them
            // again.
            Errno::result(unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) })?;
        }
    }
    Ok(())
}

/// Keeps root's capabilities effective; `program::execute` drops them.
fn become_user(user: &User, capabilities: CapabilitySet) -> io::Result<()> {
    rights::bound(capabilities)?;
    let groups = user.additional_gids().iter().flatten().map(|group| Gid::from_raw(*group));
    setgroups(&groups.collect::<Vec<_>>())?;
    prctl::set_keepcaps(true)?;
    let (id, group) = (Uid::from_raw(user.uid()), Gid::from_raw(user.gid()));
    setresgid(group, group, group)?;
    setresuid(id, id, id)?;
    prctl::set_keepcaps(false)?;
    rights::raise_effective()
}
