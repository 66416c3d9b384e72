//! Dumps: backups that one command in the container writes and another reads.
//!
//! Messages never quote a command, because it may contain a password.

use std::{collections::BTreeSet, io::Write, time::Duration};

use bramble_cluster::{BACKUP_COMMAND_LABEL, BACKUP_TIMEOUT_LABEL, ContainerId};
use bramble_containers::RunningExec;
use bramble_planner::backup::SERVICE_KEY;
use bramble_units::{DurationSyntax, format_duration, parse_duration};
use tokio::{
    io::AsyncReadExt, net::unix::pipe, runtime::Handle, sync::oneshot, task::JoinHandle,
    time::timeout,
};

use super::{
    context::Backups,
    dump_contents::{INSPECTED_BYTES, holds_no_data},
    error::{BackupError, Result, cannot},
    shell,
    source::Source,
    spool::CHUNK_BYTES,
};

/// How long a backup command may write nothing.
pub(super) const DUMP_TIMEOUT: Duration = Duration::from_secs(600);
/// The same timeout while other containers are paused for the dump.
pub(super) const PAUSED_DUMP_TIMEOUT: Duration = Duration::from_secs(60);
const SIGKILL: i32 = 9;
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
    silence: Duration,
    /// Dropping it kills the command.
    running: oneshot::Sender<()>,
}

struct Process {
    exec: RunningExec,
    stderr: JoinHandle<String>,
}

impl Backups {
    /// Starts the backup command. One that writes nothing is an error.
    /// `silence` is how long it may write nothing, unless a label sets that.
    pub(super) async fn start_dump(
        &self,
        source: &Source,
        command: &str,
        silence: Duration,
    ) -> Result<Dump> {
        let silence = source.labels.get(BACKUP_TIMEOUT_LABEL).map_or(Ok(silence), |text| {
            let parsed = parse_duration(text, DurationSyntax::Compose);
            parsed.filter(|limit| !limit.is_zero()).ok_or_else(|| {
                BackupError::Invalid(format!(
                    "invalid {BACKUP_TIMEOUT_LABEL} `{text}`: expected a duration, such as 5m"
                ))
            })
        })?;
        let (process, _, mut output) = self.exec(source, command).await?;
        let (supervisor, exec) = (self.engine.supervisor().clone(), process.exec.id);
        let (running, abandoned) = oneshot::channel();
        bramble_threads::spawn(async move {
            if abandoned.await.is_err() {
                // The command may have exited already.
                let _ = supervisor.signal_exec(exec, SIGKILL).await;
            }
        });
        let Ok(first) = within(silence, output.read_u8()).await? else {
            within(silence, process.wait()).await??;
            return Err(BackupError::Conflict("the backup command wrote nothing".to_owned()));
        };
        Ok(Dump { first, output, process, runtime: Handle::current(), silence, running })
    }

    /// The names of the volumes that have a dump command and no running container for it.
    pub async fn idle_databases(&self) -> BTreeSet<String> {
        let mut names: BTreeSet<_> = self.state.saved().rules.keys().cloned().collect();
        names.extend(self.engine.volumes().list().await.into_iter().map(|volume| volume.name));
        let mut idle = BTreeSet::new();
        for name in names {
            if let Ok(source) = self.source(&name).await
                && source.command(BACKUP_COMMAND_LABEL).is_some()
                && self.container(&source).await.is_none()
            {
                idle.insert(name);
            }
        }
        idle
    }

    /// A running container that uses the volume, of the labelled service if there is one.
    pub(super) async fn container(&self, source: &Source) -> Option<ContainerId> {
        let users =
            self.engine.supervisor().volume_users(&source.name, source.directory.clone()).await;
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
        let (exec, stdin, stdout, stderr) = shell::exec(&self.engine, container, command).await?;
        Ok((Process { exec, stderr: bramble_threads::spawn(summarize(stderr)) }, stdin, stdout))
    }
}

impl Dump {
    /// Copies the command's output, which is complete only if the command succeeds. Blocks.
    pub(super) fn write(self, mut target: impl Write) -> Result<()> {
        let Self { first, mut output, process, runtime, silence, running } = self;
        let (mut buffer, mut length) = (vec![first; CHUNK_BYTES], 1);
        let mut start = Vec::new();
        while length > 0 {
            start.extend_from_slice(&buffer[..length.min(INSPECTED_BYTES - start.len())]);
            target.write_all(&buffer[..length]).map_err(cannot("write the dump"))?;
            let read = runtime.block_on(within(silence, output.read(&mut buffer)))?;
            length = read.map_err(cannot("read the dump"))?;
        }
        let exited = runtime.block_on(within(silence, process.wait()))?;
        let _ = running.send(());
        exited?;
        if start.len() < INSPECTED_BYTES && holds_no_data(&start[..]) {
            return Err(BackupError::Conflict(format!(
                "the dump contains no table: check that {BACKUP_COMMAND_LABEL} names the right \
                 database, or remove that label to save the files"
            )));
        }
        Ok(())
    }
}

async fn within<T>(silence: Duration, progress: impl Future<Output = T>) -> Result<T> {
    timeout(silence, progress).await.map_err(|_| {
        BackupError::Failed(format!(
            "the backup command wrote nothing for {}: check that it does not wait for a lock or \
             a paused service, or raise {BACKUP_TIMEOUT_LABEL}",
            format_duration(silence)
        ))
    })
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

/// The start of a stream, on one line.
async fn summarize(mut stream: pipe::Receiver) -> String {
    let mut start = Vec::new();
    let _ = (&mut stream).take(STDERR_BYTES).read_to_end(&mut start).await;
    shell::drain(stream).await;
    String::from_utf8_lossy(&start).split_whitespace().collect::<Vec<_>>().join(" ")
}
