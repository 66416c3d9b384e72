//! restic's commands, with the options that release 0.14 and later have in common.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Write},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bramble_cluster::{Mount, OffsiteRepository};
use bramble_containers::{ExecIo, ExecRequest};
use bramble_planner::backup::offsite::Snapshot;
use futures_util::FutureExt;
use serde::Deserialize;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader, ReadBuf},
    net::unix::pipe,
    sync::{OnceCell, watch},
    task::JoinHandle,
    time::{sleep, timeout},
};

use super::{
    container::{CA_FILE, Container, ResticSetup},
    messages::Messages,
};
use crate::backup::error::{BackupError, Result, cannot};

/// restic itself retries an unreachable server for much longer.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(12);
const CONTACT_ATTEMPTS: usize = 3;
/// Includes key derivation on a slow node.
const INIT_TIMEOUT: Duration = Duration::from_secs(120);
/// ssh may keep standard error open after restic has exited.
const STDERR_TIMEOUT: Duration = Duration::from_secs(5);
const LINE_BYTES: u64 = 64 << 10;
/// The limit of output that is read into memory.
const OUTPUT_BYTES: u64 = 128 << 20;
/// A snapshot was written without some of its files.
const EXIT_INCOMPLETE: i32 = 3;

/// A session with a repository. Dropping it ends all of its commands.
#[derive(Debug)]
pub struct Restic {
    container: Container,
    contact: OnceCell<()>,
}

/// A line of `restic ls`.
#[derive(Deserialize)]
pub(super) struct ListedFile {
    pub(super) path: String,
    pub(super) ctime: String,
    /// Older releases omit it.
    pub(super) inode: Option<u64>,
}

/// The result of `restic backup`.
#[derive(Debug, Deserialize)]
pub struct Summary {
    /// The new snapshot.
    pub snapshot_id: String,
    /// The bytes that the repository did not have yet.
    #[serde(default)]
    pub data_added: u64,
}

/// The output of a command. It ends with an error unless the command succeeds.
#[derive(Debug)]
pub struct Download {
    stdout: pipe::Receiver,
    exit: Option<JoinHandle<Result<()>>>,
    outcome: Result<()>,
    messages: watch::Receiver<Messages>,
}

impl Restic {
    /// Starts a container with these mounts.
    pub async fn start(setup: &ResticSetup, mounts: Vec<Mount>) -> Result<Self> {
        let started = bramble_threads::spawn(Container::start(setup.clone(), mounts));
        let container = started.await.map_err(cannot("start restic"))??;
        Ok(Self { container, contact: OnceCell::new() })
    }

    /// Checks that the repository opens, and creates it if there is none.
    pub async fn initialize(&self) -> Result<()> {
        let arguments: &[&str] = match self.connect().await {
            Err(BackupError::NotFound(_)) => &["init"],
            connected => connected.map(|()| &["cat", "config", "--no-lock"])?,
        };
        let (_, output) = self.exec(arguments, false).await?;
        output.finish_within(INIT_TIMEOUT).await
    }

    /// Checks once that the repository responds and exists. Later failures get restic's long retries.
    pub(super) async fn connect(&self) -> Result<()> {
        let probe = || async {
            // Without a password, restic stops after its first request. The deadline therefore does
            // not depend on how fast this node derives keys.
            let arguments = ["cat", "config", "--no-lock", "--password-file=/dev/null"];
            let output = self.exec(&arguments, false).await?.1;
            let messages = output.messages.clone();
            let result = output.finish_within(CONTACT_TIMEOUT).await;
            if messages.borrow().contains("empty password") { Ok(()) } else { result }
        };
        Box::pin(self.contact.get_or_try_init(probe)).await.copied()
    }

    /// Lists all snapshots.
    pub async fn snapshots(&self) -> Result<Vec<Snapshot>> {
        #[derive(Deserialize)]
        struct Listed {
            id: String,
            #[serde(default)]
            hostname: String,
            #[serde(default)]
            tags: Vec<String>,
        }
        let output = self.run(&["snapshots", "--json", "--no-lock"]).await?;
        let listed: Option<Vec<Listed>> =
            serde_json::from_slice(&output).map_err(cannot("parse the list of snapshots"))?;
        let convert = |Listed { id, hostname, tags }| Snapshot { id, host: hostname, tags };
        Ok(listed.into_iter().flatten().map(convert).collect())
    }

