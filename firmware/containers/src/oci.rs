//! The helper: a separate run of this binary that starts a container, or a series of execs.
//!
//! To start a container's PID 1, libcontainer uses the raw `clone` system call and runs ordinary
//! Rust in the child. It also changes its caller's working directory and dumpable flag, and blocks.
//! That is harmless only in a separate single-threaded process. The cloned processes are the
//! helper's siblings, and thus children of the supervisor.

mod devices;
mod exec;
mod executor;
mod init;
mod program;
mod propagation;
mod rights;
mod terminal;

use std::{
    ffi::{OsStr, OsString},
    io,
    io::IoSlice,
    os::fd::{FromRawFd, OwnedFd, RawFd},
    path::PathBuf,
    process::ExitCode,
};

use bramble_cluster::ContainerId;
use libcontainer::{container::builder::ContainerBuilder, syscall::syscall::SyscallType};
use nix::sys::{
    socket::MsgFlags,
    stat::{Mode, umask},
};

use self::{executor::ProgramExecutor, program::ProgramOptions, terminal::Console};
use crate::{
    Layout, cgroups, packet,
    protocol::{HelperReport, truncate_reason},
    runtime_spec::RuntimeSpec,
    spec::{UNCONFINED, WITH_INIT},
};

/// The command line of a helper that starts a container.
struct Arguments {
    layout: Layout,
    id: ContainerId,
    control: OwnedFd,
    streams: [OwnedFd; 3],
}

/// The helper's entry point; `arguments` are those after `oci`. The exit code matters only if no
/// report was sent.
///
/// Must be called in a single-threaded process started by the supervisor.
pub fn main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    // Do not let the container inherit the supervisor's umask.
    umask(Mode::from_bits_truncate(0o022));
    match run(arguments) {
        Some(Ok(())) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// Returns `None` if the command line is invalid.
fn run(mut arguments: impl Iterator<Item = OsString>) -> Option<io::Result<()>> {
    let verb = arguments.next()?;
    let mut path = || arguments.next().map(PathBuf::from);
    let layout = Layout::new(path()?, path()?, path()?);
    let control = inherited_file(&arguments.next()?)?;
    if verb == "exec" {
        return Some(exec::serve(&layout, &control));
    }
    let id = arguments.next()?.to_str()?.parse().ok()?;
    let mut stream = || inherited_file(&arguments.next()?);
    let streams = [stream()?, stream()?, stream()?];
    let arguments = Arguments { layout, id, control, streams };
    let report = start(&arguments).unwrap_or_else(|reason| HelperReport::Failed { reason });
    Some(send(&arguments.control, &report, &[]))
}

fn inherited_file(number: &OsStr) -> Option<OwnedFd> {
    let number: RawFd = number.to_str()?.parse().ok().filter(|number| *number > 2)?;
    // SAFETY: the supervisor opened it for this process, which owns it alone.
    Some(unsafe { OwnedFd::from_raw_fd(number) })
}

impl Arguments {
    fn streams(&self) -> Result<[OwnedFd; 3], String> {
        let copy = |index: usize| self.streams[index].try_clone().map_err(chain);
        Ok([copy(0)?, copy(1)?, copy(2)?])
    }
}

/// Creates a container and starts it.
fn start(arguments: &Arguments) -> Result<HelperReport, String> {
    let spec = RuntimeSpec::load(&arguments.layout, arguments.id)
        .map_err(|error| format!("{}: {error}", arguments.layout.config(arguments.id).display()))?;
    let executor = ProgramExecutor(ProgramOptions {
        is_unconfined: spec.annotation(UNCONFINED).is_some(),
        has_init: spec.annotation(WITH_INIT).is_some(),
    });
    let builder = ContainerBuilder::new(arguments.id.to_string(), SyscallType::default());
    let builder = builder.with_root_path(arguments.layout.oci_states()).map_err(chain)?;
    let mut builder = builder.with_executor(executor);
    let console = match spec.process().and_then(|process| process.terminal()) {
        Some(true) => Some(Console::listen(&arguments.layout, arguments.id)?),
        _ => None,
    };
    builder = match &console {
        Some(console) => builder.with_console_socket(Some(console.path())),
        None => {
            let [stdin, stdout, stderr] = arguments.streams()?;
            builder.with_stdin(stdin).with_stdout(stdout).with_stderr(stderr)
        }
    };
    let shared = propagation::prepare(&spec);
    // The second value is the terminal of a container without a console socket.
    let (mut container, _) = builder
        .as_init(arguments.layout.bundle(arguments.id))
        .with_systemd(false)
        .with_detach(true)
        .as_sibling(true)
        .build()
        .map_err(|error| start_failure(&chain(error)).to_owned())?;
    let pid = container.pid().map_or(0, |pid| pid.as_raw());
    let master = console.map(Console::receive).transpose()?;
    report_created(&arguments.control, pid, master)?;
    if cgroups::is_unified() {
        let cgroup = arguments.layout.container_cgroup(arguments.id);
        devices::attach(&cgroup, spec.device_rules()).map_err(|error| {
            format!("failed to apply the container's device rules: {}", chain(error))
        })?;
    }
    propagation::join(pid, &shared)
        .map_err(|error| format!("failed to share a mount with the node: {error}"))?;
    container.start().map_err(chain)?;
    Ok(HelperReport::Started)
}

/// Strips libcontainer's wrappers from an error of the container's process, such as a missing
/// command. libcontainer passes that error between processes as text.
fn start_failure(message: &str) -> &str {
    message.split_once("exec process failed with error ").map_or(message, |(_, cause)| cause)
}

fn report_created(control: &OwnedFd, pid: i32, master: Option<OwnedFd>) -> Result<(), String> {
    send(control, &HelperReport::Created { pid }, master.as_slice()).map_err(chain)
}

fn send(control: &OwnedFd, report: &HelperReport, files: &[OwnedFd]) -> io::Result<()> {
    let report = match report {
        HelperReport::Failed { reason } => {
            &HelperReport::Failed { reason: truncate_reason(reason.clone()) }
        }
        report => report,
    };
    let packet = postcard::to_vec(report).map_err(io::Error::other)?;
    Ok(packet::send(control, &[IoSlice::new(&packet)], files, MsgFlags::empty())?)
}

/// Formats an error and its causes on one line.
fn chain(error: impl std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}
