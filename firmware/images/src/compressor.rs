//! Streaming compression.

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
    /// Uncompressed.
    #[default]
    None,
    /// `.gz`
    Gzip,
    /// `.zst`
    Zstd,
}

/// An unknown compression name.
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

/// A compressing writer. The output is incomplete until [`Self::finish`] is called.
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
    /// Creates a compressor that writes to `target`.
    pub fn new(target: W, compression: Compression) -> Self {
        Self(match compression {
            Compression::None => Inner::None(target),
            // The CPU is the bottleneck, not the SD card or the network.
            Compression::Gzip => Inner::Gzip(GzEncoder::new(target, flate2::Compression::fast())),
            Compression::Zstd => {
                // One frame with a checksum, so that a decoder detects any truncation or
                // corruption.
                let mut encoder =
                    zstd::Encoder::new(target, ZSTD_LEVEL).expect("the level is valid");
                encoder.include_checksum(true).expect("the frame has not started");
                Inner::Zstd(encoder)
            }
        })
    }

    /// Ends the stream and returns the target.
    ///
    /// # Errors
    /// Fails if the target cannot be written.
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
            // A partial compressed stream is useless, so flushing gains nothing.
            Inner::Gzip(_) | Inner::Zstd(_) => Ok(()),
        }
    }
}
