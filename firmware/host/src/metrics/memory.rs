//! Memory metrics from `/proc/meminfo`.

use bramble_cluster::{Metric, to_f64};

/// The maximum number of lines. Kernels have about sixty.
const LINES_MAX: usize = 128;

pub(super) fn memory(meminfo: &str) -> Vec<Metric> {
    let metrics = meminfo.lines().take(LINES_MAX).filter_map(|line| {
        let (name, value) = line.split_once(':')?;
        let mut fields = value.split_ascii_whitespace();
        let number: u64 = fields.next()?.parse().ok()?;
        let (factor, unit) = if fields.next() == Some("kB") { (1_024, "_bytes") } else { (1, "") };
        // `Active(anon)` is `Active_anon`.
        let name = name.trim_end_matches(')').replace('(', "_");
        let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let help = format!("{name} from /proc/meminfo.");
        let metric = Metric::gauge(format!("node_memory_{name}{unit}"), &help);
        is_name.then(|| metric.with(&[], to_f64(number.saturating_mul(factor))))
    });
    metrics.collect()
}
