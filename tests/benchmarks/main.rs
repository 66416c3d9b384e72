//! `cargo benchmarks`: the command line of the benchmark catalog.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result, ensure};
use bramble_tests::benchmarks::Catalog;
use clap::Parser;

/// Check and publish the benchmarks in tests/benchmarks.toml
#[derive(Debug, Parser)]
enum Command {
    /// Regenerate the tables in README.md and docs/benchmarks.md
    Write,
    /// Print the nextest filter that selects the measuring tests
    Filter,
    /// Compare a run with the targets; fail if one is missed or not measured
    Check {
        /// File with one ID|VALUE|UNIT per line
        measurements: PathBuf,
        /// Factor applied to CPU-bound targets on a slower machine
        #[arg(long, default_value_t = 1.0)]
        slowdown: f64,
    },
}

fn main() -> Result<()> {
    let (command, catalog) = (Command::parse(), Catalog::load()?);
    match command {
        Command::Write => {
            for (path, text) in catalog.pages()? {
                fs::write(&path, text)
                    .with_context(|| format!("failed to write {}", path.display()))?;
            }
        }
        Command::Filter => {
            let tests: Vec<_> =
                catalog.tests().iter().map(|test| format!("test(={test})")).collect();
            println!("package(bramble-tests) & ({})", tests.join(" | "));
        }
        Command::Check { measurements, slowdown } => {
            let text = fs::read_to_string(&measurements)
                .with_context(|| format!("failed to read {}", measurements.display()))?;
            let report = catalog.compare(&text, slowdown)?;
            print!("CPU-bound targets are multiplied by {slowdown}.\n{}", report.text);
            ensure!(report.failed.is_empty(), "benchmarks failed: {}", report.failed.join(", "));
        }
    }
    Ok(())
}
