use std::path::Path;

use bramble_cluster::Metric;

use super::{cpu, disks, interfaces, memory, metrics};
use crate::Sources;

/// The value of a sample with these labels.
fn value(metrics: &[Metric], name: &str, labels: &[(&str, &str)]) -> Option<f64> {
    let metric = metrics.iter().find(|metric| metric.name == name)?;
    let has_labels = |all: &[(String, String)]| {
        labels.iter().all(|(name, value)| all.iter().any(|it| (&*it.0, &*it.1) == (*name, *value)))
    };
    Some(metric.samples.iter().find(|sample| has_labels(&sample.labels))?.value)
}

#[test]
fn metrics_use_the_nodes_name_in_the_cluster() {
    let found = metrics(&Sources::default(), "pi-7", Path::new("/"), "brv-");
    assert_eq!(value(&found, "node_uname_info", &[("nodename", "pi-7")]), Some(1.0));
    for name in ["node_cpu_seconds_total", "node_load1", "node_memory_MemTotal_bytes"] {
        assert!(value(&found, name, &[]).is_some(), "{name}");
    }
    let size =
        |mount_point| value(&found, "node_filesystem_size_bytes", &[("mountpoint", mount_point)]);
    assert!(size("/").is_some_and(|size| size > 0.0) && size("/") == size("/rootfs"));
}

#[test]
fn the_kernels_units_become_seconds_and_bytes() {
    let stat = "cpu  9 9\ncpu0 100 0 50 800 0 0 0 0 50 0\nctxt 7\nbtime 1767225600\n";
    let times = cpu::times(stat);
    let idle = [("cpu", "0"), ("mode", "idle")];
    assert_eq!(value(&times, "node_cpu_seconds_total", &idle), Some(8.0));
    assert_eq!(times[0].samples.len(), 8, "the aggregate line is skipped");
    assert_eq!(value(&times, "node_boot_time_seconds", &[]), Some(1_767_225_600.0));
    let text =
        "some avg10=0.00 avg60=0.00 avg300=0.00 total=2500000\nfull avg10=0.00 total=500000\n";
    let waits = cpu::pressure("io", text);
    assert_eq!(value(&waits, "node_pressure_io_waiting_seconds_total", &[]), Some(2.5));
    assert_eq!(value(&waits, "node_pressure_io_stalled_seconds_total", &[]), Some(0.5));
    let found =
        memory::memory("MemFree: 2 kB\nActive(anon): 1 kB\nHugePages_Total: 3\nb\"d: 1 kB\n");
    assert_eq!(value(&found, "node_memory_Active_anon_bytes", &[]), Some(1_024.0));
    assert_eq!(value(&found, "node_memory_HugePages_Total", &[]), Some(3.0));
    assert_eq!(found.len(), 3);
}

#[test]
fn disks_are_reported_without_their_partitions() {
    let line = |name: &str| format!(" 179 0 {name} 1 0 8 20 3 0 16 40 0 50 60\n");
    let names =
        ["mmcblk0", "mmcblk0p4", "mmcblk0boot0", "sda", "sda1", "loop0", "nvme0n1", "zram0"];
    let found = disks::traffic(&names.map(line).concat());
    let devices: Vec<&str> = found[0].samples.iter().map(|it| it.labels[0].1.as_str()).collect();
    assert_eq!(devices, ["mmcblk0", "sda", "nvme0n1"]);
    let card = [("device", "mmcblk0")];
    assert_eq!(value(&found, "node_disk_written_bytes_total", &card), Some(8_192.0));
    assert_eq!(value(&found, "node_disk_io_time_seconds_total", &card), Some(0.05));
}

#[test]
fn an_appliance_reports_its_data_partition_as_the_root() {
    let directory = tempfile::tempdir().expect("create the directory");
    let mount_point = directory.path().to_string_lossy().into_owned();
    let mounts = format!(
        "none / rootfs rw 0 0\n/dev/mmcblk0p4 {mount_point} ext4 rw 0 0\nnas:/films /films nfs rw 0 0\n"
    );
    let found = disks::file_systems(&mounts, directory.path());
    for mount_point in ["/", "/rootfs", &mount_point] {
        let labels =
            [("mountpoint", mount_point), ("fstype", "ext4"), ("device", "/dev/mmcblk0p4")];
        assert!(value(&found, "node_filesystem_avail_bytes", &labels).is_some(), "{mount_point}");
    }
    assert_eq!(found[0].samples.len(), 3, "network mounts are skipped");
}

#[test]
fn both_directions_are_counted_and_invalid_values_skipped() {
    let text = "Inter-| Receive\n face |bytes\n  eth0: 10 2 3 4 0 0 0 0 50 6 7 8 0 0 0 0\n lo: 1\n brv-1: 1 2\n";
    let found = interfaces::traffic(text, "brv-");
    assert_eq!(found[0].samples.len(), 2, "container interfaces are skipped");
    let device = [("device", "eth0")];
    assert_eq!(value(&found, "node_network_receive_bytes_total", &device), Some(10.0));
    assert_eq!(value(&found, "node_network_transmit_drop_total", &device), Some(8.0));
    let nonsense = "x y z\ncpu0 a b\n:::\nsome total=x\n9 9 sda x\n";
    for found in [
        cpu::times(nonsense),
        cpu::load(nonsense),
        cpu::pressure("io", nonsense),
        memory::memory(nonsense),
        disks::traffic(nonsense),
        interfaces::traffic(nonsense, "brv-"),
    ] {
        assert!(found.iter().all(|metric| metric.samples.is_empty()), "{found:?}");
    }
}
