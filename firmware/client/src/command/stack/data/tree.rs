//! Sends a local directory or file with its owners, links and extended attributes.

use std::{
    io::{self, BufWriter, Write},
    path::PathBuf,
};

use anyhow::{Context, Result, bail};
use bramble_api_types::initial_data::{DataVolume, SuppliedData};
use bramble_images::{Files, TreeSummary};
use bytes::Bytes;
use flate2::CrcWriter;
use http_body_util::StreamBody;
use hyper::{Method, body::Frame};
use indicatif::ProgressBar;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::{
    api::{Body, Client, Query, escape},
    command::transfer::progress,
};

const CHUNK_BYTES: usize = 256 << 10;
/// Chunks that are read ahead of the upload.
const QUEUED_CHUNKS: usize = 8;

/// A directory or file on this computer.
#[derive(Debug, Clone, Default)]
pub(in crate::command::stack) struct Tree {
    /// Its canonical path.
    pub(in crate::command::stack) path: PathBuf,
    /// The directories in it that are sent empty, as relative paths.
    pub(in crate::command::stack) excluded: Vec<PathBuf>,
}

/// Passes written bytes to a request body until the request is abandoned.
struct Upload {
    chunks: mpsc::Sender<io::Result<Frame<Bytes>>>,
    abandoned: CancellationToken,
    bar: ProgressBar,
}

impl Tree {
    pub(in crate::command::stack) async fn summarize(&self) -> Result<TreeSummary> {
        let tree = self.clone();
        let summary = bramble_threads::blocking(move || {
            let (files, path) = tree.open()?;
            anyhow::Ok(files.summarize(path)?)
        });
        summary.await.with_context(|| self.unreadable())
    }

    /// Creates the volume. The node compares its files with `summary`, and stores `origin`.
    pub(in crate::command::stack) async fn send(
        &self,
        client: &Client,
        volume: &DataVolume,
        (summary, origin): (&TreeSummary, &str),
        is_quiet: bool,
    ) -> Result<SuppliedData> {
        let (chunks, mut queue) = mpsc::channel(QUEUED_CHUNKS);
        let (abandoned, bar) = (CancellationToken::new(), progress(Some(summary.bytes), is_quiet));
        let _abandon = abandoned.clone().drop_guard();
        let upload = Upload { chunks: chunks.clone(), abandoned, bar: bar.clone() };
        let (tree, file, (report, mut packed)) =
            (self.clone(), volume.file.clone(), oneshot::channel());
        bramble_threads::spawn(bramble_threads::blocking(move || {
            let result = tree.pack(file.as_deref().unwrap_or("."), upload);
            let has_failed = result.is_err();
            // If the node has closed the connection, its response has the cause.
            if !chunks.is_closed() {
                let _ = report.send(result);
            }
            if has_failed {
                let _ = chunks.blocking_send(Err(io::Error::other("incomplete archive")));
            }
        }));
        let frames = futures_util::stream::poll_fn(move |task| queue.poll_recv(task));
        let path = format!(
            "{}&archive=1&listing={:x}&origin={}",
            volume.upload,
            summary.listing,
            escape(origin)
        );
        let sent = client
            .call(Method::PUT, &path, &Query::new(), Body::new(StreamBody::new(frames)))
            .await;
        bar.finish_and_clear();
        let checksum = packed.try_recv().ok().transpose().with_context(|| self.unreadable())?;
        let sent: SuppliedData = sent.map_err(super::explain_missing_route)?;
        if checksum.as_ref() != Some(&sent.checksum) {
            remove(client, volume, false).await.context("failed to remove a corrupt copy")?;
            bail!("the data was corrupted in transit");
        }
        Ok(sent)
    }

    /// Returns the archive's checksum. Blocks.
    fn pack(&self, name: &str, upload: Upload) -> Result<String> {
        let (files, path) = self.open()?;
        let mut archive = BufWriter::with_capacity(CHUNK_BYTES, CrcWriter::new(upload));
        files.pack_as(path, name, &mut archive)?;
        archive.flush()?;
        Ok(format!("{:08x}", archive.get_ref().crc().sum()))
    }

    fn open(&self) -> Result<(Files, &str)> {
        match self.path.parent().zip(self.path.file_name()).filter(|_| self.path.is_file()) {
            Some((parent, name)) => Ok((
                Files::of_volume(parent)?,
                name.to_str().context("its name is not valid UTF-8")?,
            )),
            None => Ok((Files::of_volume(&self.path)?.without_contents_of(&self.excluded), "/.")),
        }
    }

    fn unreadable(&self) -> String {
        format!("cannot read {}", self.path.display())
    }
}

/// Removes a volume that no container uses. Its files are deleted unless it `uses_trash`.
pub(in crate::command::stack) async fn remove(
    client: &Client,
    volume: &DataVolume,
    uses_trash: bool,
) -> Result<()> {
    let query = Query::new().with("node", &volume.node).with_flag("force", true);
    let query = query.with_flag("trash", uses_trash);
    client.delete(&format!("/bramble/volumes/{}", escape(&volume.volume)), &query).await
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = Ok(Frame::data(Bytes::copy_from_slice(bytes)));
        if self.abandoned.is_cancelled() || self.chunks.blocking_send(chunk).is_err() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        self.bar.inc(bytes.len() as u64);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
