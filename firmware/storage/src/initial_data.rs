//! Fills a new volume from an upload. The volume appears complete and verified, or not at all.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
};

use bramble_api_types::initial_data::SuppliedData;
use bramble_cluster::{FILE_LABEL, Labels};
use bramble_containers::IncomingVolume;
use bramble_images::{Files, UnpackOptions, decompressed};
use flate2::CrcReader;

use crate::{backup::has_space, files::FileError};

/// How many bytes are written between two checks of the free space.
const CHECK_BYTES: usize = 2 << 20;

/// How to read an upload.
#[derive(Debug, Clone, Default)]
pub struct InitialData {
    /// The volume's labels.
    pub labels: Labels,
    /// Whether a single file comes in an archive too, which keeps its owner and mode.
    pub is_archive: bool,
    /// Whether the archive's only top entry is the directory itself.
    pub strips: bool,
    /// The [`bramble_images::TreeSummary::listing`] that the result must have.
    pub listing: Option<u128>,
}

/// Fails before the data that is read fills the disk of `directory`.
struct WithinReserve<R> {
    input: R,
    directory: File,
    unchecked: usize,
}

impl InitialData {
    /// Writes and verifies the files. The caller finishes the volume. Blocks.
    ///
    /// # Errors
    /// If the upload is invalid or incomplete, or the disk fails.
    pub fn write(
        &self,
        volume: &IncomingVolume,
        upload: impl Read,
    ) -> Result<SuppliedData, FileError> {
        let ((home, directory), mut upload) = (volume.destination(), CrcReader::new(upload));
        let (root, file) = (home.join(directory), self.labels.get(FILE_LABEL));
        if file.is_some_and(|name| Path::new(name).file_name() != Some(name.as_ref())) {
            return Err(FileError::Invalid("the label bramble.file is not a file name"));
        }
        let mut warnings = Vec::new();
        if let Some(name) = file.filter(|_| !self.is_archive) {
            io::copy(
                &mut WithinReserve::new(&mut upload, &home)?,
                &mut File::create(root.join(name))?,
            )?;
        } else {
            let mut start = Vec::new();
            upload.by_ref().take(4).read_to_end(&mut start)?;
            if start == b"PK\x03\x04" {
                return Err(FileError::Invalid(
                    "it is a ZIP file, which has no owners: use a tar archive",
                ));
            }
            let archive = WithinReserve::new(decompressed(start.chain(&mut upload))?, &home)?;
            let options = UnpackOptions { is_full_volume: true, ..UnpackOptions::default() };
            warnings =
                Files::of_volume(&home)?.unpack_with_warnings(directory, archive, options)?;
            warnings.extend(self.strip(&root)?);
        }
        let summary = Files::of_volume(&root)?.summarize(file.map_or("/.", String::as_str))?;
        if self.listing.is_some_and(|listing| listing != summary.listing) {
            let reason = "the copy differs from the original, which may have changed meanwhile";
            return Err(FileError::Changed(reason.to_owned()));
        }
        let checksum = format!("{:08x}", upload.crc().sum());
        Ok(SuppliedData { files: summary.files, bytes: summary.bytes, checksum, warnings })
    }

    /// Replaces `root` with its only directory if that was requested, or else warns of one.
    fn strip(&self, root: &Path) -> Result<Option<String>, FileError> {
        let entries = fs::read_dir(root)?.take(2).collect::<io::Result<Vec<_>>>()?;
        match &entries[..] {
            [only] if only.file_type()?.is_dir() && self.strips => {
                let aside = root.with_extension("stripped");
                fs::rename(only.path(), &aside)?;
                fs::rename(aside, root)?;
                Ok(None)
            }
            [only] if only.file_type()?.is_dir() && self.listing.is_none() => Ok(Some(format!(
                "all files are in the subdirectory {}: if that is the mounted directory itself, archive its contents instead",
                only.file_name().display()
            ))),
            _ if self.strips => Err(FileError::Invalid("the archive has no single top directory")),
            _ => Ok(None),
        }
    }
}

impl<R> WithinReserve<R> {
    fn new(input: R, directory: &Path) -> io::Result<Self> {
        Ok(Self { input, directory: File::open(directory)?, unchecked: 0 })
    }
}

impl<R: Read> Read for WithinReserve<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unchecked >= CHECK_BYTES {
            if !has_space(&self.directory) {
                return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is almost full"));
            }
            self.unchecked = 0;
        }
        self.input.read(buffer).inspect(|count| self.unchecked += count)
    }
}
