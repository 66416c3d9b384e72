//! Lists a container's processes from `/proc`.

use std::{fs, path::Path, time::Duration};

use bramble_cluster::Timestamp;
use nix::unistd::{SysconfVar, sysconf};

use crate::{Layout, cgroups::Hierarchies};

/// The maximum number of processes listed.
const MAX_PROCESSES: usize = 4_096;
/// Command lines are truncated to this size.
const MAX_COMMAND_BYTES: usize = 4_096;

/// A process. Some fields may be empty if it is exiting.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Process {
    /// The PID on the host.
    pub pid: u32,
    /// The parent's PID.
    pub parent: u32,
    /// The process group ID.
    pub group: u32,
    /// The user ID.
    pub user: u32,
    /// The kernel's `comm`: the first 15 characters of the program's name.
    pub name: String,
    /// The command line.
    pub command: String,
    /// `R`, `S`, `D`, `Z`, …
    pub state: char,
    /// The device number of its terminal; 0 if it has none.
    pub terminal: u32,
    /// The CPU time used.
    pub cpu: Duration,
    /// The start time.
    pub started_at: Timestamp,
    /// The nice value.
    pub nice: i32,
    /// The number of threads.
    pub threads: u32,
    /// The virtual memory size.
    pub virtual_bytes: u64,
    /// The resident set size.
    pub resident_bytes: u64,
}

/// All processes of a container, sorted by PID.
pub(crate) fn list(layout: &Layout, id: bramble_cluster::ContainerId) -> Vec<Process> {
    let Ok(hierarchies) = Hierarchies::find() else { return Vec::new() };
    let mut pids = hierarchies.processes(&layout.container_cgroup(id));
    pids.sort_unstable();
    pids.dedup();
    pids.truncate(MAX_PROCESSES);
    let units = KernelUnits::detect(Path::new("/proc"));
    pids.into_iter().filter_map(|pid| read(Path::new("/proc"), pid, units)).collect()
}

/// System constants for converting the kernel's units.
#[derive(Debug, Clone, Copy)]
struct KernelUnits {
    booted_at: u64,
    ticks: u64,
    page_bytes: u64,
}

impl KernelUnits {
    fn detect(proc: &Path) -> Self {
        let stat = fs::read_to_string(proc.join("stat")).unwrap_or_default();
        let booted = stat.lines().find_map(|line| line.strip_prefix("btime "));
        let setting = |name| sysconf(name).ok().flatten().and_then(|it| u64::try_from(it).ok());
        Self {
            booted_at: booted.and_then(|text| text.trim().parse().ok()).unwrap_or(0),
            ticks: setting(SysconfVar::CLK_TCK).unwrap_or(100).max(1),
            page_bytes: setting(SysconfVar::PAGE_SIZE).unwrap_or(4_096),
        }
    }

    fn duration(self, ticks: u64) -> Duration {
        Duration::from_millis(ticks.saturating_mul(1_000) / self.ticks)
    }
}

fn read(proc: &Path, pid: i32, units: KernelUnits) -> Option<Process> {
    let directory = proc.join(pid.to_string());
    let stat = fs::read(directory.join("stat")).ok()?;
    let mut process = parse(&String::from_utf8_lossy(&stat), units)?;
    let command = fs::read(directory.join("cmdline")).unwrap_or_default();
    process.command = command_line(&command, &process.name);
    process.user = fs::metadata(&directory).map_or(0, |directory| {
        use std::os::unix::fs::MetadataExt;
        directory.uid()
    });
    Some(process)
}

/// The arguments joined by spaces, or the name in brackets if there are none.
fn command_line(bytes: &[u8], name: &str) -> String {
    let bytes = bytes.get(..MAX_COMMAND_BYTES).unwrap_or(bytes);
    let text = String::from_utf8_lossy(bytes).trim_end_matches('\0').replace('\0', " ");
    if text.is_empty() { format!("[{name}]") } else { text }
}

/// Reads `/proc/<pid>/stat`. The name, in parentheses, may contain any character, including
/// parentheses.
fn parse(stat: &str, units: KernelUnits) -> Option<Process> {
    let (pid, rest) = stat.split_once(" (")?;
    let (name, rest) = rest.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    // Fields are numbered as in proc(5), where the state is the third.
    let field = |number: usize| fields.get(number - 3).copied().unwrap_or_default();
    let number = |at: usize| field(at).parse::<u64>().unwrap_or(0);
    let field_u32 = |at: usize| field(at).parse::<u32>().unwrap_or(0);
    let started = Duration::from_secs(units.booted_at) + units.duration(number(22));
    Some(Process {
        pid: pid.parse().ok()?,
        name: name.to_owned(),
        state: field(3).chars().next()?,
        parent: field_u32(4),
        group: field_u32(5),
        terminal: field_u32(7),
        cpu: units.duration(number(14).saturating_add(number(15))),
        nice: field(19).parse().unwrap_or(0),
        threads: field_u32(20),
        started_at: Timestamp::from_millis(u64::try_from(started.as_millis()).unwrap_or(0)),
        virtual_bytes: number(23),
        resident_bytes: number(24).saturating_mul(units.page_bytes),
        ..Process::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNITS: KernelUnits = KernelUnits { booted_at: 1_000, ticks: 100, page_bytes: 4_096 };

    #[test]
    fn a_name_may_contain_parentheses() {
        let stat =
            "7 (a) R (b) S 1 7 7 34816 7 4194560 0 0 0 0 150 50 0 0 20 -5 3 0 200 8192 2 0\n";
        let process = parse(stat, UNITS).unwrap();
        assert_eq!((process.pid, process.name.as_str(), process.state), (7, "a) R (b", 'S'));
        assert_eq!((process.parent, process.terminal), (1, 34_816));
        assert_eq!((process.cpu, process.nice, process.threads), (Duration::from_secs(2), -5, 3));
        assert_eq!(process.started_at, Timestamp::from_millis(1_002_000));
        assert_eq!((process.virtual_bytes, process.resident_bytes), (8_192, 8_192));
        assert_eq!(parse("", UNITS), None);
        assert_eq!(parse("7 (a", UNITS), None);
        assert_eq!(parse("7 (a) ", UNITS), None);
    }

    #[test]
    fn arguments_are_joined_with_spaces() {
        assert_eq!(command_line(b"sh\0-c\0a b\0", "sh"), "sh -c a b");
        assert_eq!(command_line(b"", "kworker"), "[kworker]");
    }

    #[test]
    fn the_current_process_can_be_read() {
        let pid = std::process::id();
        let proc = Path::new("/proc");
        let found = read(proc, i32::try_from(pid).unwrap(), KernelUnits::detect(proc)).unwrap();
        assert_eq!(found.pid, pid);
        assert!(found.resident_bytes > 0 && found.started_at.as_millis() > 0);
    }
}
