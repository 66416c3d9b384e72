//! The catalog in `benchmarks.toml`: checks a run against its regression limits, records results
//! and renders the manual's tables.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use toml_edit::DocumentMut;

const CATALOG: &str = "tests/benchmarks.toml";
const BEGIN: &str = "<!-- begin generated -->\n";
const END: &str = "<!-- end generated -->";

/// All benchmarks, in the order of the manual.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Catalog {
    #[serde(rename = "benchmark")]
    benchmarks: Vec<Benchmark>,
}

/// One entry. The head of `benchmarks.toml` describes the fields.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Benchmark {
    id: String,
    section: Option<String>,
    what: String,
    test: Option<String>,
    unit: String,
    goal: Option<f64>,
    limit: f64,
    result: Option<f64>,
    swarm: Option<String>,
    #[serde(default)]
    cpu_bound: bool,
    #[serde(default)]
    headline: bool,
}

/// A run compared with the limits.
#[derive(Debug, Default)]
pub struct Report {
    /// One line for each benchmark.
    pub text: String,
    /// The benchmarks that exceeded their limit or were not measured.
    pub failed: Vec<String>,
}

impl Catalog {
    /// The repository's catalog.
    pub fn load() -> Result<Self> {
        let path = root().join(CATALOG);
        Self::parse(&read(&path)?).with_context(|| format!("invalid {}", path.display()))
    }

    fn parse(text: &str) -> Result<Self> {
        let catalog: Self = toml::from_str(text)?;
        let mut ids = BTreeSet::new();
        for Benchmark { id, limit, result, .. } in &catalog.benchmarks {
            ensure!(ids.insert(id), "duplicate benchmark `{id}`");
            ensure!(*result <= Some(*limit), "the recorded result of `{id}` exceeds its limit");
        }
        Ok(catalog)
    }

    /// The fleet and appliance tests that take the measurements.
    pub fn tests(&self) -> BTreeSet<&str> {
        self.benchmarks.iter().filter_map(|benchmark| benchmark.test.as_deref()).collect()
    }

    /// Fails unless the catalog has this benchmark with this unit.
    pub fn validate(&self, id: &str, unit: &str) -> Result<()> {
        let Some(known) = self.benchmarks.iter().find(|benchmark| benchmark.id == id) else {
            bail!("unknown benchmark `{id}`: add it to tests/benchmarks.toml");
        };
        ensure!(known.unit == unit, "invalid unit `{unit}` for `{id}`: expected `{}`", known.unit);
        Ok(())
    }

    /// Compares lines of `ID|VALUE|UNIT` with the limits. `slowdown` scales the CPU-bound ones.
    pub fn compare(&self, measurements: &str, slowdown: f64) -> Result<Report> {
        ensure!(slowdown.is_finite(), "invalid slowdown `{slowdown}`: expected a finite number");
        let worst = self.worst(measurements)?;
        let mut report = Report::default();
        for benchmark in &self.benchmarks {
            let id = &benchmark.id;
            let scale = if benchmark.cpu_bound { slowdown } else { 1.0 };
            let limit = (benchmark.limit * scale * 1e3).round() / 1e3;
            let value = worst.get(id.as_str()).copied();
            let failure = match value {
                None => Some("NOT MEASURED"),
                Some(value) => (value > limit).then_some("REGRESSION"),
            };
            report.failed.extend(failure.map(|_| id.clone()));
            let passed = if benchmark.misses_goal(value) { "goal missed" } else { "ok" };
            let verdict = failure.unwrap_or(passed);
            let [value, limit, last] =
                [value, Some(limit), benchmark.result].map(|it| benchmark.show(it));
            report.text +=
                &format!("{verdict:12} {id:32} {value:14} limit {limit:12} last {last}\n");
        }
        Ok(report)
    }

    /// Replaces all results in the repository's catalog with those of one run.
    pub fn record(measurements: &str) -> Result<()> {
        let path = root().join(CATALOG);
        let text = Self::with_results(&read(&path)?, measurements)?;
        fs::write(&path, text).with_context(|| format!("failed to write {}", path.display()))
    }

