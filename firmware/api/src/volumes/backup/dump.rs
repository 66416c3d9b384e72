//! Backups that a command in the container writes and another one reads: a database knows best what belongs
//! together.

use std::{
    io::{self, Read, Write},
    time::Duration,
};

use bramble_containers::{ContainerState, ExecIo, ExecRequest};
use bramble_images::{Compression, Compressor, decompressed};
use futures_util::future::BoxFuture;
use tokio::{io::AsyncReadExt, net::unix::pipe, runtime::Handle, task::JoinHandle, time::timeout};
use tokio_util::io::SyncIoBridge;

use crate::{api::Api, error::ApiError};

/// Bytes of what a command complains of that are repeated.
const COMPLAINT_BYTES: usize = 200;
/// Who else holds a command's streams may hold them for ever.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// Bytes that are waited for before anybody is told that a backup comes.
const FIRST_BYTES: usize = 4_096;

/// A command that writes or reads a backup.
pub(in crate::volumes) struct Dump {
    input: Option<pipe::Sender>,
    output: pipe::Receiver,
    /// What it has written already.
    first: Vec<u8>,
    end: End,
    handle: Handle,
}

/// How it ends.
struct End {
    exit: BoxFuture<'static, i32>,
    complaint: JoinHandle<String>,
}

/// It broke off.
#[derive(Debug, thiserror::Error)]
pub(in crate::volumes) enum DumpError {
    /// The command says that it failed.
    #[error("the command in the container ended with {code}: {complaint}")]
    Failed {
        /// Its exit code.
        code: i32,
        /// What it wrote to its standard error.
        complaint: String,
    },
    /// What it wrote or should have read was not passed on.
    #[error("the conversation with the command in the container broke off")]
    Lost(#[from] io::Error),
}

impl Dump {
    /// Has the container that uses a volume write a backup. One that fails at once is an error here.
    pub(in crate::volumes) async fn begin(
        api: &Api,
        volume: &str,
        command: &str,
    ) -> Result<Self, ApiError> {
        let mut dump = Self::start(api, volume, command).await?;
        // It has nothing to read.
        dump.input = None;
        let mut first = vec![0; FIRST_BYTES];
        let count = dump.output.read(&mut first).await;
        first.truncate(count.map_err(|error| ApiError::internal(&error))?);
        dump.first = first;
        if dump.first.is_empty() {
            dump.end.wait().await.map_err(|error| ApiError::Conflict(error.to_string()))?;
            return Err(ApiError::Conflict(
                "the command in the container wrote nothing".to_owned(),
            ));
        }
        Ok(dump)
    }

    /// Starts a command in the container that uses a volume.
    async fn start(api: &Api, volume: &str, command: &str) -> Result<Self, ApiError> {
        let users = api.engine.volumes().users().await.remove(volume).unwrap_or_default();
        let containers = api.engine.keeper().list();
        let runs = |state: &ContainerState| matches!(state, ContainerState::Running { .. });
        let running = containers.iter().find(|run| users.contains(&run.id) && runs(&run.state));
        let container = running.ok_or_else(|| {
            let message =
                format!("nothing runs that uses volume {volume}, and could run `{command}`");
            ApiError::Conflict(message)
        })?;
        let command = ["/bin/sh", "-c", command].map(str::to_owned).into();
        let request = ExecRequest { command, ..ExecRequest::default() };
        let piped = ExecIo::piped().map_err(|error| ApiError::internal(&error))?;
        let (io, input, output, errors) = piped;
        let started = api.containers.exec(container.id, request, io).await;
        let started = started.map_err(|error| ApiError::internal(&error))?;
        let complaint = bramble_threads::spawn(read_complaint(errors));
        let end = End { exit: started.exit, complaint };
        Ok(Self { input: Some(input), output, first: Vec::new(), end, handle: Handle::current() })
    }

    /// Writes what the command writes, compressed. It is whole only if the command says so. Blocks.
    pub(in crate::volumes) fn write(
        mut self,
        target: impl Write,
        compression: Compression,
    ) -> Result<(), DumpError> {
        let mut target = Compressor::new(target, compression);
        let output = SyncIoBridge::new_with_handle(self.output, self.handle.clone());
        io::copy(&mut Read::chain(io::Cursor::new(self.first), output), &mut target)?;
        self.handle.block_on(self.end.wait())?;
        target.finish()?;
        Ok(())
    }

    /// Has the container that uses a volume read a backup, compressed or not.
    pub(in crate::volumes) async fn read(
        api: &Api,
        volume: &str,
        command: &str,
        backup: impl Read + Send + 'static,
    ) -> Result<(), ApiError> {
        let Self { input, mut output, mut end, handle, .. } =
            Self::start(api, volume, command).await?;
        // What it says of its work is of no interest, but it must be able to say it.
        let listening = bramble_threads::spawn(async move {
            let mut piece = [0; FIRST_BYTES];
            while let Ok(1..) = output.read(&mut piece).await {}
        });
        let fed = crate::transfers::on_thread(move || {
            let Some(input) = input else { return Ok(0) };
            let mut input = SyncIoBridge::new_with_handle(input, handle);
            io::copy(&mut decompressed(backup)?, &mut input)
        });
        let fed = fed.await?;
        let ended = end.wait().await;
        listening.abort();
        // That it stopped to read is less than why.
        ended.map_err(|error| ApiError::Conflict(error.to_string()))?;
        fed.map(drop).map_err(|error| ApiError::internal(&error))
    }
}

impl End {
    async fn wait(&mut self) -> Result<(), DumpError> {
        let code = (&mut self.exit).await;
        if code == 0 {
            return Ok(());
        }
        let complaint = timeout(LAST_WORDS, &mut self.complaint).await;
        let complaint = complaint.ok().and_then(Result::ok).unwrap_or_default();
        Err(DumpError::Failed { code, complaint })
    }
}

/// The beginning of what a command complains of, on one line. The rest is read, so that it can go on.
async fn read_complaint(mut errors: pipe::Receiver) -> String {
    let (mut complaint, mut piece) = (Vec::new(), [0; 4_096]);
    while let Ok(count @ 1..) = errors.read(&mut piece).await {
        let room = COMPLAINT_BYTES.saturating_sub(complaint.len());
        complaint.extend_from_slice(&piece[..count.min(room)]);
    }
    String::from_utf8_lossy(&complaint).split_whitespace().collect::<Vec<_>>().join(" ")
}
