//! Observes a command from outside: its time, the engine's memory, a client's pause and the caches.

use std::{
    fs::{self, File},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use rustix::fs::{Advice, fadvise};

use crate::{
    lab::{Lab, all_output},
    project::Project,
};

/// A container's command that appends the time to a file in its volume every 20 ms.
pub(super) const CLIENT: &str =
    "while read now idle </proc/uptime; do echo $now >>/data/ticks; usleep 20000; done";
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs a command without a timeout, and prints and returns its duration.
pub(super) fn timed(project: &Project, line: &str) -> Duration {
    let start = Instant::now();
    let output = project.command("sh").args(["-c", line]).output().unwrap();
    let elapsed = start.elapsed();
    assert!(
        output.status.success(),
        "{line}: {}\n{}",
        all_output(&output),
        project.lab.diagnostics()
    );
    println!("{elapsed:.2?}: {line}");
    elapsed
}

/// Runs a command, and returns the highest `VmHWM` of node 1's backup engines, in MiB.
pub(super) fn engine_memory(project: &Project, line: &str) -> f64 {
    let daemon = project.lab.daemon(1).expect("the daemon runs");
    let peak = thread::scope(|scope| {
        let command = scope.spawn(|| timed(project, line));
        let mut peak = None;
        while !command.is_finished() {
            peak = peak.max(largest_engine(daemon));
            thread::sleep(MEMORY_POLL_INTERVAL);
        }
        peak
    });
    f64::from(peak.expect("the daemon starts a `snapshots` process")) / 1024.0
}

/// The longest interval between two writes of [`CLIENT`] during an action, in seconds.
pub(super) fn longest_pause(lab: &Lab, volume: &Path, action: impl FnOnce()) -> f64 {
    lab.wait("the client writes", || !ticks(volume).is_empty());
    let first = ticks(volume).len() - 1;
    action();
    // The client may have read the time of its next tick before it was paused.
    let needed = ticks(volume).len() + 2;
    lab.wait("the client continues", || ticks(volume).len() >= needed);
    ticks(volume)[first..].windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
}

/// Drops the flushed contents of all files from the page cache, so that reading them is counted.
pub(super) fn evict(directory: &Path) {
    // The node may remove its temporary files meanwhile.
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() {
            evict(&entry.path());
        } else if kind.is_file()
            && let Ok(file) = File::open(entry.path())
        {
            fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        }
    }
}

fn ticks(volume: &Path) -> Vec<f64> {
    let text = fs::read_to_string(volume.join("ticks")).unwrap_or_default();
    let complete = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    complete.map(|line| line.parse().unwrap()).collect()
}

/// The kernel lists a child under the thread that started it.
fn largest_engine(daemon: u32) -> Option<u32> {
    let threads = fs::read_dir(format!("/proc/{daemon}/task")).ok()?;
    let children: String = threads
        .flatten()
        .filter_map(|task| fs::read_to_string(task.path().join("children")).ok())
        .collect();
    children.split_whitespace().filter_map(engine_kibibytes).max()
}

fn engine_kibibytes(process: &str) -> Option<u32> {
    let arguments = fs::read_to_string(format!("/proc/{process}/cmdline")).ok()?;
    if arguments.split('\0').nth(1) != Some("snapshots") {
        return None;
    }
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    peak.trim_end_matches("kB").trim().parse().ok()
}
