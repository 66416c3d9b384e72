//! Raw and zstd-compressed disk images.

use std::{
    fmt,
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

use bramble_host::disk::IMAGE_WINDOW_LOG;
use bramble_images::zstd_decoder;

use super::medium::first_partition;

/// The size of one read.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;
/// The granularity of holes in a sparse copy.
const HOLE: usize = 64 << 10;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// An image cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImageError {
    /// The image cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The affected path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file is not a disk image.
    #[error("{path} is not a disk image: {reason}")]
    NoImage {
        /// The affected path.
        path: PathBuf,
        /// The reason for rejecting the file.
        reason: &'static str,
    },
    /// The copy cannot be written.
    #[error("cannot write {path}")]
    Write {
        /// The affected path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// An image, decoded while it is read.
pub(crate) struct Image {
    path: PathBuf,
    reader: Box<dyn Read>,
    /// Shares its offset with the file that `reader` reads.
    file: File,
    file_length: u64,
    length: Option<u64>,
}

impl fmt::Debug for Image {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Image").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Image {
    /// Opens and validates an image.
    pub(crate) fn open(path: &Path) -> Result<Self, ImageError> {
        let to_error = |source| ImageError::Read { path: path.to_owned(), source };
        let mut file = File::open(path).map_err(to_error)?;
        let metadata = file.metadata().map_err(to_error)?;
        if !metadata.is_file() {
            return Err(ImageError::NoImage {
                path: path.to_owned(),
                reason: "it is not a regular file",
            });
        }
        let is_compressed = is_compressed(&mut file).map_err(to_error)?;
        let source = file.try_clone().map_err(to_error)?;
        let mut reader: Box<dyn Read> = match is_compressed {
            true => {
                let buffered = BufReader::with_capacity(CHUNK_BYTES, source);
                Box::new(zstd_decoder(buffered, IMAGE_WINDOW_LOG).map_err(to_error)?)
            }
            false => Box::new(source),
        };
        let mut first = Vec::new();
        reader.by_ref().take(512).read_to_end(&mut first).map_err(to_error)?;
        let sector = <&[u8; 512]>::try_from(first.as_slice()).map_err(|_| "it is too short");
        sector
            .and_then(first_partition)
            .map_err(|reason| ImageError::NoImage { path: path.to_owned(), reason })?;
        let length = (!is_compressed).then_some(metadata.len());
        let file_length = metadata.len();
        let reader = Box::new(io::Cursor::new(first).chain(reader));
        Ok(Self { path: path.to_owned(), reader, file, file_length, length })
    }

    /// The uncompressed size, if known in advance.
    pub(crate) fn length(&self) -> Option<u64> {
        self.length
    }

    /// The size of the image file, before any decompression.
    pub(crate) fn file_length(&self) -> u64 {
        self.file_length
    }

    /// The number of bytes read from the image file so far.
    pub(crate) fn consumed(&self) -> u64 {
        (&self.file).stream_position().unwrap_or(0)
    }

    /// Fills `chunk`; a short read means end of file.
    pub(crate) fn read(&mut self, chunk: &mut [u8]) -> Result<usize, ImageError> {
        let mut filled = 0;
        while filled < chunk.len() {
            match self.reader.read(&mut chunk[filled..]) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(source) => return Err(ImageError::Read { path: self.path.clone(), source }),
            }
        }
        Ok(filled)
    }

    /// Decompresses the image to a new sparse file. Reports input bytes read to `on_progress`.
    pub(crate) fn copy_to(
        mut self,
        out: &Path,
        mut on_progress: impl FnMut(u64),
    ) -> Result<(), ImageError> {
        let to_error = |source| ImageError::Write { path: out.to_owned(), source };
        let mut file = File::create(out).map_err(to_error)?;
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut length = 0;
        loop {
            let count = self.read(&mut chunk)?;
            for part in chunk[..count].chunks(HOLE) {
                if part.iter().all(|byte| *byte == 0) {
                    let hole = i64::try_from(part.len()).unwrap_or(0);
                    file.seek(SeekFrom::Current(hole)).map_err(to_error)?;
                } else {
                    file.write_all(part).map_err(to_error)?;
                }
            }
            length += count as u64;
            on_progress(self.consumed());
            if count < chunk.len() {
                break;
            }
        }
        file.set_len(length).and_then(|()| file.sync_all()).map_err(to_error)
    }
}

/// Passes a file to `consume` in chunks.
pub(crate) fn read_chunks(path: &Path, mut consume: impl FnMut(&[u8])) -> io::Result<()> {
    let (mut file, mut chunk) = (File::open(path)?, vec![0; CHUNK_BYTES]);
    while let count @ 1.. = file.read(&mut chunk)? {
        consume(&chunk[..count]);
    }
    Ok(())
}

/// Whether the file is compressed with zstd.
pub(crate) fn is_compressed(file: &mut File) -> io::Result<bool> {
    let mut magic = Vec::new();
    Read::by_ref(file).take(ZSTD_MAGIC.len() as u64).read_to_end(&mut magic)?;
    file.rewind()?;
    Ok(magic == ZSTD_MAGIC)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// A zstd frame with a disk image's first sector and a window of `2^window_log` bytes.
    fn frame(window_log: u8) -> tempfile::NamedTempFile {
        let mut sector = vec![0; 512];
        sector[450] = 0x0c;
        sector[454..462].copy_from_slice(&[8, 0, 0, 0, 8, 0, 0, 0]);
        sector[510..].copy_from_slice(&[0x55, 0xaa]);
        // The frame has one final, uncompressed block of 512 bytes.
        let head = [&ZSTD_MAGIC[..], &[0, (window_log - 10) << 3, 0x01, 0x10, 0]];
        let file = tempfile::NamedTempFile::new().expect("create the file");
        fs::write(file.path(), [&head.concat()[..], &sector].concat()).expect("write the file");
        file
    }

    #[test]
    fn the_zstd_window_is_limited_to_the_image_builders() {
        let log = u8::try_from(IMAGE_WINDOW_LOG).expect("the value fits");
        let file = frame(log);
        let mut sector = vec![0; 1024];
        let count = Image::open(file.path()).and_then(|mut image| image.read(&mut sector));
        assert_eq!(count.expect("read the file"), 512);
        let refused = Image::open(frame(log + 1).path());
        assert!(matches!(refused, Err(ImageError::Read { .. })), "{refused:?}");
    }
}
