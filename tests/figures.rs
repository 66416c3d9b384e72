//! Records benchmark measurements. A test never fails on a value, because the machine may be busy:
//! `tests/run bench` compares the values with the targets in `benchmarks.toml`.

use std::{env, fmt::Display, fs::OpenOptions, io::Write, str::FromStr, time::Duration};

use crate::benchmarks::Catalog;

/// The variable that names the measurements file, which has one value per line.
const OUTPUT_VARIABLE: &str = "BRAMBLE_FIGURES";

/// Records a measurement of the benchmark `id`.
///
/// # Panics
/// If the catalog has no such benchmark with this unit, or the measurement cannot be written.
pub fn record(id: &str, value: f64, unit: &str) {
    Catalog::load().and_then(|catalog| catalog.validate(id, unit)).expect("a known benchmark");
    println!("figure: {id}: {value:.3} {unit}");
    if let Some(path) = env::var_os(OUTPUT_VARIABLE) {
        let file = OpenOptions::new().append(true).create(true).open(path);
        let result = file.and_then(|mut file| writeln!(file, "{id}|{value:.3}|{unit}"));
        result.expect("the measurement is written");
    }
}

/// Whether this run records measurements.
pub fn is_recording() -> bool {
    env::var_os(OUTPUT_VARIABLE).is_some()
}

/// The number of repetitions: one unless measurements are requested.
pub fn rounds(when_recording: usize) -> usize {
    if is_recording() { when_recording } else { 1 }
}

/// The length of a soak test from the environment, or `default` by default.
///
/// # Panics
/// If the variable is invalid.
pub fn length<T: FromStr + Display>(variable: &str, default: T) -> T {
    let Ok(text) = env::var(variable) else { return default };
    text.parse().unwrap_or_else(|_| {
        panic!("invalid {variable} `{text}`: expected a number such as {default}")
    })
}

/// The median in seconds.
pub fn median(mut samples: Vec<Duration>) -> f64 {
    samples.sort();
    samples[samples.len() / 2].as_secs_f64()
}
