//! What passes by the board's network interfaces.

use bramble_cluster::{Metric, whole};

/// Interfaces that are told of.
const INTERFACES: usize = 256;
/// The columns of `/proc/net/dev`, and where they stand for what was received; eight further for what was sent.
const COLUMNS: [(&str, &str, usize); 4] = [
    ("bytes", "Bytes", 0),
    ("packets", "Packets", 1),
    ("errs", "Packet errors", 2),
    ("drop", "Dropped packets", 3),
];

/// `/proc/net/dev`, without what begins with `links`.
pub(super) fn traffic(text: &str, links: &str) -> Vec<Metric> {
    let interfaces: Vec<(&str, Vec<u64>)> = text
        .lines()
        .filter_map(|line| {
            let (name, numbers) = line.split_once(':')?;
            let numbers = numbers.split_ascii_whitespace().map_while(|it| it.parse().ok());
            Some((name.trim(), numbers.collect()))
        })
        .filter(|(name, _)| !name.starts_with(links))
        .take(INTERFACES)
        .collect();
    let mut metrics = Vec::new();
    for (way, was, offset) in [("receive", "received", 0), ("transmit", "sent", 8)] {
        for (column, what, place) in COLUMNS {
            let name = format!("node_network_{way}_{column}_total");
            let mut metric = Metric::counter(name, &format!("{what} ({was})."));
            for (interface, numbers) in &interfaces {
                let Some(number) = numbers.get(offset + place) else { continue };
                metric.add(&[("device", interface)], whole(*number));
            }
            metrics.push(metric);
        }
    }
    metrics
}
