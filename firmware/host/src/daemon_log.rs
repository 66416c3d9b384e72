//! The daemon's log: two size-limited files in the run directory.
//!
//! The run directory is a tmpfs, so the log costs no disk writes and outlives a daemon that crashes.
//! The supervisor and the daemon append to the same file. Each line is `MICROSECONDS TEXT`.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_durable::if_exists;
use rustix::fs::{FlockOperation, flock};

const CURRENT: &str = "daemon.log";
const ROTATED: &str = "daemon.log.1";
/// The size at which the current file replaces the rotated one.
const FILE_BYTES: u64 = 512 * 1024;
/// A longer message is truncated.
const MESSAGE_BYTES: usize = 16 * 1024;

/// Appends to the log.
#[derive(Debug)]
pub struct Writer {
    run_dir: PathBuf,
    file: Option<File>,
}

/// Reads the log from its oldest line on, across rotations.
#[derive(Debug)]
pub(crate) struct Reader {
    run_dir: PathBuf,
    /// The newest file that was read. Holding it open keeps its inode number from being reused.
    file: Option<File>,
    /// The start of a line that is still being written.
    partial: Vec<u8>,
}

impl Writer {
    /// Creates nothing until the first message.
    pub fn new(run_dir: &Path) -> Self {
        Self { run_dir: run_dir.to_owned(), file: None }
    }

    /// Appends a message, stamped with `time` since the Unix epoch. Its further lines are indented,
    /// so that text quoted in a message cannot pass for another message.
    ///
    /// # Errors
    /// If the run directory is missing or full.
    pub fn append(&mut self, time: Duration, message: &str) -> io::Result<()> {
        let mut record = String::new();
        for line in message[..message.floor_char_boundary(MESSAGE_BYTES)].lines() {
            let indent = if record.is_empty() { "" } else { "    " };
            record += &format!("{} {indent}{line}\n", time.as_micros());
        }
        // One write, so that the lines of two processes do not mix.
        self.file()?.write_all(record.as_bytes())
    }

    /// A rotated file stays full, which is how the other process learns to reopen.
    fn file(&mut self) -> io::Result<&mut File> {
        let path = self.run_dir.join(CURRENT);
        let open = || File::options().create(true).append(true).mode(0o600).open(&path);
        let mut file = self.file.take().map_or_else(open, Ok)?;
        if file.metadata()?.len() >= FILE_BYTES {
            // The supervisor must not block. If the lock is taken, the other process is rotating.
            let is_locked = flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok();
            if is_locked && fs::metadata(&path).is_ok_and(|it| Some(it.ino()) == inode(&file)) {
                fs::rename(&path, self.run_dir.join(ROTATED))?;
            }
            file = open()?;
        }
        Ok(self.file.insert(file))
    }
}

impl Reader {
    pub(crate) fn new(run_dir: &Path) -> Self {
        Self { run_dir: run_dir.to_owned(), file: None, partial: Vec::new() }
    }

    /// The lines written since the last call, each with its time since the Unix epoch.
    pub(crate) fn read(&mut self) -> io::Result<Vec<(Duration, String)>> {
        // In this order, a rotation in between yields one file twice instead of skipping one.
        let (current, rotated) = (self.open(CURRENT)?, self.open(ROTATED)?);
        let is_unrotated = current.as_ref().map(inode) == self.file.as_ref().map(inode);
        let rotated = rotated.filter(|_| !is_unrotated || current.is_none());
        let mut files = Vec::from_iter(self.file.take());
        for file in rotated.into_iter().chain(current) {
            if files.iter().all(|known| inode(known) != inode(&file)) {
                files.push(file);
            }
        }
        for mut file in files {
            Read::by_ref(&mut file).take(2 * FILE_BYTES).read_to_end(&mut self.partial)?;
            self.file = Some(file);
        }
        let whole = self.partial.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let rest = self.partial.split_off(whole);
        let text = std::mem::replace(&mut self.partial, rest);
        Ok(String::from_utf8_lossy(&text).lines().filter_map(parse).collect())
    }

    fn open(&self, name: &str) -> io::Result<Option<File>> {
        if_exists(File::open(self.run_dir.join(name)))
    }
}

fn inode(file: &File) -> Option<u64> {
    file.metadata().ok().map(|metadata| metadata.ino())
}

fn parse(line: &str) -> Option<(Duration, String)> {
    let (time, text) = line.split_once(' ')?;
    Some((Duration::from_micros(time.parse().ok()?), text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(reader: &mut Reader) -> Vec<u64> {
        reader.read().unwrap().iter().map(|(time, _)| time.as_secs()).collect()
    }

    #[test]
    fn two_writers_stay_within_the_limit_and_a_follower_sees_each_line_once() {
        let run = tempfile::tempdir().unwrap();
        let mut writers = [Writer::new(run.path()), Writer::new(run.path())];
        let (mut follower, mut followed) = (Reader::new(run.path()), Vec::new());
        assert!(numbers(&mut follower).is_empty());
        for number in 0..4_000 {
            let writer = &mut writers[usize::from(number % 700 == 0 || number % 3 == 0)];
            writer.append(Duration::from_secs(number), &"x".repeat(1_000)).unwrap();
            // Up to two rotations pass between two reads.
            if number % 900 < 2 || number == 3_999 {
                followed.extend(numbers(&mut follower));
            }
        }
        assert_eq!(followed, Vec::from_iter(0..4_000));
        let kept = numbers(&mut Reader::new(run.path()));
        assert!(kept.len() > 500 && followed.ends_with(&kept));
        let files = fs::read_dir(run.path()).unwrap().map(|it| it.unwrap().metadata().unwrap());
        let files: Vec<_> = files.collect();
        assert_eq!(files.len(), 2);
        assert!(files.iter().all(|it| it.len() < FILE_BYTES + 2_000 && it.mode() & 0o077 == 0));
    }

    #[test]
    fn messages_are_truncated_and_their_further_lines_indented() {
        let run = tempfile::tempdir().unwrap();
        let mut writer = Writer::new(run.path());
        writer.append(Duration::ZERO, "first\nINFO forged\n").unwrap();
        writer.append(Duration::ZERO, &"€".repeat(MESSAGE_BYTES)).unwrap();
        let lines = Reader::new(run.path()).read().unwrap();
        assert_eq!([&lines[0].1, &lines[1].1], ["first", "    INFO forged"]);
        assert_eq!(lines[2].1.len(), MESSAGE_BYTES - 1);
    }

    #[test]
    fn a_partly_written_line_is_held_back() {
        let run = tempfile::tempdir().unwrap();
        let mut file = File::create(run.path().join(CURRENT)).unwrap();
        let mut reader = Reader::new(run.path());
        file.write_all(b"not a record\n1000000 ha").unwrap();
        assert!(reader.read().unwrap().is_empty());
        file.write_all(b"lf\n").unwrap();
        assert_eq!(reader.read().unwrap(), [(Duration::from_secs(1), "half".to_owned())]);
    }
}
