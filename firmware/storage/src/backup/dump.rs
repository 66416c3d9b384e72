//! Dumps: backups that one command in the container writes and another reads.
//!
//! Messages never quote a command, because it may contain a password.

use std::{
    io::{self, Read, Write},
    time::Duration,
};

use bramble_cluster::ContainerId;
use bramble_containers::{ExecIo, ExecRequest, RunningExec};
use bramble_planner::backup::SERVICE_KEY;
use tokio::{io::AsyncReadExt, net::unix::pipe, runtime::Handle, task::JoinHandle, time::timeout};
use tokio_util::io::SyncIoBridge;

use super::{
    context::Backups,
    error::{BackupError, Result, cannot},
    source::Source,
};

/// How much of a command's standard error goes into a message.
const STDERR_BYTES: u64 = 200;
/// A child process may keep standard error open after the command has exited.
const STDERR_TIMEOUT: Duration = Duration::from_secs(1);

/// A backup command that has started to write.
pub(super) struct Dump {
    first: u8,
    output: pipe::Receiver,
    process: Process,
    runtime: Handle,
}

struct Process {
    exec: RunningExec,
    stderr: JoinHandle<String>,
}

impl Backups {
    /// Starts the backup command. One that writes nothing is an error.
    pub(super) async fn start_dump(&self, source: &Source, command: &str) -> Result<Dump> {
        let (process, _, mut output) = self.exec(source, command).await?;
        let Ok(first) = output.read_u8().await else {
            process.wait().await?;
            return Err(BackupError::Conflict("the backup command wrote nothing".to_owned()));
        };
        Ok(Dump { first, output, process, runtime: Handle::current() })
    }

    /// A running container that uses the volume, of the labelled service if there is one.
    pub(super) async fn container(&self, source: &Source) -> Option<ContainerId> {
        let users = self.engine.keeper().volume_users(&source.name, source.directory.clone()).await;
        let Some(service) = source.labels.get(SERVICE_KEY) else { return users.first().copied() };
        let tasks = self.cluster.tasks().into_iter().filter(|task| task.service == *service);
        tasks.map(|task| task.container).find(|container| users.contains(container))
    }

    async fn exec(
        &self,
        source: &Source,
        command: &str,
    ) -> Result<(Process, pipe::Sender, pipe::Receiver)> {
        let container = self.container(source).await.ok_or_else(|| {
            let name = &source.name;
            BackupError::Conflict(format!(
                "a dump needs a running container that uses volume {name}"
            ))
        })?;
        let command = ["/bin/sh", "-c", command].map(str::to_owned).into();
        let request = ExecRequest { command, ..ExecRequest::default() };
        let (io, stdin, stdout, stderr) = ExecIo::piped().map_err(cannot("create pipes"))?;
        let exec = self.engine.keeper().exec(container, request, io).await;
        let exec = exec.map_err(cannot("start the command in the container"))?;
        Ok((Process { exec, stderr: bramble_threads::spawn(summarize(stderr)) }, stdin, stdout))
    }
}

impl Dump {
    /// Copies the command's output, which is complete only if the command succeeds. Blocks.
    pub(super) fn write(self, mut target: impl Write) -> Result<()> {
        let rest = SyncIoBridge::new_with_handle(self.output, self.runtime.clone());
        let mut output = Read::chain(io::Cursor::new([self.first]), rest);
        io::copy(&mut output, &mut target).map_err(cannot("write the dump"))?;
        self.runtime.block_on(self.process.wait())
    }
}

impl Process {
    async fn wait(self) -> Result<()> {
        let code = self.exec.wait().await.map_err(cannot("wait for the command"))?;
        if code == 0 {
            return Ok(());
        }
        let stderr = timeout(STDERR_TIMEOUT, self.stderr).await;
        let stderr = stderr.ok().and_then(|stderr| stderr.ok()).unwrap_or_default();
        let message = format!("the command in the container exited with status {code}: {stderr}");
        Err(BackupError::Conflict(message))
    }
}

async fn drain(stream: &mut pipe::Receiver) {
    // The exit status tells whether the command worked.
    let _ = tokio::io::copy(stream, &mut tokio::io::sink()).await;
}

/// The start of a stream, on one line.
async fn summarize(mut stream: pipe::Receiver) -> String {
    let mut start = Vec::new();
    let _ = (&mut stream).take(STDERR_BYTES).read_to_end(&mut start).await;
    drain(&mut stream).await;
    String::from_utf8_lossy(&start).split_whitespace().collect::<Vec<_>>().join(" ")
}
