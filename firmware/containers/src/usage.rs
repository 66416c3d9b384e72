//! A container's CPU, memory, block I/O and network statistics.
//!
//! The values come from cgroup v1 or v2. Those that the kernel does not report are 0.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_cluster::ContainerId;

use crate::{
    Layout,
    cgroups::{self, Hierarchies},
};

/// The maximum number of interfaces or disks reported.
const DEVICES: usize = 64;
/// Clock ticks per second (`USER_HZ`).
const TICKS: u64 = 100;

/// A container's cumulative and current resource usage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    /// Whether the values come from cgroup v2.
    pub is_unified: bool,
    /// The total CPU time.
    pub cpu: Duration,
    /// The CPU time in kernel mode.
    pub cpu_in_kernel: Duration,
    /// The CPU time in user mode.
    pub cpu_in_user_mode: Duration,
    /// The CPU time per CPU, if available.
    pub per_cpu: Vec<Duration>,
    /// The total time of all the node's CPUs, including idle time.
    pub host_cpu: Duration,
    /// The number of CPUs on the node.
    pub processors: usize,
    /// The number of elapsed CPU quota periods.
    pub periods: u64,
    /// The number of periods in which it was throttled.
    pub throttled_periods: u64,
    /// The total time throttled.
    pub throttled: Duration,
    /// The memory usage, including the page cache.
    pub memory_bytes: u64,
    /// The peak memory usage, if available.
    pub memory_peak_bytes: u64,
    /// The memory limit, or the node's total memory.
    pub memory_limit_bytes: u64,
    /// The entries of `memory.stat`.
    pub memory: BTreeMap<String, u64>,
    /// The number of processes and threads.
    pub pids: u64,
    /// The limit on that number, if any.
    pub pids_limit: Option<u64>,
    /// Block I/O by major and minor device number.
    pub disks: BTreeMap<(u32, u32), Traffic>,
    /// Network counters by interface. Empty with host networking.
    pub interfaces: BTreeMap<String, [u64; 8]>,
}

/// A container's I/O on one block device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes that were read.
    pub read_bytes: u64,
    /// Bytes that were written.
    pub written_bytes: u64,
    /// The number of read operations.
    pub reads: u64,
    /// The number of write operations.
    pub writes: u64,
}

/// The part of [`Usage`] that is cheap enough to sample continuously.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counters {
    /// The CPU time since the container started.
    pub cpu: Duration,
    /// Memory in use, without inactive page cache.
    pub working_set_bytes: u64,
}

/// Reads three files per container. Containers without a cgroup are left out.
pub(crate) fn counters(layout: &Layout, ids: &[ContainerId]) -> BTreeMap<ContainerId, Counters> {
    let Ok(hierarchies) = Hierarchies::find() else { return BTreeMap::new() };
    let is_unified = cgroups::is_unified();
    let read = |id: &ContainerId| {
        let files = Files(hierarchies.directories(&layout.container_cgroup(*id)));
        Some((*id, files.counters(is_unified)?))
    };
    ids.iter().filter_map(read).collect()
}

/// How many processes of each container the kernel has killed for lack of memory.
pub(crate) fn oom_kills(layout: &Layout, ids: &[ContainerId]) -> BTreeMap<ContainerId, u64> {
    let Ok(hierarchies) = Hierarchies::find() else { return BTreeMap::new() };
    ids.iter().map(|id| (*id, hierarchies.oom_kills(&layout.container_cgroup(*id)))).collect()
}

/// Samples a container whose PID 1 is `pid`.
pub(crate) fn sample(layout: &Layout, id: ContainerId, pid: u32) -> Usage {
    let cgroup = layout.container_cgroup(id);
    let directories = Hierarchies::find().map(|all| all.directories(&cgroup)).unwrap_or_default();
    let mut usage = Files(directories).usage(cgroups::is_unified());
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    (usage.host_cpu, usage.processors) = host_cpu(&stat);
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let all = values(&memory.replace(':', "")).get("MemTotal").map_or(u64::MAX, |kib| kib * 1_024);
    usage.memory_limit_bytes = usage.memory_limit_bytes.min(all);
    let process = PathBuf::from(format!("/proc/{pid}"));
    let network = |process: &Path| fs::read_link(process.join("ns/net")).ok();
    if network(&process) != network(Path::new("/proc/self")) {
        let text = fs::read_to_string(process.join("net/dev")).unwrap_or_default();
        usage.interfaces = interfaces(&text);
    }
    usage
}

