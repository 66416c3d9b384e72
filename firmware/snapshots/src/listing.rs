//! The entries of a volume at one time, compressed in memory.
//!
//! A file's ctime shows its next change only if the file was clean when it was listed: a write
//! through a mapping to a dirty page sets no time. An entry that changed after the last flush
//! therefore gets a random ctime, which no other listing has, so that it is always read again.

use std::{
    error::Error,
    fs::File,
    hash::{DefaultHasher, Hasher},
    io::{self, BufRead, BufReader, BufWriter, Cursor},
    iter,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bramble_images::{FileTime, Files, VolumeEntry};
use bytes::Bytes;

use crate::{
    cipher::{ZSTD_LEVEL, hash, random},
    directory::Directory,
    frames, progress,
};

/// Two writes this close together may get the same ctime.
const CLOCK_TICK: Duration = Duration::from_millis(20);
/// The same interval on a file system that stores whole seconds.
const COARSE_TICK: Duration = Duration::from_secs(2);
/// A ctime this far ahead was set under a wrong clock, and the next change will replace it.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3_600);

/// A directory or a single file that is being backed up.
#[derive(Debug)]
pub(crate) struct Volume {
    path: PathBuf,
    /// The directory that entries are named from.
    pub(crate) root: Arc<Directory>,
    /// The path of the first entry, below `root`.
    start: String,
    flushed_at: Duration,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Listing {
    compressed: Bytes,
    /// The number of entries other than directories.
    pub(crate) files: u64,
    pub(crate) bytes: u64,
    /// A directory that vanished before it was listed. It may still exist under another name.
    pub(crate) missed: Option<String>,
}

/// An entry of a listing.
pub(crate) struct Listed {
    pub(crate) entry: VolumeEntry,
    pub(crate) fingerprint: u64,
}

struct Builder {
    output: BufWriter<zstd::Encoder<'static, Vec<u8>>>,
    totals: Listing,
}

impl Volume {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let path = path.canonicalize()?;
        let file = path.file_name().filter(|_| path.is_file());
        let root = Directory::open(file.and_then(|_| path.parent()).unwrap_or(&path))?;
        let start = format!("/{}", file.map_or_else(|| ".".into(), |name| name.to_string_lossy()));
        Ok(Self { path, root: Arc::new(root), start, flushed_at: Duration::ZERO })
    }

    /// Fails if a restore or a move has put other files at the volume's path.
    pub(crate) fn require_at(&self, path: &Path) -> io::Result<()> {
        let identity = |volume: &Self| {
            rustix::fs::fstat(volume.root.descriptor()).map(|stat| [stat.st_dev, stat.st_ino])
        };
        match identity(self)? == identity(&Self::open(path)?)? {
            true => Ok(()),
            false => Err(io::Error::other("the volume was replaced during the backup")),
        }
    }

    pub(crate) fn flush(&mut self) -> io::Result<()> {
        // What was written before the backup began then counts as clean.
        std::thread::sleep(CLOCK_TICK);
        self.flushed_at = now();
        Ok(rustix::fs::syncfs(File::open(&self.path)?)?)
    }

    pub(crate) fn list(&self) -> io::Result<Listing> {
        let unique = FileTime {
            seconds: (u32::from_le_bytes(random()?) >> 3).into(),
            nanoseconds: u32::from_le_bytes(random()?) >> 3,
        };
        let future = now() + CLOCK_TOLERANCE;
        let mut builder = Builder::new()?;
        let listed = Files::of_volume(&self.root.entry(".")).and_then(|files| {
            files.describe(&self.start, &mut |mut entry| {
                let tick = if entry.changed.nanoseconds == 0 { COARSE_TICK } else { CLOCK_TICK };
                let changed = Duration::new(
                    entry.changed.seconds.max(0).cast_unsigned(),
                    entry.changed.nanoseconds,
                );
                if changed < future && changed + tick >= self.flushed_at {
                    entry.changed = unique;
                }
                builder.push(&entry)
            })
        });
        builder.totals.missed = listed.map_err(|error| {
            let causes = iter::successors(Some(&error as &dyn Error), |&cause| cause.source());
            io::Error::other(Vec::from_iter(causes.map(ToString::to_string)).join(": "))
        })?;
        builder.finish()
    }
}

impl Listing {
    /// Equal for two listings only if nothing changed between them.
    pub(crate) fn digest(&self) -> String {
        hash(&self.compressed).to_hex().to_string()
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = Listed> + Send + use<> {
        const VALID: &str = "this process has written the listing";
        let decoder = zstd::Decoder::with_buffer(Cursor::new(self.compressed.clone()));
        let mut input = BufReader::new(decoder.expect(VALID));
        iter::from_fn(move || {
            progress::advance();
            input.fill_buf().expect(VALID).first()?;
            let bytes = frames::receive_bytes(&mut input).expect(VALID);
            let mut hasher = DefaultHasher::new();
            hasher.write(&bytes);
            Some(Listed {
                entry: frames::decode(&bytes).expect(VALID),
                fingerprint: hasher.finish(),
            })
        })
    }

    pub(crate) fn filter(&self, keeps: impl FnMut(&Listed) -> bool) -> io::Result<Self> {
        let mut builder = Builder::new()?;
        self.entries().filter(keeps).try_for_each(|listed| builder.push(&listed.entry))?;
        builder.finish()
    }
}

impl Builder {
    fn new() -> io::Result<Self> {
        let output = BufWriter::new(zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?);
        Ok(Self { output, totals: Listing::default() })
    }

    fn push(&mut self, entry: &VolumeEntry) -> io::Result<()> {
        progress::advance();
        self.totals.files += u64::from(!entry.kind().is_dir());
        self.totals.bytes = self.totals.bytes.saturating_add(entry.size);
        frames::send(&mut self.output, entry)
    }

    fn finish(self) -> io::Result<Listing> {
        Ok(Listing { compressed: self.output.into_inner()?.finish()?.into(), ..self.totals })
    }
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
