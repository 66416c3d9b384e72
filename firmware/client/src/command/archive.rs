//! Streams local files as a tar archive, on every operating system. Root owns the entries.

use std::{
    fs::{self, File, Metadata},
    io::{self, BufWriter, Read, Write},
    path::Path,
    time::UNIX_EPOCH,
};

use anyhow::{Result, ensure};
use bytes::Bytes;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tar::{Builder, EntryType, Header};
use tokio::sync::mpsc;

use crate::api::Body;

const CHUNK_BYTES: usize = 64 << 10;
/// Chunks that are read ahead of the upload.
const QUEUED_CHUNKS: usize = 4;

/// A request body with the entries that `write` appends. Its error goes to `report` and aborts the body.
pub(super) fn stream(
    write: impl FnOnce(&mut Builder<BufWriter<Upload>>) -> Result<()> + Send + 'static,
    report: impl FnOnce(anyhow::Error) + Send + 'static,
) -> Body {
    let (sender, mut receiver) = mpsc::channel::<io::Result<Frame<Bytes>>>(QUEUED_CHUNKS);
    bramble_threads::spawn(bramble_threads::blocking(move || {
        let upload = BufWriter::with_capacity(CHUNK_BYTES, Upload(sender.clone()));
        let mut archive = Builder::new(upload);
        let written = write(&mut archive).and_then(|()| {
            archive.finish()?;
            Ok(archive.get_mut().flush()?)
        });
        // Abort before `archive` is dropped: its trailer would make a partial archive valid.
        if let Err(error) = written
            && !sender.is_closed()
        {
            report(error);
            let _ = sender.blocking_send(Err(io::Error::other("incomplete archive")));
        }
    }));
    let frames = futures_util::stream::poll_fn(move |task| receiver.poll_recv(task));
    Body::new(StreamBody::new(frames))
}

/// Passes written bytes to the request body.
pub(super) struct Upload(mpsc::Sender<io::Result<Frame<Bytes>>>);

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.blocking_send(Ok(Frame::data(Bytes::copy_from_slice(bytes)))) {
            Ok(()) => Ok(bytes.len()),
            Err(_) => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Appends a file, directory or symbolic link. Sockets, pipes and devices are skipped.
pub(super) fn append(archive: &mut Builder<impl Write>, path: &Path, name: &Path) -> Result<()> {
    let metadata = fs::symlink_metadata(path)?;
    let mut header = new_header(mode(&metadata));
    header.set_mtime(metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
    if metadata.is_symlink() {
        header.set_entry_type(EntryType::Symlink);
        archive.append_link(&mut header, name, fs::read_link(path)?)?;
    } else if metadata.is_dir() {
        header.set_entry_type(EntryType::Directory);
        archive.append_data(&mut header, name, io::empty())?;
    } else if metadata.is_file() {
        header.set_size(metadata.len());
        let mut content = File::open(path)?.take(metadata.len());
        archive.append_data(&mut header, name, &mut content)?;
        ensure!(content.limit() == 0, "the file was truncated during the upload");
    }
    Ok(())
}

/// The header of an empty file that root owns.
pub(super) fn new_header(mode: u32) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Regular);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(0);
    header
}

#[cfg(unix)]
fn mode(metadata: &Metadata) -> u32 {
    std::os::unix::fs::MetadataExt::mode(metadata) & 0o7777
}

/// Windows has no executable bit, so every file gets one, as with `docker build`.
#[cfg(not(unix))]
fn mode(_: &Metadata) -> u32 {
    0o755
}
