//! Disk I/O and file system usage metrics.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use bramble_cluster::{Metric, to_f64};
use rustix::fs::{StatVfsMountFlags, statvfs};

/// The maximum number of reported disks and file systems.
const DISKS_MAX: usize = 64;
/// The sector size in `/proc/diskstats`, regardless of the physical one.
const SECTOR: f64 = 512.0;
/// Each counter's name, help text, column and scale factor.
const COLUMNS: [(&str, &str, usize, f64); 7] = [
    ("reads_completed", "Reads completed.", 3, 1.0),
    ("read_bytes", "Bytes read.", 5, SECTOR),
    ("read_time_seconds", "Seconds spent reading.", 6, 1e-3),
    ("writes_completed", "Writes completed.", 7, 1.0),
    ("written_bytes", "Bytes written.", 9, SECTOR),
    ("write_time_seconds", "Seconds spent writing.", 10, 1e-3),
    ("io_time_seconds", "Seconds spent doing I/O.", 12, 1e-3),
];

/// Parses `/proc/diskstats`, omitting partitions and virtual devices.
pub(super) fn traffic(diskstats: &str) -> Vec<Metric> {
    let lines = diskstats.lines().map(|line| line.split_ascii_whitespace().collect::<Vec<_>>());
    let disks: Vec<Vec<&str>> = lines
        .filter(|line| line.get(2).is_some_and(|name| is_disk(name)))
        .take(DISKS_MAX)
        .collect();
    let metrics = COLUMNS.iter().map(|(name, help, column, factor)| {
        let mut metric = Metric::counter(format!("node_disk_{name}_total"), help);
        for disk in &disks {
            let number = disk.get(*column).and_then(|number| number.parse().ok());
            let Some(number) = number else { continue };
            metric.add(&[("device", disk[2])], to_f64(number) * factor);
        }
        metric
    });
    metrics.collect()
}

/// `mmcblk0` and `sda` are disks; `mmcblk0p4`, `sda1` and `loop0` are not.
fn is_disk(name: &str) -> bool {
    let kind = name.trim_end_matches(|character: char| character.is_ascii_digit());
    let has_number = kind.len() < name.len();
    if ["mmcblk", "nvme"].iter().any(|prefix| name.starts_with(prefix)) {
        return !kind.ends_with('p') && !name.contains("boot");
    }
    let is_numbered = ["sd", "vd", "hd", "xvd"].iter().any(|prefix| name.starts_with(prefix));
    let is_partition = is_numbered && has_number;
    !is_partition && !["loop", "ram", "zram", "fd", "sr"].contains(&kind)
}

/// A mounted file system.
struct FileSystem<'a> {
    device: &'a str,
    kind: &'a str,
    mount_point: PathBuf,
}

/// Metrics of local file systems. Network mounts are omitted, because a dead server would block.
///
/// Dashboards expect the main disk at `/`, or at `/rootfs` for a containerized node_exporter. The
/// data file system is therefore also reported there, unless another one is.
pub(super) fn file_systems(mounts: &str, data: &Path) -> Vec<Metric> {
    let mut found: Vec<FileSystem<'_>> = Vec::new();
    let mut devices = BTreeSet::new();
    let all: Vec<FileSystem<'_>> = mounts.lines().filter_map(parse_mount).collect();
    let data_mount = all.iter().filter(|it| data.starts_with(&it.mount_point));
    let data_mount = data_mount
        .max_by_key(|it| it.mount_point.components().count())
        .map(|it| (it.device, it.kind));
    let on_disks = all.into_iter().filter(|it| it.device.starts_with("/dev/"));
    found.extend(on_disks.filter(|it| devices.insert(it.device)).take(DISKS_MAX));
    for mount_point in ["/", "/rootfs"] {
        let exists = found.iter().any(|it| it.mount_point == Path::new(mount_point));
        if let Some((device, kind)) = data_mount.filter(|_| !exists) {
            found.push(FileSystem { device, kind, mount_point: mount_point.into() });
        }
    }
    let mut metrics = [
        ("size_bytes", "File system size in bytes."),
        ("free_bytes", "Free space in bytes."),
        ("avail_bytes", "Space available to non-root users in bytes."),
        ("files", "Total inodes."),
        ("files_free", "Free inodes."),
        ("readonly", "Whether the file system is read-only."),
    ]
    .map(|(name, help)| Metric::gauge(format!("node_filesystem_{name}"), help));
    for FileSystem { device, kind, mount_point } in found {
        let is_alias = data_mount == Some((device, kind))
            && ["/", "/rootfs"].map(Path::new).contains(&&*mount_point);
        let Ok(stats) = statvfs(if is_alias { data } else { &mount_point }) else { continue };
        let mount_point = mount_point.to_string_lossy();
        let labels = [("device", device), ("fstype", kind), ("mountpoint", &*mount_point)];
        let bytes = |blocks: u64| to_f64(blocks.saturating_mul(stats.f_frsize));
        let is_read_only = stats.f_flag.contains(StatVfsMountFlags::RDONLY);
        let values = [
            bytes(stats.f_blocks),
            bytes(stats.f_bfree),
            bytes(stats.f_bavail),
            to_f64(stats.f_files),
            to_f64(stats.f_ffree),
            f64::from(u8::from(is_read_only)),
        ];
        metrics.iter_mut().zip(values).for_each(|(metric, value)| metric.add(&labels, value));
    }
    metrics.into()
}

/// A line of `/proc/self/mounts`.
fn parse_mount(line: &str) -> Option<FileSystem<'_>> {
    let mut fields = line.split(' ');
    let (device, mount_point, kind) = (fields.next()?, fields.next()?, fields.next()?);
    // The kernel escapes spaces in octal.
    let mount_point = mount_point.replace("\\040", " ").into();
    Some(FileSystem { device, kind, mount_point })
}
