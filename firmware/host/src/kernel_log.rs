//! The kernel's ring buffer, as `/dev/kmsg` presents it.

use std::{
    fs::File,
    io::{self, Read},
};

use rustix::fs::{Mode, OFlags, open};

use crate::Places;

/// `KERN_WARNING`. Lower values are more severe; from 8 on, the record is from user space.
const WARNING: u32 = 4;
/// The longest record. A read into a smaller buffer fails.
const RECORD_BYTES: usize = 8 * 1024;
/// Bounds the time spent on a kernel that logs faster than this reads.
const RECORDS_MAX: usize = 20_000;

/// The kernel's last `count` different warnings and errors, oldest first and without timestamps.
pub fn warnings(places: &Places, count: usize) -> io::Result<Vec<String>> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut log = File::from(open(places.dev.join("kmsg"), flags, Mode::empty())?);
    let (mut buffer, mut records) = (vec![0; RECORD_BYTES], String::new());
    for _ in 0..RECORDS_MAX {
        match log.read(&mut buffer) {
            Ok(0) => break,
            Ok(length) => records.push_str(&String::from_utf8_lossy(&buffer[..length])),
            // The record was overwritten; the next read returns the oldest one left.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
    }
    Ok(last_warnings(&records, count))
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
}
