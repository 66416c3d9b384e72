//! The daemon's side of an exec.

use std::{
    fs::{self, File},
    io,
    os::fd::OwnedFd,
    path::PathBuf,
};

use bramble_cluster::ContainerId;
use bramble_threads::blocking;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use tokio::{net::unix::pipe, sync::oneshot};

use super::{CallError, Shared, terminal::Terminal};
use crate::{
    ExecId, ExecRequest, Layout, Refusal,
    protocol::{Request, Response},
    runtime_spec::RuntimeSpec,
    spec,
};

/// The three standard streams of an exec. With a terminal, the first is a unix socket over which
/// the terminal's master side arrives (`SCM_RIGHTS`), and the others are not used.
#[derive(Debug)]
pub struct ExecIo {
    /// Standard input.
    pub stdin: OwnedFd,
    /// Standard output.
    pub stdout: OwnedFd,
    /// Standard error.
    pub stderr: OwnedFd,
}

impl ExecIo {
    /// Connects all three streams to `/dev/null`.
    pub fn null() -> io::Result<Self> {
        let open =
            || Ok::<_, io::Error>(File::options().read(true).write(true).open("/dev/null")?.into());
        Ok(Self { stdin: open()?, stdout: open()?, stderr: open()? })
    }

    /// A terminal, for a request that has one.
    pub fn terminal() -> io::Result<(Self, Terminal)> {
        let Self { stdout, stderr, .. } = Self::null()?;
        let flags = SockFlag::SOCK_CLOEXEC;
        let (stdin, socket) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
        Ok((Self { stdin, stdout, stderr }, Terminal { socket }))
    }

    /// Creates pipes, and returns the caller's ends of stdin, stdout and stderr.
    pub fn piped() -> io::Result<(Self, pipe::Sender, pipe::Receiver, pipe::Receiver)> {
        let (stdin, input) = io::pipe()?;
        let (output, stdout) = io::pipe()?;
        let (error, stderr) = io::pipe()?;
        let io = Self { stdin: stdin.into(), stdout: stdout.into(), stderr: stderr.into() };
        let input = pipe::Sender::from_owned_fd(input.into())?;
        let output = pipe::Receiver::from_owned_fd(output.into())?;
        let error = pipe::Receiver::from_owned_fd(error.into())?;
        Ok((io, input, output, error))
    }
}

/// A process that runs in a container.
#[derive(Debug)]
pub struct RunningExec {
    /// The exec's ID.
    pub id: ExecId,
    /// Its PID on the host.
    pub pid: u32,
    exit: oneshot::Receiver<i32>,
}

impl RunningExec {
    /// Waits for the process and returns its exit code, or 128 + n if signal n killed it.
    pub async fn wait(self) -> Result<i32, CallError> {
        self.exit.await.map_err(|_| CallError::Gone)
    }
}

pub(super) async fn start(
    shared: &Shared,
    id: ContainerId,
    request: ExecRequest,
    io: ExecIo,
) -> Result<RunningExec, CallError> {
    let bits = getrandom::u64().unwrap_or_else(|_| u64::from(std::process::id()));
    let exec = ExecId::from_random(bits);
    let has_terminal = request.has_terminal;
    let layout = shared.layout.clone();
    blocking(move || write_description(&layout, id, exec, &request)).await?;
    let (exited, exit) = oneshot::channel();
    let is_closed = {
        let mut waiters = shared.waiters();
        waiters.execs.insert(exec, exited);
        waiters.is_closed
    };
    let files = vec![io.stdin, io.stdout, io.stderr];
    let response = match is_closed {
        true => Err(CallError::Gone),
        false => shared.call(Request::Exec { id, exec, has_terminal }, files).await,
    };
    if let Ok(Response::Started { pid }) = response {
        return Ok(RunningExec { id: exec, pid, exit });
    }
    shared.waiters().execs.remove(&exec);
    let layout = shared.layout.clone();
    drop(blocking(move || fs::remove_file(layout.exec(id, exec))).await);
    response.and(Err(CallError::Gone))
}

/// Writes the description of an exec into its container's bundle.
fn write_description(
    layout: &Layout,
    id: ContainerId,
    exec: ExecId,
    request: &ExecRequest,
) -> Result<(), CallError> {
    let fail = |path: PathBuf| move |source| CallError::File { path, source };
    let container = match RuntimeSpec::load(layout, id) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(Refusal::NotFound { id }.into());
        }
        result => result.map_err(fail(layout.config(id)))?,
    };
    let text = serde_json::to_vec(&spec::write_exec(&container, request)?);
    let path = layout.exec(id, exec);
    text.map_err(io::Error::from).and_then(|text| fs::write(&path, text)).map_err(fail(path))
}
