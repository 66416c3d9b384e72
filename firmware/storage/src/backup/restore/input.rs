//! Reads a backup into a staging directory, which also verifies it.

use std::{
    fmt,
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::PermissionsExt,
    path::Path,
};

use bramble_cluster::{chain, operation::RestorePart};
use bramble_containers::Replacement;
use bramble_images::{Files, FilesError, TarError, UnpackOptions, decompressed};
use tokio::runtime::Handle;
use tokio_util::{io::SyncIoBridge, sync::CancellationToken};

use super::{DUMP, growth::Growth};
use crate::{
    backup::{
        context::on_thread,
        dump_contents::holds_no_data,
        error::{BackupError, Result, cannot},
        offsite::{DUMP_FILE, Form, Restic, ResticSetup, SavedVolume, extract},
        spool::copy_within_reserve,
    },
    free_space::OlderImages,
};

/// No directory in a backup has this mode, so it shows that an archive had no root entry.
const UNTOUCHED_MODE: u32 = 0o1701;

/// The data of one volume.
pub enum RestoreInput {
    /// None: the trash or another volume's dump fills it.
    Nothing,
    /// An archive or a dump, from a blocking reader.
    Stream(Box<dyn Read + Send>),
    /// An entry of an off-site backup.
    Offsite(Box<ResticSetup>, SavedVolume),
}

/// Ends the thread that reads it once its job has been dropped.
struct Cancellable<R>(R, CancellationToken);

impl RestoreInput {
    /// Returns warnings about metadata that could not be applied.
    pub(super) async fn write(
        self,
        part: &RestorePart,
        staging: &Replacement,
        growth: Growth,
    ) -> Result<Vec<String>> {
        match self {
            Self::Nothing => Ok(Vec::new()),
            Self::Stream(input) => write_stream(input, part, staging.clone(), growth).await,
            Self::Offsite(setup, volume) if volume.form == Form::Dump => {
                let restic = Restic::start(&setup, Vec::new()).await?;
                let dump = SyncIoBridge::new(restic.download(&volume.snapshot, DUMP_FILE).await?);
                write_stream(Box::new(dump), part, staging.clone(), growth).await
            }
            Self::Offsite(setup, volume) => {
                let warnings = Box::pin(extract(&setup, &volume, &staging.files())).await?;
                if volume.form == Form::File {
                    let (staging, name) = (staging.clone(), volume.id.to_string());
                    on_thread(move || {
                        staging.narrow_to(name.as_ref()).map_err(cannot("stage the file"))
                    })
                    .await?;
                }
                Ok(warnings)
            }
        }
    }
}

impl fmt::Debug for RestoreInput {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("RestoreInput").finish_non_exhaustive()
    }
}

impl<R: Read> Read for Cancellable<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.1.is_cancelled() { Err(io::Error::other("cancelled")) } else { self.0.read(buffer) }
    }
}

async fn write_stream(
    input: Box<dyn Read + Send>,
    part: &RestorePart,
    staging: Replacement,
    growth: Growth,
) -> Result<Vec<String>> {
    let (is_dump, is_path) = (part.source.is_dump(), part.name.starts_with('/'));
    let replaces_data = part.existing.is_some();
    let images = OlderImages::of(&growth.backups.engine.runtime().images);
    let input = Cancellable(input, CancellationToken::new());
    let (cancel, runtime) = (input.1.clone(), Handle::current());
    let _cancel = cancel.clone().drop_guard();
    on_thread(move || {
        if is_dump {
            let input = growth.pace(input, staging.files(), runtime, cancel);
            let received = File::create(staging.file(DUMP))
                .and_then(|file| copy_within_reserve(input, &file, &images));
            received.map_err(cannot("receive the dump"))?;
            return check_dump(&staging.file(DUMP), replaces_data);
        }
        let may_be_file = is_path && !staging.target().is_dir();
        if may_be_file {
            set_mode(&staging.files(), UNTOUCHED_MODE).map_err(cannot("stage the files"))?;
        }
        let ((parent, directory), options) =
            (staging.place(), UnpackOptions { is_full_volume: true, ..UnpackOptions::default() });
        let unpacked = Files::of_volume(&parent).and_then(|files| {
            // A few compressed bytes can fill the volume.
            let input = decompressed(input).map_err(TarError::Read)?;
            let input = growth.pace(input, staging.files(), runtime, cancel);
            files.unpack_with_warnings(directory, input, options)
        });
        let warnings = unpacked.map_err(not_unpacked)?;
        if may_be_file {
            narrow(&staging).map_err(cannot("stage the file"))?;
        }
        Ok(warnings)
    })
    .await
}

/// The backup of a single file has no root entry, and one file of the same name.
fn narrow(staging: &Replacement) -> io::Result<()> {
    let (files, name) = (staging.files(), staging.target().file_name().unwrap_or_default());
    if fs::metadata(&files)?.permissions().mode() & 0o7777 != UNTOUCHED_MODE {
        return Ok(());
    }
    match &fs::read_dir(&files)?.take(2).collect::<io::Result<Vec<_>>>()?[..] {
        [only]
            if only.file_type()?.is_file()
                && (only.file_name() == name || staging.target().is_file()) =>
        {
            staging.narrow_to(only.file_name().as_ref())
        }
        _ => set_mode(&files, 0o755),
    }
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

fn not_unpacked(error: FilesError) -> BackupError {
    let reason = match &error {
        FilesError::Io { source, .. } | FilesError::Archive(TarError::Read(source)) => {
            match (source.raw_os_error(), source.kind()) {
                (Some(_), _) | (_, io::ErrorKind::StorageFull) => {
                    return cannot("unpack the backup, so nothing was changed")(error);
                }
                (_, io::ErrorKind::UnexpectedEof) => "it is truncated".to_owned(),
                _ => format!("it is truncated or corrupt ({})", chain(source)),
            }
        }
        FilesError::Archive(error) => chain(error),
        error => chain(error),
    };
    BackupError::Invalid(format!("invalid backup: {reason}; nothing was changed"))
}

/// Earlier releases stored dumps without tables. One may fill a new volume, but replaces no data.
fn check_dump(path: &Path, replaces_data: bool) -> Result<Vec<String>> {
    let open = || File::open(path).map_err(cannot("read the dump"));
    verify(open()?)?;
    match holds_no_data(open()?).then_some("the dump contains no table") {
        Some(problem) if replaces_data => Err(BackupError::Invalid(format!(
            "{problem}: choose another backup; nothing was changed"
        ))),
        problem => Ok(Vec::from_iter(problem.map(str::to_owned))),
    }
}

/// Reads a dump to its end. Its format is the application's, so this can check only that it is not
/// empty, that its compression is intact, and that it is not a backup of files. Blocks.
fn verify(input: impl Read) -> Result<()> {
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

#[cfg(test)]
mod tests {
    use std::io::Write;

    use bramble_images::{Compression, Compressor};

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