/// A container's directories in all hierarchies.
struct Files(Vec<PathBuf>);

impl Files {
    fn read(&self, name: &str) -> String {
        self.0
            .iter()
            .find_map(|directory| fs::read_to_string(directory.join(name)).ok())
            .unwrap_or_default()
    }

    /// Reads a file with a single number; `max` gives `None`.
    fn number(&self, name: &str) -> Option<u64> {
        self.read(name).trim().parse().ok()
    }

    fn usage(&self, is_unified: bool) -> Usage {
        if is_unified { self.unified() } else { self.legacy() }
    }

    fn counters(&self, is_unified: bool) -> Option<Counters> {
        let field = |file: &str, name: &str| {
            self.read(file).lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok())
        };
        let (cpu, memory, inactive) = if is_unified {
            let cpu = Duration::from_micros(field("cpu.stat", "usage_usec ")?);
            (cpu, "memory.current", "inactive_file ")
        } else {
            let cpu = Duration::from_nanos(self.number("cpuacct.usage")?);
            (cpu, "memory.usage_in_bytes", "total_inactive_file ")
        };
        let inactive = field("memory.stat", inactive).unwrap_or(0);
        let working_set_bytes = self.number(memory).unwrap_or(0).saturating_sub(inactive);
        Some(Counters { cpu, working_set_bytes })
    }

    fn unified(&self) -> Usage {
        let cpu = values(&self.read("cpu.stat"));
        let amount = |name: &str| cpu.get(name).copied().unwrap_or(0);
        let microseconds = |name| Duration::from_micros(amount(name));
        Usage {
            is_unified: true,
            cpu: microseconds("usage_usec"),
            cpu_in_kernel: microseconds("system_usec"),
            cpu_in_user_mode: microseconds("user_usec"),
            periods: amount("nr_periods"),
            throttled_periods: amount("nr_throttled"),
            throttled: microseconds("throttled_usec"),
            memory_bytes: self.number("memory.current").unwrap_or(0),
            memory_peak_bytes: self.number("memory.peak").unwrap_or(0),
            memory_limit_bytes: self.number("memory.max").unwrap_or(u64::MAX),
            memory: values(&self.read("memory.stat")),
            pids: self.number("pids.current").unwrap_or(0),
            pids_limit: self.number("pids.max"),
            disks: disks(&self.read("io.stat")),
            ..Usage::default()
        }
    }

    fn legacy(&self) -> Usage {
        let nanoseconds = |text: &str| Duration::from_nanos(text.parse().unwrap_or(0));
        let (parts, shares) = (values(&self.read("cpuacct.stat")), values(&self.read("cpu.stat")));
        let ticks = |name: &str| {
            let ticks = parts.get(name).copied().unwrap_or(0);
            Duration::from_millis(ticks.saturating_mul(1_000) / TICKS)
        };
        let share = |name: &str| shares.get(name).copied().unwrap_or(0);
        let mut disks = BTreeMap::new();
        let names = ["blkio.throttle.io_service_bytes", "blkio.throttle.io_serviced"];
        for (name, is_bytes) in names.into_iter().zip([true, false]) {
            legacy_disks(&self.read(&format!("{name}_recursive")), is_bytes, &mut disks);
        }
        Usage {
            cpu: nanoseconds(self.read("cpuacct.usage").trim()),
            cpu_in_kernel: ticks("system"),
            cpu_in_user_mode: ticks("user"),
            per_cpu: self
                .read("cpuacct.usage_percpu")
                .split_whitespace()
                .map(nanoseconds)
                .collect(),
            periods: share("nr_periods"),
            throttled_periods: share("nr_throttled"),
            throttled: Duration::from_nanos(share("throttled_time")),
            memory_bytes: self.number("memory.usage_in_bytes").unwrap_or(0),
            memory_peak_bytes: self.number("memory.max_usage_in_bytes").unwrap_or(0),
            memory_limit_bytes: self.number("memory.limit_in_bytes").unwrap_or(u64::MAX),
            memory: values(&self.read("memory.stat")),
            pids: self.number("pids.current").unwrap_or(0),
            pids_limit: self.number("pids.max"),
            disks,
            ..Usage::default()
        }
    }
}

