//! The kernel's ring buffer, as `/dev/kmsg` presents it.

use std::{
    fs::File,
    io::{self, Read},
    time::{Duration, SystemTime},
};

use nix::time::{ClockId, clock_gettime};
use rustix::fs::{Mode, OFlags, open};

use crate::SystemPaths;

/// `KERN_WARNING`. Lower values are more severe; from 8 on, the record is from user space.
const WARNING: u32 = 4;
/// The longest record. A read into a smaller buffer fails.
const RECORD_BYTES: usize = 8 * 1024;
/// Bounds the time spent on a kernel that logs faster than this reads.
const RECORDS_MAX: usize = 100_000;

/// Reads records from the oldest one on, without blocking.
#[derive(Debug)]
pub(crate) struct Reader(File);

impl Reader {
    pub(crate) fn open(paths: &SystemPaths) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(Self(File::from(open(paths.dev.join("kmsg"), flags, Mode::empty())?)))
    }

    /// The messages logged since the last call, each with its time since the Unix epoch. The kernel
    /// counts from boot, so these times follow the current wall clock.
    pub(crate) fn read(&mut self) -> io::Result<Vec<(Duration, String)>> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let uptime = clock_gettime(ClockId::CLOCK_MONOTONIC)?.into();
        Ok(messages(&self.records()?, now.saturating_sub(uptime)))
    }

    fn records(&mut self) -> io::Result<String> {
        let (mut buffer, mut records) = (vec![0; RECORD_BYTES], String::new());
        for _ in 0..RECORDS_MAX {
            match self.0.read(&mut buffer) {
                Ok(0) => break,
                Ok(length) => records.push_str(&String::from_utf8_lossy(&buffer[..length])),
                // The record was overwritten; the next read returns the oldest one left.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(records)
    }
}

/// The kernel's last `count` different warnings and errors, oldest first and without timestamps.
pub fn warnings(paths: &SystemPaths, count: usize) -> io::Result<Vec<String>> {
    Ok(last_warnings(&Reader::open(paths)?.records()?, count))
}

/// Formats records as `dmesg` does. The kernel has already escaped their control characters.
fn messages(records: &str, booted_at: Duration) -> Vec<(Duration, String)> {
    let messages = records.lines().filter(|line| !line.starts_with(' ')).filter_map(|line| {
        let (header, message) = line.split_once(';')?;
        let uptime = Duration::from_micros(header.split(',').nth(2)?.parse().ok()?);
        let text = format!("[{:5}.{:06}] {message}", uptime.as_secs(), uptime.subsec_micros());
        Some((booted_at + uptime, text))
    });
    messages.collect()
}

/// A record is `PRIORITY,SEQUENCE,TIME,FLAGS;MESSAGE`, followed by indented key-value lines.
fn last_warnings(records: &str, count: usize) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    let messages = records.lines().filter_map(|line| {
        let (header, message) = line.split_once(';')?;
        let priority: u32 = header.split(',').next()?.parse().ok()?;
        (priority <= WARNING && seen.insert(message)).then(|| message.to_owned())
    });
    let mut messages: Vec<_> = messages.collect();
    messages.split_off(messages.len().saturating_sub(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_informational_and_user_space_records_are_left_out() {
        let records = "4,1,10,-;first\n3,2,20,-;mmc0: timeout; retrying\n DEVICE=+mmc:0;1\n\
                       6,3,30,-;info\n12,4,40,-;user space\n4,5,50,-;eth0: no PHY\n\
                       3,6,60,-;mmc0: timeout; retrying\n";
        assert_eq!(last_warnings(records, 2), ["mmc0: timeout; retrying", "eth0: no PHY"]);
    }

    #[test]
    fn messages_carry_their_uptime_and_wall_clock_time() {
        let records = "6,1,1500000,-;mmc0: new card; SDR104\n DEVICE=a,b,3;c\nnoise\n";
        let expected = "[    1.500000] mmc0: new card; SDR104".to_owned();
        let time = Duration::from_millis(101_500);
        assert_eq!(messages(records, Duration::from_secs(100)), [(time, expected)]);
    }
}