    /// Saves a stream as the file `path`. A failure may leave a truncated snapshot.
    pub async fn save_stream(
        &self,
        path: &str,
        mut data: impl AsyncRead + Unpin,
    ) -> Result<Summary> {
        self.save_piped(path, |mut stdin| async move {
            let copied = tokio::io::copy(&mut data, &mut stdin).await;
            copied.map(drop).map_err(cannot("pass data to restic"))
        })
        .await
    }

    /// Saves a file completely or not at all. It is staged on disk, so it must hold no secret.
    pub async fn save_file(&self, path: &str, bytes: Vec<u8>, tags: &[String]) -> Result<Summary> {
        let file = self.container.rootfs.join(path.trim_start_matches('/'));
        let written = bramble_threads::blocking(move || File::create_new(file)?.write_all(&bytes));
        written.await.map_err(cannot(format!("write {path}")))?;
        let mut arguments = vec!["--force", path];
        for tag in tags {
            arguments.extend(["--tag", tag]);
        }
        self.save(&arguments, false).await
    }

    /// Streams a file of a snapshot, or a directory as a tar archive.
    pub async fn download(&self, snapshot: &str, path: &str) -> Result<Download> {
        Ok(self.spawn(&["dump", "--no-lock", "--", snapshot, path], false).await?.1)
    }

    /// Reads a small file of a snapshot.
    pub async fn read(&self, snapshot: &str, path: &str) -> Result<Vec<u8>> {
        self.download(snapshot, path).await?.collect().await
    }

    /// Downloads and authenticates a snapshot, with one request for each file or large chunk.
    pub async fn verify(&self, snapshot: &str) -> Result<()> {
        let arguments = ["dump", "--no-lock", "--no-cache", "--", snapshot, "/"];
        self.spawn(&arguments, false).await?.1.discard().await
    }

    /// Downloads and authenticates snapshots in whole packs, which restic does only for an entire
    /// repository.
    pub async fn verify_all(&self, snapshots: &BTreeSet<String>) -> Result<()> {
        let present = self.snapshots().await?;
        let is_missing = |id: &&String| !present.iter().any(|found| found.id.starts_with(*id));
        if let Some(id) = snapshots.iter().find(is_missing) {
            return Err(BackupError::NotFound(format!("snapshot {id:.8} is missing")));
        }
        // Its temporary cache is too large for memory, and disappears with the container.
        let arguments = ["check", "--read-data", "--no-lock", "--cache-dir=/"];
        if let Err(error) = self.run(&arguments).await {
            tracing::warn!(%error, "the off-site repository failed its check");
            // The damage may concern only other backups.
            for snapshot in snapshots {
                self.verify(snapshot).await?;
            }
        }
        Ok(())
    }

    /// Restores `path` to the same path in the container, and returns warnings about metadata.
    pub(super) async fn restore(&self, snapshot: &str, path: &str) -> Result<Vec<String>> {
        let literal = |text: String, special| text.replace(special, &format!("[\\{special}]"));
        let pattern = path.replace('\\', "\\\\");
        let pattern = &['[', '*', '?', ' '].into_iter().fold(pattern, literal);
        let attempt = |is_sparse: bool| async move {
            let mut arguments = vec!["restore", "--json", "--no-lock", "--target=/"];
            arguments.extend(is_sparse.then_some("--sparse"));
            arguments.extend(["--include", pattern, "--", snapshot]);
            let output = self.spawn(&arguments, false).await?.1;
            let messages = output.messages.clone();
            let result = output.discard().await;
            let messages = messages.borrow().clone();
            result
                .or_else(|error| messages.has_only_metadata_errors().then_some(()).ok_or(error))?;
            Ok(messages.into_warnings())
        };
        match attempt(true).await {
            // The option is new in restic 0.15.
            Err(BackupError::Failed(text)) if text.contains("unknown flag: --sparse") => {
                attempt(false).await
            }
            result => result,
        }
    }