/// Parses `name value` lines.
fn values(text: &str) -> BTreeMap<String, u64> {
    let lines = text.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        Some((fields.next()?.to_owned(), fields.next()?.parse().ok()?))
    });
    lines.collect()
}

/// The total CPU time and the number of CPUs, from `/proc/stat`.
fn host_cpu(stat: &str) -> (Duration, usize) {
    let mut lines = stat.lines().filter(|line| line.starts_with("cpu"));
    let all = lines.next().unwrap_or_default();
    // Guest time comes after these fields and is already included in them.
    let ticks: u64 =
        all.split_whitespace().skip(1).take(7).filter_map(|it| it.parse::<u64>().ok()).sum();
    (Duration::from_millis(ticks.saturating_mul(1_000) / TICKS), lines.count())
}

fn device(text: &str) -> Option<(u32, u32)> {
    let (major, minor) = text.split_once(':')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

/// Parses lines such as `8:0 rbytes=1 wbytes=2 rios=3 wios=4 …`.
fn disks(text: &str) -> BTreeMap<(u32, u32), Traffic> {
    let lines = text.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let device = device(fields.next()?)?;
        let mut traffic = Traffic::default();
        for (name, value) in fields.filter_map(|field| field.split_once('=')) {
            let value = value.parse().unwrap_or(0);
            match name {
                "rbytes" => traffic.read_bytes = value,
                "wbytes" => traffic.written_bytes = value,
                "rios" => traffic.reads = value,
                "wios" => traffic.writes = value,
                _ => {}
            }
        }
        Some((device, traffic))
    });
    lines.take(DEVICES).collect()
}

/// Parses lines such as `8:0 Read 1`.
fn legacy_disks(text: &str, is_bytes: bool, disks: &mut BTreeMap<(u32, u32), Traffic>) {
    for line in text.lines().take(DEVICES * 8) {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let &[number, kind, value] = fields.as_slice() else { continue };
        let (Some(device), Ok(value)) = (device(number), value.parse()) else { continue };
        let traffic: &mut Traffic = disks.entry(device).or_default();
        match (kind, is_bytes) {
            ("Read", true) => traffic.read_bytes = value,
            ("Write", true) => traffic.written_bytes = value,
            ("Read", false) => traffic.reads = value,
            ("Write", false) => traffic.writes = value,
            _ => {}
        }
    }
}

