//! Turns a staged dump into staged files.
//!
//! The database runs on a copy of its data, in a container without a network. No client can connect,
//! and a failure leaves the data as it was. Messages never quote a command, which may hold a password.

use std::{fs::File, io, time::Duration};

use bramble_cluster::{BACKUP_RESTORE_LABEL, Mount, MountKind, operation::RestoreSource};
use bramble_images::decompressed;
use bramble_planner::{
    backup::redirects_errors,
    operation::dump::{Diagnostic, diagnose, only_writes_files},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader, copy, sink},
    net::unix::pipe,
    time::{Instant, sleep, timeout},
};
use tokio_util::io::SyncIoBridge;

use super::{
    DUMP, StagedVolume,
    sandbox::{Loader, Sandbox},
};
use crate::{
    backup::{
        context::on_thread,
        error::{BackupError, Result, cannot},
        shell::drain,
    },
    tree_copy,
};

/// Marks staged files that contain the dump.
const LOADED: &str = "loaded";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long an image that exposes a port may initialize or recover before it listens.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the backup command may fail after that. Some work only once the dump is loaded.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the backup command must keep working if the container listens on no port.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// This much output shows that the backup command works.
const PROBE_BYTES: u64 = 1 << 20;
/// A child process may keep standard error open after the command has exited.
const STDERR_TIMEOUT: Duration = Duration::from_secs(5);
/// The exit status of a shell that cannot find a program.
const NOT_FOUND_STATUS: i32 = 127;
const LINE_BYTES: u64 = 4_096;
const LINES_SHOWN: usize = 5;

/// The first lines of each kind on a restore command's standard error.
#[derive(Debug, Default)]
struct Diagnostics {
    has_failed: bool,
    errors: Vec<String>,
    harmless: Vec<String>,
    others: Vec<String>,
}

impl Loader {
    pub(super) fn writes_to(&self, volume: &str) -> bool {
        let is_volume =
            |mount: &Mount| matches!(&mount.kind, MountKind::Volume { name, .. } if name == volume);
        self.spec.mounts.iter().any(|mount| !mount.is_read_only && is_volume(mount))
    }

    /// The same container without the service's program.
    fn idle(&self) -> Self {
        let mut idle = self.clone();
        idle.spec.config.entrypoint = Some(vec!["sleep".to_owned(), i32::MAX.to_string()]);
        (idle.spec.config.cmd, idle.spec.stop_grace_period) = (None, Some(Duration::ZERO));
        idle
    }

