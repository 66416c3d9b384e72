//! Prometheus metrics under their conventional names. They are collected on request and never
//! stored.

use serde::{Deserialize, Serialize};

/// A metric family.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Metric {
    /// The name, such as `node_load1`.
    pub name: String,
    /// The help text.
    pub help: String,
    /// The metric type.
    pub kind: MetricKind,
    /// The samples.
    pub samples: Vec<Sample>,
}

/// The metric type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MetricKind {
    /// Increases monotonically until its source restarts.
    Counter,
    /// A current value.
    Gauge,
    /// A value whose conventional name implies the wrong type.
    Untyped,
}

/// A value with its labels.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    /// The label names and values.
    pub labels: Vec<(String, String)>,
    /// The sample value.
    pub value: f64,
}

impl Metric {
    /// Creates a counter.
    pub fn counter(name: impl Into<String>, help: &str) -> Self {
        Self::new(name.into(), help, MetricKind::Counter)
    }

    /// Creates a gauge.
    pub fn gauge(name: impl Into<String>, help: &str) -> Self {
        Self::new(name.into(), help, MetricKind::Gauge)
    }

    /// Creates an untyped metric, for a gauge that is named like a counter.
    pub fn untyped(name: impl Into<String>, help: &str) -> Self {
        Self::new(name.into(), help, MetricKind::Untyped)
    }

    fn new(name: String, help: &str, kind: MetricKind) -> Self {
        Self { name, help: help.to_owned(), kind, samples: Vec::new() }
    }

    /// Adds a sample.
    pub fn add(&mut self, labels: &[(&str, &str)], value: f64) {
        let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        self.samples.push(Sample { labels: labels.collect(), value });
    }

    /// Returns the metric with a sample added.
    #[must_use]
    pub fn with(mut self, labels: &[(&str, &str)], value: f64) -> Self {
        self.add(labels, value);
        self
    }
}

/// Converts an integer to a sample value.
#[expect(clippy::cast_precision_loss, reason = "Prometheus samples are floats")]
pub const fn to_f64(number: u64) -> f64 {
    number as f64
}
