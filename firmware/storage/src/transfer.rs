//! The stream that carries a volume to another node: one line of JSON, then a tar archive.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    path::PathBuf,
};

use bramble_cluster::{DIRECTORY_LABEL, Labels, Timestamp};
use bramble_containers::{
    IncomingVolume, Volume, VolumeError, VolumeIdentity, directory_size, dump_marker,
};
use bramble_images::{Files, FilesError, UnpackOptions};
use serde::{Deserialize, Serialize};

/// The maximum length of the first line.
const HEADER_BYTES: u64 = 1 << 20;

/// A volume could not be received.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    /// The stream was interrupted, or its first line is invalid.
    #[error("failed to read the volume stream")]
    Stream(#[from] io::Error),
    /// The name belongs to another volume.
    #[error("the destination already has a volume of that name, which may hold newer data")]
    Taken,
    /// The archive could not be unpacked.
    #[error(transparent)]
    Files(#[from] FilesError),
    /// The files do not add up to what the source announced.
    #[error("the copy differs in size from the original")]
    Size,
    /// The copy could not be put in place.
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

/// Nodes of format 2 send neither an identity nor a size.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Header {
    labels: Labels,
    options: Labels,
    created_at: Timestamp,
    identity: Option<VolumeIdentity>,
    bytes: Option<u64>,
    is_awaiting_dump: bool,
}

/// A locked volume that is ready to be sent.
#[derive(Debug)]
pub struct Outgoing {
    /// Its name.
    pub name: String,
    header: Header,
    path: PathBuf,
}

impl Outgoing {
    /// For a mount, only the options are sent, unless it is a stack's directory. Blocks.
    pub(crate) fn new(volume: Volume, identity: VolumeIdentity) -> Self {
        let Volume { name, labels, mut options, created_at, path, .. } = volume;
        if labels.contains_key(DIRECTORY_LABEL) {
            options.clear();
        }
        let bytes = options.is_empty().then(|| directory_size(&path));
        let is_awaiting_dump = path.parent().and_then(dump_marker).is_some_and(|it| it.exists());
        let header = Header {
            labels,
            options,
            created_at,
            identity: Some(identity),
            bytes,
            is_awaiting_dump,
        };
        Self { name, header, path }
    }

    /// The total size of its files.
    pub fn bytes(&self) -> u64 {
        self.header.bytes.unwrap_or(0)
    }

    /// Writes the stream. Blocks.
    ///
    /// # Errors
    /// If a file cannot be read or the stream cannot be written.
    pub fn write(self, mut stream: impl Write) -> Result<(), FilesError> {
        let header = serde_json::to_writer(&mut stream, &self.header).map_err(io::Error::from);
        header.and_then(|()| writeln!(stream)).map_err(FilesError::Write)?;
        if self.header.options.is_empty() {
            Files::of_volume(&self.path)?.pack("/.", &mut stream)?;
        }
        stream.flush().map_err(FilesError::Write)
    }
}

/// Stores a volume from a stream, completely or not at all. Blocks.
///
/// # Errors
/// If the stream is incomplete, the name is taken or the disk fails.
pub fn receive(staged: IncomingVolume, stream: impl Read) -> Result<(), ReceiveError> {
    let (mut stream, mut line) = (BufReader::new(stream), Vec::new());
    stream.by_ref().take(HEADER_BYTES).read_until(b'\n', &mut line)?;
    let header: Header = serde_json::from_slice(&line).map_err(io::Error::from)?;
    match (staged.existing()?, header.identity) {
        (None, _) => {}
        (Some(old), Some(new)) if old.id == new.id && old.epoch < new.epoch => {}
        // The source repeats a transfer after a restart. The first copy may be in use by now.
        (Some(old), Some(new)) if old == new => {
            return Ok(io::copy(&mut stream, &mut io::sink()).map(drop)?);
        }
        (Some(_), _) => return Err(ReceiveError::Taken),
    }
    if header.options.is_empty() {
        let (home, directory) = staged.destination();
        let options = UnpackOptions { is_full_volume: true, ..UnpackOptions::default() };
        Files::of_volume(&home)?.unpack(directory, stream, options)?;
        if header.bytes.is_some_and(|bytes| bytes != directory_size(&home.join(directory))) {
            return Err(ReceiveError::Size);
        }
    }
    if header.is_awaiting_dump
        && let Some(marker) = dump_marker(&staged.destination().0)
    {
        bramble_durable::write(&marker, b"")?;
    }
    if let Some(identity) = header.identity {
        staged.identify(identity)?;
    }
    Ok(staged.finish(header.labels, header.options, header.created_at)?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bramble_containers::{Layout, Supervisor, VolumeStore};

    use super::*;

    #[tokio::test]
    async fn only_a_complete_later_copy_of_the_same_volume_replaces_one() {
        let base = tempfile::tempdir().unwrap();
        let [from, to] = ["a", "b"].map(|it| Layout::new(base.path(), base.path().join(it), "/"));
        let (source, supervisor) = (VolumeStore::new(from), Supervisor::absent(to.clone()));
        let volume = source.create("db", Labels::new(), Labels::new()).await.unwrap();
        let id = source.identity("db").await.unwrap().id;
        let foreign = bramble_cluster::VolumeId::from_random(1);
        for (id, epoch, text, cut, is_accepted, kept) in [
            (id, 2, "first", 0, true, "first"),
            (id, 2, "repeated", 0, true, "first"),
            (id, 1, "stale", 0, false, "first"),
            (foreign, 9, "foreign", 0, false, "first"),
            (id, 3, "truncated", 2_048, false, "first"),
            (id, 3, "later", 0, true, "later"),
        ] {
            fs::write(volume.path.join("row"), text).unwrap();
            let mut stream = Vec::new();
            Outgoing::new(volume.clone(), VolumeIdentity { id, epoch }).write(&mut stream).unwrap();
            let staged = supervisor.begin_migration("db").await.unwrap().unwrap();
            let received = receive(staged, &stream[..stream.len() - cut]);
            assert_eq!(received.is_ok(), is_accepted, "{text}: {received:?}");
            let copy = VolumeStore::new(to.clone()).find("db").await.unwrap();
            assert_eq!(fs::read_to_string(copy.path.join("row")).unwrap(), kept);
        }
    }

    #[tokio::test]
    async fn a_moved_volume_still_waits_for_its_dump() {
        let base = tempfile::tempdir().unwrap();
        let [from, to] = ["a", "b"].map(|it| Layout::new(base.path(), base.path().join(it), "/"));
        let [sent, received] =
            [&from, &to].map(|it| dump_marker(&it.volumes().join("db")).unwrap());
        let (source, mut stream) = (VolumeStore::new(from), Vec::new());
        let volume = source.create("db", Labels::new(), Labels::new()).await.unwrap();
        fs::write(sent, "").unwrap();
        Outgoing::new(volume, source.identity("db").await.unwrap()).write(&mut stream).unwrap();
        let staged = Supervisor::absent(to).begin_migration("db").await.unwrap().unwrap();
        receive(staged, &stream[..]).unwrap();
        assert!(received.exists());
    }
}
