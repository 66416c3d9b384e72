//! What the kernel shows of a node's hardware, for the verification table of `bramble doctor`.
//!
//! Users publish this table, so it has no serial numbers, addresses or network names.

mod missing;

use std::{
    fs,
    path::{Path, PathBuf},
};

use bramble_cluster::chain;

pub use self::missing::missing_devices;
use crate::{
    Sensors, SystemPaths,
    board::text,
    boot::Report,
    disk::number,
    mailbox::{Mailbox, MailboxError, Throttled, is_raspberry_pi},
    profile,
};

/// The rows of the table, in order.
const PROBES: &[(&str, Probe)] = &[
    ("Model and revision", model),
    ("CPUs and memory", memory),
    ("Bootloader", bootloader),
    ("Boot medium and slot", boot_medium),
    ("Data partition", data_partition),
    ("CPU frequency", cpu_frequency),
    ("Temperature", temperature),
    ("Firmware mailbox and throttling", throttling),
    ("Status LED", led),
    ("Fan", fan),
    ("Watchdog", watchdog),
    ("Ethernet", |node| links(node, false)),
    ("Wi-Fi", |node| links(node, true)),
    ("Bluetooth", |node| listed(names(&node.sys("class/bluetooth"), "hci"))),
    ("GPU (/dev/dri)", |node| listed(names(&node.paths.dev.join("dri"), ""))),
    ("TUN device", |node| node.required(listed(names(&node.paths.dev.join("net"), "tun")))),
    ("I2C", |node| listed(names(&node.paths.dev, "i2c-"))),
    ("SPI", |node| listed(names(&node.paths.dev, "spidev"))),
    ("GPIO", |node| node.required(listed(names(&node.paths.dev, "gpiochip")))),
    ("Panic log (pstore)", pstore),
    ("Devices without a driver", unbound_devices),
];

/// The buses on which a device without a driver is unusable.
const BUSES: [&str; 7] = ["amba", "i2c", "pci", "platform", "sdio", "serial", "spi"];
/// The most items that one row lists.
const ITEMS_MAX: usize = 64;

/// One row of the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// The component.
    pub name: &'static str,
    /// How to judge `detail`.
    pub status: Status,
    /// What the kernel shows.
    pub detail: String,
}

/// The state of a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The kernel shows it.
    Detected,
    /// The kernel does not show it, and it is optional on this node.
    Absent,
    /// It reports a fault, or a Raspberry Pi appliance lacks it.
    Problem,
}

type Probe = fn(&Node<'_>) -> Outcome;
type Outcome = (Status, String);

struct Node<'a> {
    paths: &'a SystemPaths,
    boot: Option<&'a Report>,
    is_pi_appliance: bool,
    /// `None` on a Linux host, whose firmware belongs to its own operating system.
    throttled: Option<Result<Throttled, MailboxError>>,
}

/// Probes the hardware below `paths`. `boot` is an appliance's boot report. Blocks.
pub fn observe(paths: &SystemPaths, boot: Option<&Report>) -> Vec<Observation> {
    observe_with(paths, boot, boot.map(|_| Mailbox::open(&paths.sources)?.throttled()))
}

/// Whether QEMU provides this board. Its Raspberry Pi is recognized by the name of the SD card.
pub fn is_emulated(paths: &SystemPaths) -> bool {
    let profile = profile::of_this_board(&paths.sources);
    let disks = self::paths(&paths.sources.sys.join("block"), "mmcblk");
    let mut cards = disks.filter_map(|disk| text(&disk.join("device/name")));
    let vendor = text(&paths.sources.sys.join("class/dmi/id/sys_vendor"));
    profile.is_some_and(|profile| profile.name.contains("QEMU"))
        || vendor.is_some_and(|vendor| vendor == "QEMU")
        || cards.any(|name| name == "QEMU!")
}

fn observe_with(
    paths: &SystemPaths,
    boot: Option<&Report>,
    throttled: Option<Result<Throttled, MailboxError>>,
) -> Vec<Observation> {
    let is_pi = is_raspberry_pi(&paths.sources);
    let node = Node { paths, boot, is_pi_appliance: is_pi && boot.is_some(), throttled };
    let observe = |&(name, probe): &(&'static str, Probe)| {
        let (status, detail) = probe(&node);
        Observation { name, status, detail }
    };
    PROBES.iter().map(observe).collect()
}

