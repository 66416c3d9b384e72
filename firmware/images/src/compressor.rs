//! Compressing a stream while it is written.

use std::{
    fmt,
    io::{self, Write},
    str::FromStr,
};

use flate2::write::GzEncoder;

/// The fastest standard level: applications are paused while their volume is compressed.
const ZSTD_LEVEL: i32 = 1;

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
    Zstd(zstd::Encoder<'static, W>),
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
            Compression::Zstd => {
                // One frame with a checksum, so that a decoder detects any truncation or corruption.
                let mut encoder =
                    zstd::Encoder::new(target, ZSTD_LEVEL).expect("the level is valid");
                encoder.include_checksum(true).expect("the frame has not started");
                Inner::Zstd(encoder)
            }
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
            Inner::Zstd(encoder) => encoder.finish()?,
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
            Inner::Zstd(encoder) => encoder.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut self.0 {
            Inner::None(target) => target.flush(),
            // What was written so far is of no use to anybody: the end is what counts.
            Inner::Gzip(_) | Inner::Zstd(_) => Ok(()),
        }
    }
}
