//! Records benchmark measurements. A test never fails on a value, because the machine may be busy:
//! `tests/run bench` compares the values with the targets in `benchmarks.toml`.

use std::{env, fmt::Display, fs::OpenOptions, io::Write, str::FromStr, time::Duration};

use crate::benchmarks::Catalog;

/// The variable that names the measurements file, which has one value per line.
const NOTES: &str = "BRAMBLE_FIGURES";

/// Records a measurement of the benchmark `id`.
///
/// # Panics
/// If the catalog has no such benchmark with this unit, or the measurement cannot be written.
pub fn tell(id: &str, figure: f64, unit: &str) {
    Catalog::load().and_then(|catalog| catalog.validate(id, unit)).expect("a known benchmark");
    println!("figure: {id}: {figure:.3} {unit}");
    if let Some(notes) = env::var_os(NOTES) {
        let file = OpenOptions::new().append(true).create(true).open(notes);
        let written = file.and_then(|mut file| writeln!(file, "{id}|{figure:.3}|{unit}"));
        written.expect("the measurement is written");
    }
}

/// Whether this run records measurements.
pub fn are_wanted() -> bool {
    env::var_os(NOTES).is_some()
}

/// The number of repetitions: one unless measurements are requested.
pub fn rounds(for_a_figure: usize) -> usize {
    if are_wanted() { for_a_figure } else { 1 }
}

/// The length of a soak test from the environment, or `short` by default.
///
/// # Panics
/// If the variable is invalid.
pub fn length<T: FromStr + Display>(variable: &str, short: T) -> T {
    let Ok(text) = env::var(variable) else { return short };
    text.parse().unwrap_or_else(|_| {
        panic!("invalid {variable} `{text}`: expected a number such as {short}")
    })
}

/// The median in seconds.
pub fn median(mut all: Vec<Duration>) -> f64 {
    all.sort();
    all[all.len() / 2].as_secs_f64()
}
