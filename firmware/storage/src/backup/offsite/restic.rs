//! restic's commands, with the options that release 0.14 and later have in common.

use std::{
    fs::File,
    io::{self, Write},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bramble_cluster::Mount;
use bramble_containers::{ExecIo, ExecRequest};
use bramble_planner::backup::offsite::Snapshot;
use futures_util::FutureExt;
use serde::Deserialize;
use tokio::{
    io::{AsyncRead, AsyncReadExt, ReadBuf},
    net::unix::pipe,
    task::JoinHandle,
    time::timeout,
};

use super::container::{CA_FILE, Container, ResticSetup};
use crate::backup::error::{BackupError, Result, cannot};

/// restic itself retries an unreachable server for much longer.
const OPEN_TIMEOUT: Duration = Duration::from_secs(120);
/// ssh may keep standard error open after restic has exited.
const STDERR_TIMEOUT: Duration = Duration::from_secs(5);
const STDERR_BYTES: usize = 16 << 10;
const MESSAGE_CHARS: usize = 400;
/// The limit of output that is read into memory.
const OUTPUT_BYTES: u64 = 128 << 20;
/// A snapshot was written without some of its files.
const EXIT_INCOMPLETE: i32 = 3;
const EXIT_KILLED: i32 = 137;

/// A session with a repository. Dropping it ends all of its commands.
#[derive(Debug)]
pub struct Restic(Container);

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
}

impl Restic {
    /// Starts a container with these mounts.
    pub async fn start(setup: &ResticSetup, mounts: Vec<Mount>) -> Result<Self> {
        let started = bramble_threads::spawn(Container::start(setup.clone(), mounts));
        started.await.map_err(cannot("start restic"))?.map(Self)
    }

    /// Checks that the repository opens, and creates it if there is none.
    pub async fn initialize(&self) -> Result<()> {
        let opened = timeout(OPEN_TIMEOUT, async {
            match self.run(&["cat", "config", "--no-lock"]).await {
                Err(BackupError::NotFound(_)) => self.run(&["init"]).await,
                opened => opened,
            }
        });
        opened.await.map_err(cannot("reach the repository"))?.map(drop)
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
        let file = self.0.rootfs.join(path.trim_start_matches('/'));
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

    /// Downloads and authenticates all data of a snapshot.
    pub async fn verify(&self, snapshot: &str) -> Result<()> {
        let arguments = ["dump", "--no-lock", "--no-cache", "--", snapshot, "/"];
        let (_, mut output) = self.spawn(&arguments, false).await?;
        tokio::io::copy(&mut output, &mut tokio::io::sink()).await.map(drop).map_err(from_io)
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
        self.spawn_backup(arguments, is_live).await?.1.summary().await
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
        let arguments = [&["backup", "--json", "--host", &self.0.setup.host], more].concat();
        self.spawn(&arguments, is_live).await
    }

    async fn spawn(&self, arguments: &[&str], is_live: bool) -> Result<(pipe::Sender, Download)> {
        let repository = self.0.setup.repository.clone();
        let mut command = vec!["restic".to_owned(), "--quiet".to_owned()];
        if !repository.ca_certificate.is_empty() {
            command.push(format!("--cacert={CA_FILE}"));
        }
        command.extend(arguments.iter().map(|it| (*it).to_owned()));
        let request = ExecRequest { command, ..ExecRequest::default() };
        let (io, stdin, stdout, stderr) = ExecIo::piped().map_err(cannot("create pipes"))?;
        let exec = self.0.setup.engine.keeper().exec(self.0.id, request, io).await;
        let exec = exec.map_err(cannot("start restic"))?;
        let (stderr, is_listing) =
            (bramble_threads::spawn(tail(stderr)), arguments[0] == "snapshots");
        let exit = bramble_threads::spawn(async move {
            let code = exec.wait().await.map_err(cannot("wait for restic"))?;
            let stderr = timeout(STDERR_TIMEOUT, stderr).await.ok().and_then(|it| it.ok());
            let stderr = stderr.unwrap_or_default();
            // restic only warns about unreadable snapshots, and retention must not miss a manifest.
            let has_gaps =
                is_listing && (stderr.contains("could not load") || stderr.contains("Ignoring"));
            match code {
                0 if !has_gaps => Ok(()),
                EXIT_INCOMPLETE if is_live => Ok(()),
                _ => Err(failure(code, &stderr, &repository.redact(&stderr))),
            }
        });
        Ok((stdin, Download { stdout, exit: Some(exit), outcome: Ok(()) }))
    }
}

impl Download {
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

/// Older releases exit with 1 for every error, so the text decides.
fn failure(code: i32, stderr: &str, redacted: &str) -> BackupError {
    let text = redacted.split_whitespace().collect::<Vec<_>>().join(" ");
    let start = text.char_indices().rev().nth(MESSAGE_CHARS).map_or(0, |(index, _)| index);
    let message = format!("restic failed: {}", &text[start..]);
    if code == EXIT_KILLED {
        BackupError::Failed("restic was killed, probably for lack of memory: raise --memory".into())
    } else if stderr.contains("wrong password") {
        BackupError::Invalid("the recovery key does not open this repository".into())
    } else if stderr.contains("already locked") {
        let expiry = "the lock of an interrupted backup expires after 30 minutes";
        BackupError::Unavailable(format!("the repository is locked; {expiry}"))
    } else if stderr.contains("Is there a repository")
        || stderr.contains("repository does not exist")
    {
        BackupError::NotFound(message)
    } else {
        BackupError::Failed(message)
    }
}

/// Reads a stream and returns its end.
async fn tail(mut stream: pipe::Receiver) -> String {
    let mut bytes = Vec::new();
    while let Ok(1..) = stream.read_buf(&mut bytes).await {
        bytes.drain(..bytes.len().saturating_sub(STDERR_BYTES));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