impl Node<'_> {
    fn sys(&self, path: &str) -> PathBuf {
        self.paths.sources.sys.join(path)
    }

    fn tree(&self, property: &str) -> PathBuf {
        self.paths.sources.proc.join("device-tree").join(property)
    }

    /// A device tree property of one cell.
    fn cell(&self, property: &str) -> Option<u32> {
        fs::read(self.tree(property)).ok()?.try_into().ok().map(u32::from_be_bytes)
    }

    /// Marks a component that the image provides on every Raspberry Pi.
    fn required(&self, (status, detail): Outcome) -> Outcome {
        let is_missing = status == Status::Absent && self.is_pi_appliance;
        (if is_missing { Status::Problem } else { status }, detail)
    }
}

fn model(node: &Node<'_>) -> Outcome {
    let revision = node.cell("system/linux,revision").map(|code| format!("revision code {code:x}"));
    listed(crate::model(&node.paths.sources).into_iter().chain(revision))
}

fn memory(node: &Node<'_>) -> Outcome {
    listed(crate::resources(&node.paths.sources).ok().map(|resources| {
        let cpus = resources.nano_cpus / 1_000_000_000;
        format!("{cpus} CPUs, {} MiB", resources.memory_bytes >> 20)
    }))
}

fn bootloader(node: &Node<'_>) -> Outcome {
    let version = text(&node.tree("chosen/bootloader/version"));
    let version = version.or_else(|| text(&node.sys("class/dmi/id/bios_version")));
    let built = node.cell("chosen/bootloader/build-timestamp");
    listed(version.into_iter().chain(built.map(|seconds| format!("build timestamp {seconds}"))))
}

fn boot_medium(node: &Node<'_>) -> Outcome {
    let mode = node.cell("chosen/bootloader/boot-mode").map(|mode| match mode {
        1 => "SD card or eMMC".to_owned(),
        2 | 7 => "network".to_owned(),
        4 | 5 => "USB".to_owned(),
        6 => "NVMe".to_owned(),
        other => format!("boot mode {other}"),
    });
    let partition = node.cell("chosen/bootloader/partition").map(|it| format!("partition {it}"));
    let is_tryboot = node.cell("chosen/bootloader/tryboot") == Some(1);
    let disk = node.boot.and_then(|boot| Some(boot.disk.as_ref()?.display().to_string()));
    let slot = node.boot.and_then(|boot| Some(format!("slot {}", boot.slot?)));
    let parts = [mode, partition, is_tryboot.then(|| "tryboot".to_owned()), disk, slot];
    node.required(listed(parts.into_iter().flatten()))
}

fn data_partition(node: &Node<'_>) -> Outcome {
    let Some(boot) = node.boot else { return absent("not an appliance") };
    if boot.data_is_temporary {
        return (Status::Problem, "not mounted: data is kept in memory".to_owned());
    }
    let mebibytes = |device: &str| {
        number(&node.sys(&format!("class/block/{device}/size"))).map(|sectors| sectors / 2_048)
    };
    let sizes = boot.disk.as_ref().and_then(|disk| {
        let disk = disk.file_name()?.to_str()?;
        let data = mebibytes(&format!("{disk}p4")).or_else(|| mebibytes(&format!("{disk}4")))?;
        Some(format!("{data} MiB of a disk of {} MiB", mebibytes(disk)?))
    });
    listed(["mounted".to_owned()].into_iter().chain(sizes))
}

fn cpu_frequency(node: &Node<'_>) -> Outcome {
    let describe = |policy: PathBuf| {
        let megahertz = |file| number(&policy.join(file)).map(|kilohertz| kilohertz / 1_000);
        Some(format!(
            "{} MHz of {} MHz ({}, {})",
            megahertz("scaling_cur_freq")?,
            megahertz("cpuinfo_max_freq")?,
            text(&policy.join("scaling_driver"))?,
            text(&policy.join("scaling_governor"))?,
        ))
    };
    let policies = paths(&node.sys("devices/system/cpu/cpufreq"), "policy");
    node.required(listed_or(policies.filter_map(describe), "no frequency policy"))
}

fn temperature(node: &Node<'_>) -> Outcome {
    let readings = Sensors::new(node.paths.sources.clone(), node.paths.data.clone()).read();
    let celsius = readings.temperature_millicelsius.map(|it| f64::from(it) / 1_000.0);
    node.required(listed_or(celsius.map(|it| format!("{it:.1} °C")), "no sensor"))
}

fn throttling(node: &Node<'_>) -> Outcome {
    match &node.throttled {
        None => absent("not an appliance"),
        Some(Err(error)) => node.required(absent(&chain(error))),
        Some(Ok(throttled)) => match throttled.problems().as_slice() {
            [] => (Status::Detected, "no undervoltage or throttling since boot".to_owned()),
            problems => (Status::Problem, problems.join("; ")),
        },
    }
}

