//! Inspects a machine by running shell commands in containers and reading the service log.

use std::time::Duration;

use crate::observer::{Node, Observer};

/// The log poll interval. Each poll makes several requests to a busy node.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The marker at the end of a command's output.
const END: &str = "end of the facts";

/// Runs a shell command in a container on `node` with extra options, and returns its output.
pub fn run_on_with(observer: &Observer, node: &Node, options: &[&str], line: &str) -> String {
    const NAME: &str = "facts";
    let constraint = format!("node.id=={}", node.id);
    let options = [&["--restart-condition", "none", "--constraint", &constraint], options].concat();
    observer.serve(NAME, &options, &format!("{{ {line}\n}} 2>&1; echo {END}"));
    let mut text = String::new();
    observer.wait_every(POLL_INTERVAL, &format!("`{line}` is done on {}", node.hostname), || {
        let output = observer.try_docker(&["service", "logs", "--raw", NAME]);
        text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.contains(END)
    });
    observer.docker(&["service", "rm", NAME]);
    observer.wait("the service is removed", || observer.running(NAME).is_empty());
    text.replace(END, "").trim().to_owned()
}

/// As [`run_on_with`], without extra options.
pub fn run_on(observer: &Observer, node: &Node, line: &str) -> String {
    run_on_with(observer, node, &[], line)
}

/// A machine's memory usage in bytes, excluding reclaimable memory.
pub fn used_memory(meminfo: &str) -> Option<u64> {
    let kibibytes = |name: &str| {
        let line = meminfo.lines().find(|line| line.starts_with(name))?;
        line.split_whitespace().nth(1)?.parse::<u64>().ok()
    };
    Some((kibibytes("MemTotal:")? - kibibytes("MemAvailable:")?) * 1024)
}

/// The size of a container's root file system in bytes, from `df -Pk /`.
pub fn data_size(df: &str) -> Option<u64> {
    let line = df.lines().find(|line| line.starts_with("overlay "))?;
    Some(line.split_whitespace().nth(1)?.parse::<u64>().ok()? * 1024)
}

/// The bytes written to a disk or partition, from `/proc/diskstats`.
pub fn written(diskstats: &str, device: &str) -> Option<u64> {
    let line = diskstats.lines().find(|line| line.split_whitespace().nth(2) == Some(device))?;
    let sectors: u64 = line.split_whitespace().nth(9)?.parse().ok()?;
    Some(sectors * 512)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tier::board]
    fn kernel_statistics_are_parsed() {
        let memory = "MemTotal:  500000 kB\nMemFree: 300000 kB\nMemAvailable:  430000 kB\n";
        assert_eq!(used_memory(memory), Some(70_000 * 1024));
        let disks = " 254 0 vda 10 0 80 5 7 0 56 3 0 8 8 0 0 0 0 0 0\n";
        assert_eq!(written(disks, "vda"), Some(56 * 512));
        assert_eq!(written(disks, "vdb"), None);
        let df =
            "Filesystem 1024-blocks Used Available Capacity Mounted on\noverlay 60000 5 9 1% /\n";
        assert_eq!(data_size(df), Some(60_000 * 1024));
    }
}
