//! The block device interface, which tests replace.

use std::io;

/// The sector size. A write of one sector is atomic.
pub const SECTOR: u64 = 512;

/// A block device. Offsets and lengths are multiples of [`SECTOR`].
pub trait Medium: Send {
    /// Its size.
    fn bytes(&self) -> u64;

    /// Reads from the device, bypassing caches.
    ///
    /// # Errors
    /// On an I/O error or a read past the end.
    fn read(&mut self, offset: u64, into: &mut [u8]) -> io::Result<()>;

    /// Writes data, which is durable only after [`Medium::sync`] returns.
    ///
    /// # Errors
    /// On an I/O error.
    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Flushes all writes to the device.
    ///
    /// # Errors
    /// On an I/O error.
    fn sync(&mut self) -> io::Result<()>;
}