    /// Streams a snapshot's entries as lines of [`ListedFile`], after one that describes it.
    pub(super) async fn list(&self, snapshot: &str) -> Result<Download> {
        Ok(self.spawn(&["ls", "--json", "--no-lock", "--", snapshot], false).await?.1)
    }

    /// Like [`Self::list`], for one path and its direct entries.
    pub(crate) async fn list_directory(&self, snapshot: &str, path: &str) -> Result<Download> {
        Ok(self.spawn(&["ls", "--json", "--no-lock", "--", snapshot, path], false).await?.1)
    }

    pub(super) async fn has_path(&self, snapshot: &str, path: &str) -> Result<bool> {
        let output = self.list_directory(snapshot, path).await?.collect().await?;
        let lines = output.split(|byte| *byte == b'\n');
        Ok(lines.flat_map(serde_json::from_slice::<ListedFile>).any(|file| file.path == path))
    }

    /// Removes the locks that have not been refreshed for half an hour.
    pub async fn remove_stale_locks(&self) -> Result<()> {
        self.run(&["unlock"]).await.map(drop)
    }

    /// Deletes snapshots and, with `prune`, the data that no other snapshot uses.
    pub async fn forget(&self, snapshots: &[String], prune: bool) -> Result<()> {
        if snapshots.is_empty() {
            return Ok(());
        }
        let mut arguments = vec!["forget", "--cleanup-cache"];
        arguments.extend(prune.then_some("--prune"));
        arguments.extend(snapshots.iter().map(String::as_str));
        match self.run(&arguments).await {
            Err(BackupError::Unavailable(_)) => self.remove_stale_locks().await?,
            result => return result.map(drop),
        }
        self.run(&arguments).await.map(drop)
    }

    /// Runs `restic backup`. Files of a running application may vanish if `is_live`.
    pub(super) async fn save(&self, arguments: &[&str], is_live: bool) -> Result<Summary> {
        let exclusion = format!("--exclude={}*", bramble_images::Files::CHECKPOINT_PREFIX);
        let arguments = [&[exclusion.as_str()], arguments].concat();
        self.spawn_backup(&arguments, is_live).await?.1.summary().await
    }

    /// Saves what `feed` writes as the file `path`.
    pub(super) async fn save_piped<F: Future<Output = Result<()>>>(
        &self,
        path: &str,
        feed: impl FnOnce(pipe::Sender) -> F,
    ) -> Result<Summary> {
        let arguments = ["--stdin", "--stdin-filename", path.trim_start_matches('/')];
        let (stdin, output) = self.spawn_backup(&arguments, false).await?;
        match tokio::join!(feed(stdin), output.summary()) {
            // Either failure can cause the other.
            (Err(fed), Err(saved)) => Err(BackupError::Failed(format!("{saved}; {fed}"))),
            (fed, saved) => fed.and(saved),
        }
    }

    pub(super) async fn run(&self, arguments: &[&str]) -> Result<Vec<u8>> {
        let (_, output) = self.spawn(arguments, false).await?;
        output.collect().await
    }

    async fn spawn_backup(&self, more: &[&str], is_live: bool) -> Result<(pipe::Sender, Download)> {
        let arguments =
            [&["backup", "--json", "--host", &self.container.setup.host], more].concat();
        self.spawn(&arguments, is_live).await
    }

    async fn spawn(&self, arguments: &[&str], is_live: bool) -> Result<(pipe::Sender, Download)> {
        self.connect().await?;
        self.exec(arguments, is_live).await
    }

