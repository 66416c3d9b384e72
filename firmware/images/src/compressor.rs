//! Compressing a stream while it is written.

use std::{
    fmt,
    io::{self, Write},
    str::FromStr,
};

use flate2::write::GzEncoder;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

/// Bytes that are one frame of zstd: a stream may have any number of them.
const FRAME_BYTES: usize = 1 << 20;

/// How a stream is compressed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Compression {
    /// Not at all.
    #[default]
    None,
    /// `.gz`
    Gzip,
    /// `.zst`
    Zstd,
}

/// Nobody knows the compression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown compression `{0}`: expected gzip or zstd")]
pub struct UnknownCompression(String);

impl FromStr for Compression {
    type Err = UnknownCompression;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match name {
            "" | "none" => Ok(Self::None),
            "gzip" => Ok(Self::Gzip),
            "zstd" => Ok(Self::Zstd),
            other => Err(UnknownCompression(other.to_owned())),
        }
    }
}

/// Compresses what is written to it. Without [`Self::finish`] its end is missing.
pub struct Compressor<W: Write>(Inner<W>);

enum Inner<W: Write> {
    None(W),
    Gzip(GzEncoder<W>),
    Zstd { target: W, frame: Vec<u8> },
}

impl<W: Write> fmt::Debug for Compressor<W> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Compressor").finish_non_exhaustive()
    }
}

impl<W: Write> Compressor<W> {
    /// Passes what is written on to `target`.
    pub fn new(target: W, compression: Compression) -> Self {
        Self(match compression {
            Compression::None => Inner::None(target),
            // The board is slow, and the card and the network are not.
            Compression::Gzip => Inner::Gzip(GzEncoder::new(target, flate2::Compression::fast())),
            Compression::Zstd => Inner::Zstd { target, frame: Vec::new() },
        })
    }

    /// Writes the end.
    ///
    /// # Errors
    /// If the target takes no more.
    pub fn finish(self) -> io::Result<W> {
        let mut target = match self.0 {
            Inner::None(target) => target,
            Inner::Gzip(encoder) => encoder.finish()?,
            Inner::Zstd { mut target, frame } => {
                write_frame(&mut target, &frame)?;
                target
            }
        };
        target.flush()?;
        Ok(target)
    }
}

impl<W: Write> Write for Compressor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.0 {
            Inner::None(target) => target.write(bytes),
            Inner::Gzip(encoder) => encoder.write(bytes),
            Inner::Zstd { target, frame } => {
                let count = bytes.len().min(FRAME_BYTES - frame.len());
                frame.extend_from_slice(&bytes[..count]);
                if frame.len() == FRAME_BYTES {
                    write_frame(target, frame)?;
                    frame.clear();
                }
                Ok(count)
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut self.0 {
            Inner::None(target) => target.flush(),
            // What was written so far is of no use to anybody: the end is what counts.
            Inner::Gzip(_) | Inner::Zstd { .. } => Ok(()),
        }
    }
}

fn write_frame(target: &mut impl Write, frame: &[u8]) -> io::Result<()> {
    target.write_all(&compress_to_vec(frame, CompressionLevel::Fastest))
}
