//! Network interface metrics.

use bramble_cluster::{Metric, to_f64};

/// The maximum number of reported interfaces.
const INTERFACES_MAX: usize = 256;
/// The receive columns of `/proc/net/dev`. The transmit columns are eight further on.
const COLUMNS: [(&str, &str, usize); 4] = [
    ("bytes", "Bytes", 0),
    ("packets", "Packets", 1),
    ("errs", "Packet errors", 2),
    ("drop", "Dropped packets", 3),
];

/// Parses `/proc/net/dev`, omitting interfaces whose names start with `veth_prefix`.
pub(super) fn traffic(text: &str, veth_prefix: &str) -> Vec<Metric> {
    let interfaces: Vec<(&str, Vec<u64>)> = text
        .lines()
        .filter_map(|line| {
            let (name, numbers) = line.split_once(':')?;
            let numbers = numbers.split_ascii_whitespace().map_while(|it| it.parse().ok());
            Some((name.trim(), numbers.collect()))
        })
        .filter(|(name, _)| !name.starts_with(veth_prefix))
        .take(INTERFACES_MAX)
        .collect();
    let mut metrics = Vec::new();
    for (direction, verb, offset) in [("receive", "received", 0), ("transmit", "sent", 8)] {
        for (column, help, index) in COLUMNS {
            let name = format!("node_network_{direction}_{column}_total");
            let mut metric = Metric::counter(name, &format!("{help} ({verb})."));
            for (interface, numbers) in &interfaces {
                let Some(number) = numbers.get(offset + index) else { continue };
                metric.add(&[("device", interface)], to_f64(*number));
            }
            metrics.push(metric);
        }
    }
    metrics
}