    /// Waits until the server accepts commands; false if the container exits first.
    ///
    /// Database images initialize with a temporary server, which listens on no external address.
    async fn wait_until_ready(&self, sandbox: &Sandbox) -> bool {
        let has_port = !self.spec.config.exposed_ports.is_empty();
        let settle_time = if has_port { PROBE_TIMEOUT } else { SETTLE_TIME };
        let mut deadline = Instant::now() + if has_port { LISTEN_TIMEOUT } else { PROBE_TIMEOUT };
        let mut working_since = None;
        while sandbox.is_running() && Instant::now() < deadline {
            let is_listening = sandbox.is_listening();
            if is_listening {
                deadline = deadline.min(Instant::now() + PROBE_TIMEOUT);
            }
            // A probe's connection could make an initialization script fail.
            let is_initializing = has_port && !is_listening && sandbox.age() < PROBE_TIMEOUT;
            if is_initializing || timeout(PROBE_TIMEOUT, self.probe(sandbox)).await != Ok(true) {
                working_since = None;
            } else if (is_listening && self.probe.is_some())
                || working_since.get_or_insert_with(Instant::now).elapsed()
                    >= if is_listening { SETTLE_TIME } else { settle_time }
            {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        sandbox.is_running()
    }

    async fn probe(&self, sandbox: &Sandbox) -> bool {
        let Some(command) = &self.probe else { return true };
        let Ok((exec, _, stdout, stderr)) = sandbox.exec(command).await else { return false };
        bramble_threads::spawn(drain(stderr));
        let bytes = copy(&mut stdout.take(PROBE_BYTES), &mut sink()).await;
        exec.wait().await.is_ok_and(|code| code == 0)
            || bytes.is_ok_and(|bytes| bytes == PROBE_BYTES)
    }

    /// Runs the restore command, and returns its harmless messages.
    async fn feed(&self, sandbox: &Sandbox, mut dump: File, is_raw: bool) -> Result<Vec<String>> {
        let (exec, stdin, stdout, stderr) = sandbox.exec(&self.restore).await?;
        // `psql 2>&1` reports its errors on standard output.
        let (stdout, stderr) = match self.restore.contains("2>&1") {
            true => (stderr, stdout),
            false => (stdout, stderr),
        };
        bramble_threads::spawn(drain(stdout));
        let mut stdin = SyncIoBridge::new(stdin);
        let fed = on_thread(move || {
            let fed = match is_raw {
                true => io::copy(&mut dump, &mut stdin),
                false => decompressed(dump).and_then(|mut dump| io::copy(&mut dump, &mut stdin)),
            };
            fed.map_err(cannot("pass the dump to the restore command"))
        });
        let mut diagnostics = Diagnostics::default();
        let (exited, has_exited) = tokio::sync::oneshot::channel::<()>();
        let reading = async {
            tokio::select! {
                () = diagnostics.read(stderr) => {}
                () = async { drop(has_exited.await); sleep(STDERR_TIMEOUT).await } => {}
            }
        };
        let waiting = async move {
            let _exited = exited;
            exec.wait().await.map_err(cannot("wait for the restore command"))
        };
        let (fed, code, ()) = tokio::join!(fed, waiting, reading);
        let Diagnostics { has_failed, errors, harmless, others } = diagnostics;
        let result = match code? {
            0 if !has_failed => return fed.map(|_| [harmless, others].concat()),
            0 => "reported errors".to_owned(),
            NOT_FOUND_STATUS => {
                return Err(BackupError::Invalid(format!(
                    "the restore command was not found: {}; correct {BACKUP_RESTORE_LABEL}, deploy \
                     it, and restore again",
                    others.join("; ")
                )));
            }
            code => format!("exited with status {code}"),
        };
        let displayed = if errors.is_empty() { [harmless, others].concat() } else { errors };
        Err(BackupError::Conflict(format!(
            "the restore command {result}: {}",
            displayed.join("; ")
        )))
    }
}

impl Diagnostics {
    async fn read(&mut self, stderr: pipe::Receiver) {
        let (mut stderr, mut bytes) = (BufReader::new(stderr), Vec::new());
        while let Ok(1..) = (&mut stderr).take(LINE_BYTES).read_until(b'\n', &mut bytes).await {
            let line = String::from_utf8_lossy(&std::mem::take(&mut bytes)).into_owned();
            let meaning = diagnose(&line);
            self.has_failed |= matches!(meaning, Diagnostic::Error | Diagnostic::QuotedError);
            let kept = match meaning {
                Diagnostic::Error => &mut self.errors,
                Diagnostic::Harmless => &mut self.harmless,
                Diagnostic::Other => &mut self.others,
                Diagnostic::QuotedError => continue,
            };
            let text = Vec::from_iter(line.split_whitespace()).join(" ");
            if kept.len() < LINES_SHOWN && !text.is_empty() {
                kept.push(format!("{text:.200}"));
            }
        }
    }
}

impl StagedVolume {
    /// Loads this volume's dump, and returns messages for the user. `all` has the volumes of the
    /// restore on this node.
    pub async fn load(
        &self,
        loader: &Loader,
        all: &[Self],
        starts_empty: bool,
    ) -> Result<Vec<String>> {
        if self.on_disk("read the staged files", |staging| staging.has(LOADED)).await? {
            return Ok(Vec::new());
        }
        let dump = self.on_disk("read the dump", |staging| File::open(staging.file(DUMP))).await?;
        let shares_dump = |other: &&Self| {
            other.part.source == RestoreSource::SharedDump && other.part.loader == self.part.loader
        };
        // This volume is last, because its marker vouches for the others.
        let filled: Vec<_> = all.iter().filter(shares_dump).chain([self]).collect();
        for volume in &filled {
            volume.reset(starts_empty).await?;
        }
        let advice = match self.part.existing.is_some() && !starts_empty {
            true => "; if the current data is in the way, add --empty",
            false => "",
        };
        let messages =
            self.run_loader(loader, all, dump).await.map_err(|error| explained(error, advice))?;
        for volume in filled {
            let labels = volume.part.labels.clone();
            let written = volume.on_disk("write the restored files", move |staging| {
                staging.set_lineage(&labels);
                staging.mark(LOADED)
            });
            written.await?;
        }
        let name = &self.part.name;
        let ignored = messages.iter().map(|line| format!("ignored while loading {name}: {line}"));
        let unchecked = redirects_errors(&loader.restore).then(|| {
            format!("check the data of {name}: {BACKUP_RESTORE_LABEL} redirects its error output")
        });
        Ok(ignored.chain(unchecked).collect())
    }

    async fn run_loader(&self, loader: &Loader, all: &[Self], dump: File) -> Result<Vec<String>> {
        let (idle, needs_server) = (loader.idle(), !only_writes_files(&loader.restore));
        let first = if needs_server { loader } else { &idle };
        let mut sandbox = Sandbox::start(&self.backups, first, all).await?;
        let mut exit = String::new();
        if needs_server && !loader.wait_until_ready(&sandbox).await {
            // A program may need other services to start, although its restore command does not.
            exit = format!("; the service's program had exited: {}", sandbox.last_output());
            sandbox = Sandbox::start(&self.backups, &idle, all)
                .await
                .map_err(|error| explained(error, &exit))?;
        }
        // restic returns what the backup command wrote, so any compression is the command's own.
        let is_raw = matches!(self.part.source, RestoreSource::Offsite { .. });
        let causes = exit + &sandbox.describe_read_only();
        let loaded =
            loader.feed(&sandbox, dump, is_raw).await.map_err(|error| explained(error, &causes));
        let stopped = sandbox.stop(loaded.is_ok()).await;
        loaded.and_then(|messages| stopped.map(|()| messages))
    }

    /// Starts from the current files, because a dump need not cover all of them.
    async fn reset(&self, starts_empty: bool) -> Result<()> {
        let copies = self.part.existing.is_some() && !starts_empty;
        self.on_disk("copy the current files", move |staging| {
            staging.clear()?;
            if !copies {
                return Ok(());
            }
            let (source, (parent, _)) = (staging.target(), staging.place());
            let entries = staging.mount_entries()?.unwrap_or_else(|| vec![".".into()]);
            entries.iter().try_for_each(|name| {
                tree_copy::copy_entry(source, &name.to_string_lossy(), &parent)
            })
        })
        .await
    }
}

/// Adds a possible cause, unless the command itself is invalid.
fn explained(error: BackupError, cause: &str) -> BackupError {
    match error {
        BackupError::Invalid(_) => error,
        _ => BackupError::Conflict(format!("{error}{cause}")),
    }
}
