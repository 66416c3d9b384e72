//! What e2fsck has changed, according to its output.

use std::{
    collections::BTreeSet,
    fmt,
    io::{BufRead, Read},
};

/// The output of a forced repair has no bound, so only its start is kept.
const TEXT_BYTES_MAX: usize = 1 << 20;
const LINE_BYTES_MAX: u64 = 16 << 10;
/// More than the inodes of a 256 GiB partition that a repair can damage in its time limit.
const INODES_MAX: usize = 1 << 20;
/// `EIO` in glibc and musl. The exit code does not distinguish it from corruption.
const IO_ERRORS: [&str; 2] = ["Input/output error", "I/O error"];

/// The output of one or more runs of e2fsck.
#[derive(Debug, Default)]
pub(super) struct Transcript {
    pub(super) text: String,
    /// The directories that have lost entries, and the files that have lost blocks.
    pub(super) damaged_inodes: BTreeSet<u64>,
    pub(super) has_io_errors: bool,
    cleared: u64,
    reconnected: u64,
    corrected: u64,
}

impl Transcript {
    /// Reads output until it ends.
    pub(super) fn read(&mut self, mut output: impl BufRead) {
        let mut line = Vec::new();
        while output.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).unwrap_or(0) > 0 {
            self.add(&String::from_utf8_lossy(&line));
            line.clear();
        }
    }

    /// Whether files may be missing, damaged or in another place.
    pub(super) fn affects_files(&self) -> bool {
        self.cleared > 0 || self.reconnected > 0 || !self.damaged_inodes.is_empty()
    }

    fn add(&mut self, line: &str) {
        if self.text.len() < TEXT_BYTES_MAX {
            self.text.push_str(line);
        }
        let has = |phrases: &[&str]| phrases.iter().any(|phrase| line.contains(phrase));
        self.has_io_errors |= has(&IO_ERRORS);
        if has(&["Clear? yes", "Salvage? yes", "CLEARED", "SALVAGED"]) {
            self.cleared += 1;
        } else if has(&["Connect to /lost+found? yes", "RECONNECTED"]) {
            self.reconnected += 1;
        } else if has(&["? yes", "FIXED"]) {
            self.corrected += 1;
        }
        if self.damaged_inodes.len() < INODES_MAX {
            self.damaged_inodes.extend(damaged_inode(line));
        }
    }
}

impl fmt::Display for Transcript {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cleared, reconnected, corrected, .. } = self;
        write!(
            formatter,
            "damaged inodes and directory entries cleared: {cleared}, files and directories moved \
             to lost+found: {reconnected}, other corrections: {corrected}"
        )
    }
}

/// The inode of which a line says that it loses content.
fn damaged_inode(line: &str) -> Option<u64> {
    let number_after = |prefix: &str| {
        let rest = line.split_once(prefix)?.1;
        rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
    };
    if line.contains("Entry '") {
        // The entries `.` and `..` change when a directory moves, and a stale count of unused inodes
        // is only corrected.
        let harmless = ["Entry '.' ", "Entry '..' ", "unused inodes area"];
        let directory = line.rsplit('(').find_map(|rest| rest.split_once(')')?.0.parse().ok());
        return directory.filter(|_| !harmless.iter().any(|phrase| line.contains(phrase)));
    }
    let is_broken = ["invalid", "illegal", "corrupt"].iter().any(|word| line.contains(word));
    number_after("Directory inode ")
        .or_else(|| number_after("Multiply-claimed block(s) in inode "))
        .or_else(|| number_after("Inode ").filter(|_| is_broken))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_counted_and_only_losses_mark_an_inode() {
        let output = "\
Inode 7 extent tree (at level 1) could be narrower.  Optimize? yes
Inode 8 has an invalid extent node (blk 9, lblk 0)
Clear? yes
Directory inode 41, block #0, offset 0: directory corrupted
Salvage? yes
/dev/vda4: Entry 'a (3)' in /bramble/volumes/b/data (52) has deleted/unused inode 60.  CLEARED.
Entry '..' in <12>/<17> (17) has deleted/unused inode 12.  Clear? yes
Unconnected directory inode 42 (was in /bramble/volumes/c/data)
Connect to /lost+found? yes
";
        let mut transcript = Transcript::default();
        transcript.read(output.as_bytes());
        assert_eq!(transcript.damaged_inodes, BTreeSet::from([8, 41, 52]));
        assert_eq!([transcript.cleared, transcript.reconnected, transcript.corrected], [4, 1, 1]);
        assert_eq!(transcript.text, output);
    }
}
