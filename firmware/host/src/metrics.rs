//! Host metrics under node_exporter's names, which existing dashboards expect. Metrics that the
//! kernel lacks are omitted.

mod cpu;
mod disks;
mod interfaces;
mod memory;

use std::{
    fs,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use bramble_cluster::Metric;
use nix::sys::utsname::uname;

use crate::board::Sources;

/// Collects all metrics. `hostname` is the node's name in the cluster, and `data` its data
/// directory. Container interfaces, whose names start with `veth_prefix`, are omitted.
pub fn metrics(sources: &Sources, hostname: &str, data: &Path, veth_prefix: &str) -> Vec<Metric> {
    let read = |name: &str| fs::read_to_string(sources.proc.join(name)).unwrap_or_default();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let clock = Metric::gauge("node_time_seconds", "System time in seconds since the Unix epoch.");
    let mut metrics = vec![system(hostname), clock.with(&[], now.as_secs_f64())];
    metrics.extend(cpu::times(&read("stat")));
    metrics.extend(cpu::load(&read("loadavg")));
    for (resource, text) in ["cpu", "io", "irq", "memory"].map(|it| (it, format!("pressure/{it}")))
    {
        metrics.extend(cpu::pressure(resource, &read(&text)));
    }
    metrics.extend(memory::memory(&read("meminfo")));
    metrics.extend(disks::traffic(&read("diskstats")));
    metrics.extend(disks::file_systems(&read("self/mounts"), data));
    metrics.extend(interfaces::traffic(&read("net/dev"), veth_prefix));
    if let Some(percent) = crate::card_wear(sources) {
        let wear = Metric::gauge("bramble_card_wear_ratio", "The used share of the eMMC's life.");
        metrics.push(wear.with(&[], f64::from(percent) / 100.0));
    }
    metrics.retain(|metric| !metric.samples.is_empty());
    metrics
}

fn system(hostname: &str) -> Metric {
    let metric = Metric::gauge("node_uname_info", "System information from uname.");
    let Ok(system) = uname() else { return metric };
    let text = |text: &std::ffi::OsStr| text.to_string_lossy().into_owned();
    let labels = [
        ("sysname", text(system.sysname())),
        ("release", text(system.release())),
        ("version", text(system.version())),
        ("machine", text(system.machine())),
        ("nodename", hostname.to_owned()),
        ("domainname", "(none)".to_owned()),
    ];
    metric.with(&labels.each_ref().map(|(name, value)| (*name, value.as_str())), 1.0)
}

#[cfg(test)]
mod tests;
