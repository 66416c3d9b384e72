//! The Prometheus text exposition format, version 0.0.4.

use std::{collections::BTreeMap, fmt::Write};

use bramble_cluster::{Metric, MetricKind, Sample};

/// The media type of the Prometheus text format.
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Formats metrics, grouped by name as the format requires.
pub(super) fn write(metrics: Vec<Metric>) -> String {
    let mut by_name: BTreeMap<String, Vec<Metric>> = BTreeMap::new();
    for metric in metrics.into_iter().filter(|metric| !metric.samples.is_empty()) {
        by_name.entry(metric.name.clone()).or_default().push(metric);
    }
    let mut text = String::new();
    for (name, metrics) in by_name {
        let kind = match metrics[0].kind {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Untyped => "untyped",
        };
        let help = metrics[0].help.replace('\\', "\\\\").replace('\n', "\\n");
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for sample in metrics.iter().flat_map(|metric| &metric.samples) {
            write_sample(&mut text, &name, sample);
        }
    }
    text
}

fn write_sample(text: &mut String, name: &str, sample: &Sample) {
    text.push_str(name);
    for (index, (label, value)) in sample.labels.iter().enumerate() {
        text.push(if index == 0 { '{' } else { ',' });
        text.push_str(label);
        text.push_str("=\"");
        for character in value.chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                '"' => text.push_str("\\\""),
                '\n' => text.push_str("\\n"),
                character => text.push(character),
            }
        }
        text.push('"');
    }
    if !sample.labels.is_empty() {
        text.push('}');
    }
    let _ = writeln!(text, " {}", sample.value);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_grouped_by_name_and_labels_are_escaped() {
        let load = |node: &str, value| {
            Metric::gauge("node_load1", "Load.").with(&[("board", node), ("a", "")], value)
        };
        let metrics = vec![
            load("pi-1", 0.5),
            Metric::counter("a_total", "C:\\ and\nmore.").with(&[], 1_767_225_600.0),
            Metric::gauge("empty", "Nothing."),
            load("\"\\\n", 1e21),
        ];
        assert_eq!(
            write(metrics),
            "# HELP a_total C:\\\\ and\\nmore.\n# TYPE a_total counter\na_total 1767225600\n\
             # HELP node_load1 Load.\n# TYPE node_load1 gauge\n\
             node_load1{board=\"pi-1\",a=\"\"} 0.5\n\
             node_load1{board=\"\\\"\\\\\\n\",a=\"\"} 1000000000000000000000\n"
        );
    }
}
