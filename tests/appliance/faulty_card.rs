//! An SD card with a volatile write cache, which can become slow or fail. QEMU uses it over NBD.
//!
//! A card in a plain file keeps every write when QEMU is killed, which hides a missing flush. This
//! one keeps a random subset of the writes since the last flush.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::{
        fs::FileExt,
        net::{UnixListener, UnixStream},
    },
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    thread::{self, JoinHandle},
    time::Duration,
};

use crate::rng::Rng;

const GREETING: &[u8] = b"NBDMAGICIHAVEOPT\0\x01";
const OPTION_EXPORT_NAME: u32 = 1;
const OPTION_REPLY: [u8; 8] = 0x0003_e889_0455_65a9_u64.to_be_bytes();
const UNSUPPORTED: [u8; 4] = 0x8000_0001_u32.to_be_bytes();
const SUPPORTS_FLUSH: [u8; 2] = [0, 0b101];
const REPLY: [u8; 4] = 0x6744_6698_u32.to_be_bytes();
const READ: u16 = 0;
const WRITE: u16 = 1;
const FLUSH: u16 = 3;
const EIO: u32 = 5;
/// On a slow card, a longer write counts as several.
const WRITE_UNIT: u32 = 32 << 10;

/// How a card behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disk {
    Healthy,
    /// It completes this many writes per second.
    Slow(u32),
    /// Every write and flush fails.
    Failing,
    /// The next write, and every request after it, waits.
    Hung,
}

/// A powered card. Drop it after QEMU has exited.
pub struct FaultyCard {
    socket: PathBuf,
    disk: Arc<Mutex<Disk>>,
    server: Option<JoinHandle<()>>,
}

impl FaultyCard {
    /// Serves the file `card` to one client. `seed` selects the writes that survive.
    pub fn serve(card: &Path, socket: PathBuf, seed: u64) -> Self {
        let file = File::options().read(true).write(true).open(card).expect("the card opens");
        let listener = UnixListener::bind(&socket).expect("the socket is free");
        let disk = Arc::new(Mutex::new(Disk::Healthy));
        let shared = Arc::clone(&disk);
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            let size = file.metadata().expect("the card's size").len();
            let mut cache = Cache { file, unflushed: Vec::new() };
            // A power cut breaks the connection at any point.
            let _ = negotiate(&mut stream, size)
                .and_then(|()| transmit(&mut stream, &mut cache, &shared));
            let mut rng = Rng(seed);
            cache.lose_power(|| rng.below(2) == 0);
        });
        Self { socket, disk, server: Some(server) }
    }

    pub fn set(&self, disk: Disk) {
        *self.disk.lock().unwrap() = disk;
    }
}

impl Drop for FaultyCard {
    fn drop(&mut self) {
        // A hung write never reaches the card.
        self.set(Disk::Failing);
        // Releases the server if QEMU never connected.
        drop(UnixStream::connect(&self.socket));
        let has_failed = self.server.take().is_some_and(|server| server.join().is_err());
        let _ = fs::remove_file(&self.socket);
        assert!(!has_failed || thread::panicking(), "the card's server failed");
    }
}

/// Writes go to the file at once, and can be undone until they are flushed.
struct Cache {
    file: File,
    unflushed: Vec<Change>,
}

struct Change {
    offset: u64,
    before: Vec<u8>,
    after: Vec<u8>,
}

impl Cache {
    fn read(&self, offset: u64, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, offset).expect("the card is readable");
        bytes
    }

    fn write(&mut self, offset: u64, after: Vec<u8>) {
        let before = self.read(offset, after.len());
        self.store(offset, &after);
        self.unflushed.push(Change { offset, before, after });
    }

    fn flush(&mut self) {
        self.unflushed.clear();
    }

    fn lose_power(&self, mut survives: impl FnMut() -> bool) {
        for change in self.unflushed.iter().rev() {
            self.store(change.offset, &change.before);
        }
        for change in self.unflushed.iter().filter(|_| survives()) {
            self.store(change.offset, &change.after);
        }
    }

    fn store(&self, offset: u64, bytes: &[u8]) {
        self.file.write_all_at(bytes, offset).expect("the card is writable");
    }
}

fn negotiate(stream: &mut UnixStream, size: u64) -> io::Result<()> {
    stream.write_all(GREETING)?;
    let _client_flags: [u8; 4] = field(stream)?;
    loop {
        let _magic: [u8; 8] = field(stream)?;
        let option = field(stream)?;
        let length = u32::from_be_bytes(field(stream)?);
        stream.read_exact(&mut vec![0; length as usize])?;
        if u32::from_be_bytes(option) == OPTION_EXPORT_NAME {
            return stream
                .write_all(&[&size.to_be_bytes()[..], &SUPPORTS_FLUSH, &[0; 124]].concat());
        }
        stream.write_all(&[&OPTION_REPLY[..], &option, &UNSUPPORTED, &[0; 4]].concat())?;
    }
}

fn transmit(stream: &mut UnixStream, cache: &mut Cache, disk: &Mutex<Disk>) -> io::Result<()> {
    loop {
        let header: [u8; 28] = field(stream)?;
        let header = &mut &header[6..];
        let command = u16::from_be_bytes(field(header)?);
        let cookie: [u8; 8] = field(header)?;
        let offset = u64::from_be_bytes(field(header)?);
        let length = u32::from_be_bytes(field(header)?);
        let mut data = vec![0; if command == WRITE { length as usize } else { 0 }];
        stream.read_exact(&mut data)?;
        let current = || *disk.lock().unwrap();
        if command == WRITE {
            while current() == Disk::Hung {
                thread::sleep(Duration::from_millis(20));
            }
            for _ in 0..length.div_ceil(WRITE_UNIT) {
                if let Disk::Slow(rate) = current() {
                    thread::sleep(Duration::from_secs(1) / rate);
                }
            }
        }
        let (mut error, mut reply) = (0, Vec::new());
        match command {
            READ => reply = cache.read(offset, length as usize),
            WRITE | FLUSH if current() == Disk::Failing => error = EIO,
            WRITE => cache.write(offset, data),
            FLUSH => cache.flush(),
            _ => return Ok(()),
        }
        stream.write_all(&[&REPLY[..], &error.to_be_bytes(), &cookie, &reply].concat())?;
    }
}

fn field<const N: usize>(source: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    source.read_exact(&mut bytes).map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tier::board]
    fn a_power_cut_keeps_flushed_writes_and_only_some_others() {
        let mut cache = Cache { file: tempfile::tempfile().unwrap(), unflushed: Vec::new() };
        cache.store(0, b"....");
        cache.write(0, b"aaaa".to_vec());
        cache.flush();
        cache.write(0, b"bb".to_vec());
        cache.write(1, b"cc".to_vec());
        cache.write(2, b"dd".to_vec());
        assert_eq!(cache.read(0, 4), b"bcdd");
        let mut survivors = [false, true, false].into_iter();
        cache.lose_power(|| survivors.next().unwrap());
        assert_eq!(cache.read(0, 4), b"acca");
    }
}
