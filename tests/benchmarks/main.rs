//! `cargo benchmarks`: the command line of the benchmark catalog.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use bramble_tests::benchmarks::Catalog;
use clap::Parser;

/// Check and publish the benchmarks in tests/benchmarks.toml
#[derive(Debug, Parser)]
enum Command {
    /// Regenerate the tables in README.md and docs/benchmarks.md
    Write,
    /// Replace all results with those of one run, and regenerate the tables
    Record {
        /// File with one ID|VALUE|UNIT per line
        measurements: PathBuf,
    },
    /// Print the nextest filter that selects the measuring tests
    Filter,
    /// Compare a run with the regression limits; fail if one is exceeded or not measured
    Check {
        /// File with one ID|VALUE|UNIT per line
        measurements: PathBuf,
        /// Factor applied to CPU-bound limits on a slower machine
        #[arg(long, default_value_t = 1.0)]
        slowdown: f64,
    },
}

fn main() -> Result<()> {
    let (command, catalog) = (Command::parse(), Catalog::load()?);
    match command {
        Command::Write => catalog.publish()?,
        Command::Record { measurements } => {
            Catalog::record(&read(&measurements)?)?;
            Catalog::load()?.publish()?;
        }
        Command::Filter => {
            let tests: Vec<_> =
                catalog.tests().iter().map(|test| format!("test(/^{test}::/)")).collect();
            println!(
                "package(bramble-tests) & (binary(fleet) | binary(appliance)) & ({})",
                tests.join(" | ")
            );
        }
        Command::Check { measurements, slowdown } => {
            let report = catalog.compare(&read(&measurements)?, slowdown)?;
            print!("CPU-bound limits are multiplied by {slowdown}.\n{}", report.text);
            ensure!(report.failed.is_empty(), "benchmarks failed: {}", report.failed.join(", "));
        }
    }
    Ok(())
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))
}
