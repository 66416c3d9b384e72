//! Bounded decompression. Detects plain, gzip and zstd streams by their magic bytes.

use std::{
    cell::Cell,
    fmt,
    io::{self, BufRead, BufReader, Cursor, Read},
    rc::Rc,
};

use flate2::bufread::MultiGzDecoder;

use super::{Limits, limits::OverLimit};

/// The read buffer size.
pub(super) const CHUNK_BYTES: usize = 64 * 1024;
/// The largest zstd window, 128 MiB, as `zstd --long` and `--ultra` use. It bounds the memory of a
/// decoder. The default levels of builders need at most 8 MiB.
const ZSTD_WINDOW_LOG: u32 = 27;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// A decompressed stream.
pub(super) struct Decoder<'a> {
    inner: Box<dyn Read + 'a>,
    consumed: Rc<Cell<u64>>,
    produced: u64,
    expansion: u64,
    free_expansion: u64,
    is_compressed: bool,
}

impl fmt::Debug for Decoder<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Decoder").field("produced", &self.produced).finish_non_exhaustive()
    }
}

impl<'a> Decoder<'a> {
    /// Selects a decoder from the first bytes of `reader`.
    pub(super) fn new(mut reader: impl Read + 'a, limits: &Limits) -> io::Result<Self> {
        let mut magic = Vec::with_capacity(ZSTD_MAGIC.len());
        reader.by_ref().take(ZSTD_MAGIC.len() as u64).read_to_end(&mut magic)?;
        let is_truncated = |expected: &[u8]| {
            (1..expected.len()).contains(&magic.len()) && expected.starts_with(&magic)
        };
        if is_truncated(&GZIP_MAGIC) || is_truncated(&ZSTD_MAGIC) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let is_gzip = magic.starts_with(&GZIP_MAGIC);
        let is_zstd = magic == ZSTD_MAGIC || is_skippable(&magic);
        let consumed = Rc::new(Cell::new(0));
        let counted =
            CountingReader { inner: Cursor::new(magic).chain(reader), count: Rc::clone(&consumed) };
        let buffered = BufReader::with_capacity(CHUNK_BYTES, counted);
        let inner: Box<dyn Read + 'a> = if is_gzip {
            Box::new(MultiGzDecoder::new(buffered))
        } else if is_zstd {
            Box::new(zstd_decoder(buffered, ZSTD_WINDOW_LOG)?)
        } else {
            Box::new(buffered)
        };
        Ok(Self {
            inner,
            consumed,
            produced: 0,
            expansion: limits.expansion,
            free_expansion: limits.free_expansion,
            is_compressed: is_gzip || is_zstd,
        })
    }
}

impl Read for Decoder<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.produced += count as u64;
        let allowed = self.consumed.get().saturating_mul(self.expansion);
        if self.is_compressed && self.produced > self.free_expansion.max(allowed) {
            let what = "compression ratio (possible decompression bomb)";
            return Err(io::Error::other(OverLimit { what, limit: self.expansion }));
        }
        Ok(count)
    }
}

/// Decompresses a stream if necessary, without an expansion limit.
///
/// # Errors
/// Fails if the first bytes cannot be read.
pub fn decompressed<'a>(reader: impl Read + 'a) -> io::Result<impl Read + 'a> {
    Decoder::new(reader, &Limits { expansion: u64::MAX, ..Limits::default() })
}

struct CountingReader<R> {
    inner: R,
    count: Rc<Cell<u64>>,
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.count.set(self.count.get() + count as u64);
        Ok(count)
    }
}

/// Decodes any number of zstd frames and verifies their checksums. A frame whose window exceeds
/// 2^`window_log` bytes is an error.
///
/// # Errors
/// If the decoder cannot be allocated.
pub fn zstd_decoder(source: impl BufRead, window_log: u32) -> io::Result<impl Read> {
    let mut decoder = zstd::Decoder::with_buffer(source)?;
    decoder.window_log_max(window_log)?;
    Ok(decoder)
}

/// Whether the bytes start a skippable zstd frame.
fn is_skippable(magic: &[u8]) -> bool {
    matches!(magic, [0x50..=0x5f, 0x2a, 0x4d, 0x18])
}

#[cfg(test)]
mod tests;