    /// A benchmark that the run did not measure loses its result, so that builds are never mixed.
    fn with_results(text: &str, measurements: &str) -> Result<String> {
        let worst = Self::parse(text)?.worst(measurements)?;
        let mut file: DocumentMut = text.parse()?;
        let entries = file["benchmark"].as_array_of_tables_mut();
        for entry in entries.context("expected [[benchmark]] tables")?.iter_mut() {
            match entry["id"].as_str().and_then(|id| worst.get(id)) {
                // Three significant digits.
                Some(value) => entry["result"] = format!("{value:.2e}").parse::<f64>()?.into(),
                None => drop(entry.remove("result")),
            }
        }
        let text = file.to_string();
        Self::parse(&text).map(|_| text)
    }

    /// Writes the tables of the README and the manual.
    pub fn publish(&self) -> Result<()> {
        self.pages()?.into_iter().try_for_each(|(path, text)| {
            fs::write(&path, text).with_context(|| format!("failed to write {}", path.display()))
        })
    }

    /// The highest value measured for each benchmark.
    fn worst<'text>(&self, measurements: &'text str) -> Result<BTreeMap<&'text str, f64>> {
        let mut worst = BTreeMap::new();
        for line in measurements.lines() {
            let invalid = || format!("invalid measurement `{line}`: expected ID|NUMBER|UNIT");
            let [id, value, unit] = line.split('|').collect::<Vec<_>>()[..] else {
                bail!(invalid());
            };
            self.validate(id, unit)?;
            let value =
                value.parse::<f64>().ok().filter(|it| it.is_finite()).with_context(invalid)?;
            worst.entry(id).and_modify(|known| *known = value.max(*known)).or_insert(value);
        }
        Ok(worst)
    }

    /// The pages that show benchmarks, each with the content that it should have.
    fn pages(&self) -> Result<Vec<(PathBuf, String)>> {
        let mut pages = Vec::new();
        for (name, tables) in
            [("README.md", self.headlines()), ("docs/benchmarks.md", self.tables())]
        {
            let path = root().join(name);
            let text = read(&path)?;
            let markers = text.split_once(BEGIN).zip(text.split_once(END));
            let ((before, _), (_, after)) =
                markers.with_context(|| format!("{name} has no generated section"))?;
            pages.push((path, format!("{before}{BEGIN}{tables}\n{END}{after}")));
        }
        Ok(pages)
    }

    fn headlines(&self) -> String {
        let mut text = "\n| Measurement | Result |\n| --- | --- |\n".to_owned();
        for benchmark in self.benchmarks.iter().filter(|benchmark| benchmark.headline) {
            text += &format!("| {} | {} |\n", benchmark.what, benchmark.show(benchmark.result));
        }
        text
    }

    fn tables(&self) -> String {
        let mut text = String::new();
        let shown = Vec::from_iter(self.benchmarks.iter().filter(|benchmark| benchmark.is_shown()));
        for section in shown.chunk_by(|one, next| one.section == next.section) {
            let heading = section[0].section.as_deref().unwrap_or("Other missed goals");
            text += &format!("\n## {heading}\n\n");
            text += "| Measurement | Result | Goal | Limit |\n| --- | --- | --- | --- |\n";
            text.extend(section.iter().map(|benchmark| benchmark.row()));
        }
        text
    }
}

impl Benchmark {
    fn show(&self, value: Option<f64>) -> String {
        value.map_or_else(|| "-".to_owned(), |value| format!("{value} {}", self.unit))
    }

    fn misses_goal(&self, value: Option<f64>) -> bool {
        self.goal.is_some() && value > self.goal
    }

    fn is_shown(&self) -> bool {
        self.section.is_some() || self.misses_goal(self.result)
    }

    fn row(&self) -> String {
        let mut result = match self.result {
            Some(_) => self.show(self.result),
            None => "**not measured**".to_owned(),
        };
        result.extend(self.swarm.iter().map(|swarm| format!(" (Swarm: {swarm})")));
        let mut goal = self.goal.map_or_else(|| "-".to_owned(), |goal| goal.to_string());
        if self.misses_goal(self.result) {
            goal += ", **missed**";
        }
        format!("| {} | {result} | {goal} | {} |\n", self.what, self.limit)
    }
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ is in the workspace")
}