    async fn exec(&self, arguments: &[&str], is_live: bool) -> Result<(pipe::Sender, Download)> {
        let Container { id, setup, .. } = &self.container;
        let repository = setup.repository.clone();
        let mut command = vec!["restic".to_owned(), "--quiet".to_owned()];
        if !repository.ca_certificate.is_empty() {
            command.push(format!("--cacert={CA_FILE}"));
        }
        command.extend(arguments.iter().map(|it| (*it).to_owned()));
        let request = ExecRequest { command, ..ExecRequest::default() };
        let (io, stdin, stdout, stderr) = ExecIo::piped().map_err(cannot("create pipes"))?;
        let exec = setup.engine.supervisor().exec(*id, request, io).await;
        let exec = exec.map_err(cannot("start restic"))?;
        let (sender, messages) = watch::channel(Messages::default());
        let stderr = bramble_threads::spawn(read_messages(stderr, sender, repository));
        let (printed, is_listing) = (messages.clone(), arguments[0] == "snapshots");
        let exit = bramble_threads::spawn(async move {
            let code = exec.wait().await.map_err(cannot("wait for restic"))?;
            let _ = timeout(STDERR_TIMEOUT, stderr).await;
            let printed = printed.borrow();
            match code {
                // Retention must not miss a manifest.
                0 if !(is_listing && printed.has_gaps) => Ok(()),
                EXIT_INCOMPLETE if is_live => Ok(()),
                _ => Err(printed.failure(code)),
            }
        });
        Ok((stdin, Download { stdout, exit: Some(exit), outcome: Ok(()), messages }))
    }
}

impl Download {
    async fn discard(mut self) -> Result<()> {
        tokio::io::copy(&mut self, &mut tokio::io::sink()).await.map(drop).map_err(from_io)
    }

    /// Waits for a short command, but not for restic's retries.
    async fn finish_within(self, limit: Duration) -> Result<()> {
        let mut messages = self.messages.clone();
        let keeps_failing = async {
            messages.wait_for(|printed| printed.retries >= CONTACT_ATTEMPTS).await.is_ok()
        };
        tokio::select! {
            result = self.discard() => return result,
            true = keeps_failing => {}
            () = sleep(limit) => {}
        }
        let cause = messages.borrow().retry_cause.clone().unwrap_or_else(|| {
            format!("no response within {} s: check the host, port and firewall", limit.as_secs())
        });
        let message = format!("cannot reach the repository: {cause}");
        // restic retries this error, although `init` would create the bucket.
        Err(match cause.contains("bucket does not exist") {
            true => BackupError::NotFound(message),
            false => BackupError::Failed(message),
        })
    }

    async fn collect(self) -> Result<Vec<u8>> {
        let (mut limited, mut bytes) = (self.take(OUTPUT_BYTES), Vec::new());
        limited.read_to_end(&mut bytes).await.map_err(from_io)?;
        if limited.limit() == 0 {
            return Err(BackupError::Failed("restic's output is too large".to_owned()));
        }
        Ok(bytes)
    }

    async fn summary(self) -> Result<Summary> {
        let output = self.collect().await?;
        let mut lines = output.rsplit(|byte| *byte == b'\n');
        let summary = lines.find_map(|line| serde_json::from_slice::<Summary>(line).ok());
        let summary = summary.filter(|it| !it.snapshot_id.is_empty());
        summary.ok_or_else(|| BackupError::Failed("restic reported no snapshot".to_owned()))
    }
}

impl AsyncRead for Download {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let space = buffer.remaining();
        ready!(Pin::new(&mut self.stdout).poll_read(context, buffer))?;
        if space == 0 || buffer.remaining() < space {
            return Poll::Ready(Ok(()));
        }
        if let Some(exit) = &mut self.exit {
            self.outcome = ready!(exit.poll_unpin(context)).map_err(cannot("run restic")).flatten();
            self.exit = None;
        }
        Poll::Ready(self.outcome.clone().map_err(io::Error::other))
    }
}

fn from_io(error: io::Error) -> BackupError {
    error.downcast().unwrap_or_else(cannot("read restic's output"))
}

async fn read_messages(
    stream: pipe::Receiver,
    messages: watch::Sender<Messages>,
    repository: OffsiteRepository,
) {
    let (mut stream, mut line) = (BufReader::new(stream), Vec::new());
    while let Ok(1..) = (&mut stream).take(LINE_BYTES).read_until(b'\n', &mut line).await {
        messages.send_modify(|printed| printed.push(&String::from_utf8_lossy(&line), &repository));
        line.clear();
    }
}