/// Parses `/proc/<pid>/net/dev` into receive and transmit counters: bytes, packets, errors and
/// drops.
fn interfaces(text: &str) -> BTreeMap<String, [u64; 8]> {
    let lines = text.lines().filter_map(|line| {
        let (name, numbers) = line.split_once(':')?;
        let numbers: Vec<u64> =
            numbers.split_whitespace().filter_map(|it| it.parse().ok()).collect();
        let [received, sent] = [numbers.get(..4)?, numbers.get(8..12)?];
        let counts = <[u64; 8]>::try_from([received, sent].concat()).ok()?;
        Some((name.trim().to_owned(), counts)).filter(|(name, _)| name != "lo")
    });
    lines.take(DEVICES).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(files: &[(&str, &str)], is_unified: bool) -> Usage {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            fs::write(directory.path().join(name), text).unwrap();
        }
        Files(vec!["/proc/self/missing".into(), directory.path().to_owned()]).usage(is_unified)
    }

    #[test]
    fn cgroup_v1_and_v2_give_the_same_usage() {
        let traffic = Traffic { read_bytes: 4_096, written_bytes: 8_192, reads: 1, writes: 2 };
        let unified = usage(
            &[
                ("cpu.stat", "usage_usec 3000\nuser_usec 2000\nsystem_usec 1000\nnr_throttled 4\n"),
                ("memory.current", "5000\n"),
                ("memory.max", "max\n"),
                ("memory.stat", "anon 1\ninactive_file 2\n"),
                ("pids.current", "3\n"),
                ("pids.max", "max\n"),
                ("io.stat", "8:0 rbytes=4096 wbytes=8192 rios=1 wios=2 dbytes=0 dios=0\n"),
            ],
            true,
        );
        let legacy = usage(
            &[
                ("cpuacct.usage", "3000000\n"),
                ("cpuacct.usage_percpu", "1000000 2000000 \n"),
                ("cpu.stat", "nr_periods 9\nnr_throttled 4\nthrottled_time 7\n"),
                ("memory.usage_in_bytes", "5000\n"),
                ("memory.stat", "total_inactive_file 2\n"),
                ("pids.current", "3\n"),
                ("pids.max", "100\n"),
                (
                    "blkio.throttle.io_service_bytes_recursive",
                    "8:0 Read 4096\n8:0 Write 8192\nTotal 9\n",
                ),
                ("blkio.throttle.io_serviced_recursive", "8:0 Read 1\n8:0 Write 2\n"),
            ],
            false,
        );
        for usage in [&unified, &legacy] {
            assert_eq!(
                (usage.cpu, usage.memory_bytes, usage.pids),
                (Duration::from_millis(3), 5_000, 3)
            );
            assert_eq!(usage.disks, BTreeMap::from([((8, 0), traffic)]));
            assert_eq!((usage.throttled_periods, usage.memory_limit_bytes), (4, u64::MAX));
        }
        assert_eq!((unified.pids_limit, legacy.pids_limit), (None, Some(100)));
        assert_eq!((unified.memory["inactive_file"], legacy.per_cpu.len()), (2, 2));
    }

    #[test]
    fn counters_exclude_inactive_cache_in_both_cgroup_versions() {
        let directory = tempfile::tempdir().unwrap();
        let files = Files(vec![directory.path().to_owned()]);
        assert_eq!((files.counters(true), files.counters(false)), (None, None));
        for (name, text) in [
            ("cpu.stat", "usage_usec 3000\n"),
            ("cpuacct.usage", "3000000\n"),
            ("memory.current", "50\n"),
            ("memory.usage_in_bytes", "60\n"),
            ("memory.stat", "inactive_file 10\ntotal_inactive_file 20\n"),
        ] {
            fs::write(directory.path().join(name), text).unwrap();
        }
        let expected = Some(Counters { cpu: Duration::from_millis(3), working_set_bytes: 40 });
        assert_eq!((files.counters(true), files.counters(false)), (expected, expected));
    }

    #[test]
    fn malformed_values_are_ignored() {
        let empty = Usage { is_unified: true, memory_limit_bytes: u64::MAX, ..Usage::default() };
        assert_eq!(
            usage(&[("cpu.stat", "usage_usec"), ("io.stat", "8 rbytes\nx:y z=1")], true),
            empty
        );
        assert_eq!(host_cpu(""), (Duration::ZERO, 0));
        assert!(interfaces("eth0: 1 2 3\nInter-| Receive\n").is_empty());
    }

    #[test]
    fn the_node_and_its_interfaces_are_read() {
        let stat = "cpu  100 0 100 800 0 0 0 0 50 0\ncpu0 50 0 50 400 0 0 0\ncpu1 50 0 50 400 0 0 0\nintr 1\n";
        assert_eq!(host_cpu(stat), (Duration::from_secs(10), 2));
        let text = "Inter-|   Receive\n face |bytes packets\n    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n  eth0: 10 2 3 4 0 0 0 0 50 6 7 8 0 0 0 0\n";
        assert_eq!(
            interfaces(text),
            BTreeMap::from([("eth0".to_owned(), [10, 2, 3, 4, 50, 6, 7, 8])])
        );
    }
}
