//! Dumps: backups that one command in the container writes and another reads.
//!
//! Messages never quote a command, because it may contain a password.

use std::{
    fs::File,
    io::{self, Read, Seek, Write},
    path::Path,
    time::Duration,
};

use bramble_cluster::{BACKUP_COMMAND_LABEL, BACKUP_RESTORE_LABEL, ContainerId, chain};
use bramble_containers::{ExecIo, ExecRequest, RunningExec};
use bramble_images::decompressed;
use bramble_planner::backup::SERVICE_KEY;
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    runtime::Handle,
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_util::io::SyncIoBridge;

use super::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot},
    source::Source,
    spool::{copy_within_reserve, unnamed_file},
};

/// How much of a command's standard error goes into a message.
const STDERR_BYTES: u64 = 200;
/// A child process may keep standard error open after the command has exited.
const STDERR_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a service may take to start on a new volume, including its image pull.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// How long its database may then take to accept commands.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Database images restart their server once after initializing, so one success is not enough.
const READY_PROBES: usize = 3;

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
    /// Verifies a dump and pipes it to the restore command in the volume's container.
    pub async fn restore_dump(&self, name: &str, input: impl Read + Send + 'static) -> Result<()> {
        let staged = self.stage_dump(input).await?;
        self.load_dump(name, staged).await
    }

    /// Receives a dump into an unnamed file and verifies it.
    pub async fn stage_dump(&self, input: impl Read + Send + 'static) -> Result<File> {
        let scratch = self.scratch();
        on_thread(move || stage(&scratch, input)).await
    }

    /// Pipes a file from [`Self::stage_dump`] to the restore command.
    pub async fn load_dump(&self, name: &str, mut staged: File) -> Result<()> {
        staged.rewind().map_err(cannot("read the dump"))?;
        let is_awaiting = self.is_awaiting_dump(name).await?;
        let source = match self.current_source(name).await {
            // Its service may have begun to convert it to a replicated volume.
            Err(_) if self.is_awaiting_dump(name).await? => self.current_source(name).await?,
            source => source?,
        };
        let command = source.command(BACKUP_RESTORE_LABEL).ok_or_else(|| {
            BackupError::Conflict(format!(
                "cannot restore a dump into volume {name}: set the label {BACKUP_RESTORE_LABEL} \
                 on its service to the command that reads it"
            ))
        })?;
        if is_awaiting {
            self.wait_until_ready(&source).await;
        }
        let (process, stdin, mut stdout) = self.exec(&source, command).await?;
        let draining = bramble_threads::spawn(async move { drain(&mut stdout).await });
        let mut stdin = SyncIoBridge::new(stdin);
        let fed = on_thread(move || {
            let fed = decompressed(staged).and_then(|mut dump| io::copy(&mut dump, &mut stdin));
            fed.map_err(cannot("pass the dump to the restore command"))
        });
        let (fed, exited) = (fed.await, process.wait().await);
        draining.abort();
        exited.and(fed)?;
        // First, so that a repeated restore does not load the dump again.
        let mut cleared = self.set_awaiting_dump(name, false).await;
        // One dump stands for all volumes of its service.
        let service = source.labels.get(SERVICE_KEY);
        let rules = self.state.saved().rules.clone();
        for (volume, rule) in &rules {
            if volume != name && service.is_some() && rule.get(SERVICE_KEY) == service {
                cleared = cleared.and(self.set_awaiting_dump(volume, false).await);
            }
        }
        cleared
    }

    /// Starts the backup command. One that writes nothing is an error.
    pub(super) async fn start_dump(&self, source: &Source, command: &str) -> Result<Dump> {
        let (process, _, mut output) = self.exec(source, command).await?;
        let Ok(first) = output.read_u8().await else {
            process.wait().await?;
            return Err(BackupError::Conflict("the backup command wrote nothing".to_owned()));
        };
        Ok(Dump { first, output, process, runtime: Handle::current() })
    }

    /// The restore command must run only once, so the harmless backup command serves as the probe.
    /// After a timeout the restore goes ahead and reports its own error.
    async fn wait_until_ready(&self, source: &Source) {
        let started = timeout(START_TIMEOUT, async {
            while self.container(source).await.is_none() {
                sleep(POLL_INTERVAL).await;
            }
        });
        let (Ok(()), Some(probe)) = (started.await, source.command(BACKUP_COMMAND_LABEL)) else {
            return;
        };
        let ready = timeout(READY_TIMEOUT, async {
            let mut successes = 0;
            while successes < READY_PROBES {
                sleep(POLL_INTERVAL).await;
                successes = if self.probe(source, probe).await.is_ok() { successes + 1 } else { 0 };
            }
        });
        let _ = ready.await;
    }

    async fn probe(&self, source: &Source, command: &str) -> Result<()> {
        let (process, _, mut output) = self.exec(source, command).await?;
        drain(&mut output).await;
        process.wait().await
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

/// Reads a dump to its end. Its format is the application's, so this can check only that it is not
/// empty, that its compression is intact, and that it is not a backup of files. Blocks.
pub(super) fn verify(input: impl Read) -> Result<()> {
    let mut start = Vec::new();
    let read = decompressed(input).and_then(|mut dump| {
        dump.by_ref().take(512).read_to_end(&mut start)?;
        io::copy(&mut dump, &mut io::sink())
    });
    let reason = match read {
        Err(error) => format!("it is truncated or corrupt ({})", chain(&error)),
        Ok(_) if start.is_empty() => "it is empty".to_owned(),
        Ok(_) if is_volume_archive(&start) => "it is an archive of a volume's files".to_owned(),
        Ok(_) => return Ok(()),
    };
    Err(BackupError::Invalid(format!("invalid dump: {reason}; nothing was changed")))
}

/// A dump may itself be a tar archive. Those of `tar` and `pg_dump` differ from Bramble's in the
/// first entry's name or in the last byte of its checksum field.
fn is_volume_archive(header: &[u8]) -> bool {
    let is_root = header.starts_with(b"./\0") || header.starts_with(b"PaxHeaders/attributes\0");
    is_root && header.get(257..262) == Some(b"ustar") && header[155] == 0
}

/// A restore command cannot be undone, so the whole dump is received and verified first.
fn stage(scratch: &Path, input: impl Read) -> Result<File> {
    let staged = unnamed_file(scratch).and_then(|mut file| {
        copy_within_reserve(input, &file)?;
        file.rewind().map(|()| file)
    });
    let mut file = staged.map_err(cannot("receive the dump"))?;
    verify(&file)?;
    file.rewind().map(|()| file).map_err(cannot("read the dump"))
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

#[cfg(test)]
mod tests {
    use bramble_images::{Compression, Compressor, Files};

    use super::*;

    #[test]
    fn a_compressed_dump_that_is_truncated_at_any_offset_is_refused() {
        for compression in [Compression::Gzip, Compression::Zstd] {
            let mut dump = Compressor::new(Vec::new(), compression);
            dump.write_all(&b"INSERT 1;\n".repeat(30_000)).unwrap();
            let dump = dump.finish().unwrap();
            verify(&dump[..]).unwrap();
            for length in 0..dump.len() {
                assert!(verify(&dump[..length]).is_err(), "{compression:?}, {length} bytes");
            }
            assert!(
                verify(&Compressor::new(Vec::new(), compression).finish().unwrap()[..]).is_err()
            );
        }
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn a_backup_of_files_is_not_a_dump_but_the_output_of_tar_is() {
        let (directory, mut archive) = (tempfile::tempdir().unwrap(), Vec::new());
        Files::of_volume(directory.path()).unwrap().pack("/.", &mut archive).unwrap();
        assert!(verify(&archive[..]).is_err());
        let mut tar = std::process::Command::new("tar");
        let output = tar.args(["cf", "-", "."]).current_dir(&directory).output().unwrap();
        verify(&output.stdout[..]).unwrap();
    }
}
