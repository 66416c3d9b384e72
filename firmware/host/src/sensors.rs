//! Sensor readings.

use std::{fs, path::PathBuf};

use bramble_cluster::SensorReadings;

use crate::{
    board::{Sources, kibibytes, uptime},
    mailbox::Mailbox,
};

/// Reads the sensors. CPU load is averaged since the previous reading.
#[derive(Debug)]
pub struct Sensors {
    sources: Sources,
    /// The directory whose file system usage is reported.
    data: PathBuf,
    /// The CPU's thermal zone, found once.
    thermal_zone: Option<PathBuf>,
    /// The fallback temperature source: some kernels have no thermal zone for a Raspberry Pi.
    firmware: Option<Mailbox>,
    cpu_time: Option<CpuTime>,
}

/// The total CPU time of all cores since boot, in kernel ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CpuTime {
    busy: u64,
    total: u64,
}

/// A lower bound for flash wear, in percent. eMMC reports it in steps of 10 % for two cell types;
/// SD cards do not report it.
pub fn card_wear(sources: &Sources) -> Option<u8> {
    let life_time = |card| {
        std::fs::read_to_string(sources.sys.join(format!("block/mmcblk{card}/device/life_time")))
    };
    let life_time = (0..3).find_map(|card| life_time(card).ok())?;
    let tenth = |field: &str| u8::from_str_radix(field.strip_prefix("0x")?, 16).ok();
    Some(life_time.split_whitespace().filter_map(tenth).max()?.checked_sub(1)?.min(10) * 10)
}

impl Sensors {
    /// Sensors of the machine at `sources`, and of the file system that holds `data`.
    pub fn new(sources: Sources, data: PathBuf) -> Self {
        let thermal_zone = find_thermal_zone(&sources);
        let cpu_time = read_cpu_time(&sources);
        let firmware = Mailbox::open(&sources).ok();
        Self { sources, data, thermal_zone, firmware, cpu_time }
    }

    /// Takes a reading. Unavailable values are zero or `None`.
    pub fn read(&mut self) -> SensorReadings {
        let before = self.cpu_time;
        self.cpu_time = read_cpu_time(&self.sources);
        let cpu_permille = match (before, self.cpu_time) {
            (Some(before), Some(now)) => load_permille(before, now),
            _ => 0,
        };
        let meminfo = fs::read_to_string(self.sources.proc.join("meminfo")).unwrap_or_default();
        let memory_total_bytes = kibibytes(&meminfo, "MemTotal:").unwrap_or(0);
        let memory_free_bytes = kibibytes(&meminfo, "MemAvailable:").unwrap_or(memory_total_bytes);
        let (disk_used_bytes, disk_total_bytes) = self.disk();
        SensorReadings {
            cpu_permille,
            memory_used_bytes: memory_total_bytes.saturating_sub(memory_free_bytes),
            memory_total_bytes,
            temperature_millicelsius: self.temperature(),
            disk_used_bytes,
            disk_total_bytes,
            uptime: uptime(&self.sources).unwrap_or_default(),
        }
    }

    fn temperature(&self) -> Option<i32> {
        match &self.thermal_zone {
            Some(path) => fs::read_to_string(path).ok()?.trim().parse().ok(),
            None => self.firmware.as_ref()?.temperature().ok(),
        }
    }

    fn disk(&self) -> (u64, u64) {
        let Ok(space) = rustix::fs::statvfs(&self.data) else { return (0, 0) };
        let total = space.f_blocks.saturating_mul(space.f_frsize);
        let free = space.f_bfree.saturating_mul(space.f_frsize);
        (total.saturating_sub(free), total)
    }
}

/// The CPU's thermal zone, or else the first one.
fn find_thermal_zone(sources: &Sources) -> Option<PathBuf> {
    let directory = fs::read_dir(sources.sys.join("class/thermal")).ok()?;
    let mut zones: Vec<PathBuf> = directory
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.join("temp").exists())
        .collect();
    zones.sort();
    let is_cpu = |zone: &&PathBuf| {
        let kind = fs::read_to_string(zone.join("type")).unwrap_or_default();
        kind.contains("cpu") || kind.contains("x86_pkg")
    };
    let zone = zones.iter().find(is_cpu).or_else(|| zones.first())?;
    Some(zone.join("temp"))
}

fn read_cpu_time(sources: &Sources) -> Option<CpuTime> {
    parse_cpu_time(&fs::read_to_string(sources.proc.join("stat")).ok()?)
}

/// Parses the first line of `/proc/stat`: user, nice, system, idle, iowait, irq, softirq and steal.
/// The remaining columns are already included in user time (proc_stat(5)).
fn parse_cpu_time(stat: &str) -> Option<CpuTime> {
    let line = stat.lines().next()?.strip_prefix("cpu ")?;
    let times: Vec<u64> =
        line.split_ascii_whitespace().take(8).map_while(|field| field.parse().ok()).collect();
    let total = times.iter().sum();
    let idle = times.get(3)? + times.get(4).unwrap_or(&0);
    Some(CpuTime { busy: total - idle, total })
}

fn load_permille(before: CpuTime, now: CpuTime) -> u32 {
    let total = now.total.saturating_sub(before.total);
    let busy = now.busy.saturating_sub(before.busy).min(total);
    let permille = busy.saturating_mul(1000).checked_div(total).unwrap_or(0);
    u32::try_from(permille).unwrap_or(1000)
}

#[cfg(test)]
mod tests;