fn led(node: &Node<'_>) -> Outcome {
    let profile = profile::of_this_board(&node.paths.sources);
    let Some(name) = profile.and_then(|profile| profile.leds.status.as_deref()) else {
        return absent("none in the board's profile");
    };
    let triggers = text(&node.sys("class/leds").join(name).join("trigger"));
    let active = triggers.as_deref().and_then(|it| it.split(['[', ']']).nth(1));
    node.required(listed(active.map(|trigger| format!("{name}, trigger {trigger}"))))
}

fn fan(node: &Node<'_>) -> Outcome {
    let describe = |device: PathBuf| {
        let kind = text(&device.join("type")).filter(|it| it.to_lowercase().contains("fan"))?;
        let state = |file| number(&device.join(file));
        Some(format!("{kind} at level {} of {}", state("cur_state")?, state("max_state")?))
    };
    listed(paths(&node.sys("class/thermal"), "cooling_device").filter_map(describe))
}

fn watchdog(node: &Node<'_>) -> Outcome {
    let describe = |device: PathBuf| {
        let read = |file| text(&device.join(file));
        let timeout = read("timeout").map(|seconds| format!("timeout {seconds} s"));
        let parts = [read("identity").or_else(|| Some(name(&device))), read("state"), timeout];
        Vec::from_iter(parts.into_iter().flatten()).join(", ")
    };
    node.required(listed(paths(&node.sys("class/watchdog"), "watchdog").map(describe)))
}

/// Physical interfaces by driver: their names may contain a MAC address.
fn links(node: &Node<'_>, is_wireless: bool) -> Outcome {
    let describe = |interface: PathBuf| {
        let driver = name(&fs::read_link(interface.join("device/driver")).ok()?);
        let state = text(&interface.join("operstate"))?;
        let speed = number(&interface.join("speed")).map(|it| format!(" at {it} Mbit/s"));
        Some(format!("{driver}: link {state}{}", speed.unwrap_or_default()))
    };
    let interfaces = paths(&node.sys("class/net"), "");
    let of_kind = interfaces.filter(|it| it.join("phy80211").exists() == is_wireless);
    listed(of_kind.filter_map(describe))
}

fn pstore(node: &Node<'_>) -> Outcome {
    let backend = text(&node.sys("module/pstore/parameters/backend"));
    node.required(listed_or(backend.filter(|name| name != "(null)"), "no backend"))
}

/// Some devices never have a driver, so this row is not a fault.
fn unbound_devices(node: &Node<'_>) -> Outcome {
    let identify = |device: PathBuf| {
        let compatible = text(&device.join("of_node/compatible"));
        let first = compatible.and_then(|names| names.split('\0').next().map(str::to_owned));
        let id = |file| text(&device.join(file)).map(|id| id.replace("0x", ""));
        first.or_else(|| Some(format!("{}:{}", id("vendor")?, id("device")?)))
    };
    let devices = BUSES.iter().flat_map(|bus| paths(&node.sys(&format!("bus/{bus}/devices")), ""));
    // An I2C adapter is listed on its bus with its controller's node, and never has a driver.
    let devices = devices.filter(|device| !name(device).starts_with("i2c-"));
    let unbound = devices.filter(|device| device.join("driver").symlink_metadata().is_err());
    listed_or(std::collections::BTreeSet::from_iter(unbound.filter_map(identify)), "none")
}

fn absent(reason: &str) -> Outcome {
    (Status::Absent, reason.to_owned())
}

fn listed(items: impl IntoIterator<Item = String>) -> Outcome {
    listed_or(items, "not found")
}

fn listed_or(items: impl IntoIterator<Item = String>, otherwise: &str) -> Outcome {
    let mut items = Vec::from_iter(items);
    if items.len() > ITEMS_MAX {
        let more = items.split_off(ITEMS_MAX).len();
        items.push(format!("and {more} more"));
    }
    if items.is_empty() { absent(otherwise) } else { (Status::Detected, items.join("; ")) }
}

/// The entries of a directory whose names start with `prefix`, sorted.
fn paths(directory: &Path, prefix: &str) -> std::vec::IntoIter<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.retain(|path| name(path).starts_with(prefix));
    paths.sort();
    paths.into_iter()
}

fn names(directory: &Path, prefix: &str) -> Vec<String> {
    paths(directory, prefix).map(|path| name(&path)).collect()
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests;
