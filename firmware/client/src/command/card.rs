//! `bramble card`

mod changes;
mod secret;

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use bramble_config::{Config, NO_CLUSTER, TEMPLATE};
use clap::Args;
use serde_json::{Map, Value, json};

use self::changes::Changes;
use super::{
    flash::{bar, check_signature},
    output::{ListFormat, Table, print},
};
use crate::card::{
    checksum,
    image::{Image, is_compressed},
    medium::Medium,
    settings::Settings,
};

/// Settings whose values are not shown.
const SECRETS: [(&str, &str); 5] = [
    ("cluster", "key"),
    ("cluster", "token"),
    ("mqtt", "password"),
    ("wifi", "password"),
    ("owner", "password"),
];
/// The placeholder for a secret value.
const HIDDEN: &str = "(set)";

/// Edit the settings on an SD card, in a disk image or in a bramble.toml
///
/// Only bramble.toml on the first partition is modified, in place; its comments and other settings
/// are kept. A compressed image (.img.zst) is decompressed to --out and edited there. Values that a
/// node would reject are rejected here.
#[derive(Debug, Args)]
pub struct Card {
    /// Disk image, SD card device (/dev/sdX) or bramble.toml
    #[arg(value_name = "FILE|DEVICE")]
    file: PathBuf,
    #[command(flatten)]
    changes: Changes,
    /// Start from the default settings
    #[arg(long)]
    reset: bool,
    /// Write an uncompressed, modified copy to this path instead of editing the image
    #[arg(short, long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// With --out, verify FILE.minisig against this minisign public key (repeatable). The modified
    /// copy is not signed
    #[arg(long, value_name = "PUB", requires = "out")]
    trust: Vec<PathBuf>,
    /// Show the settings, with secrets masked as `(set)`
    #[arg(long)]
    show: bool,
    /// Output format for --show: `table`, `json` or a template such as '{{.Section}} {{.Key}}'.
    /// `json` also reports changes
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

/// The location of the settings.
enum Location {
    /// An SD card or disk image.
    Medium(Medium),
    /// A standalone `bramble.toml`.
    Text(PathBuf),
}

impl Card {
    pub(super) fn run(mut self) -> Result<()> {
        let is_changing = self.reset || self.changes != Changes::default();
        if !is_changing && !self.show && self.out.is_none() {
            bail!("no changes specified: see `bramble card --help`, or use --show");
        }
        let mut location = self.locate(is_changing)?;
        let content = location.read()?;
        let before = if self.reset { TEMPLATE.as_bytes() } else { &content };
        let mut settings = Settings::parse(before)?;
        let old_problems = problems(&settings);
        let outcome = std::mem::take(&mut self.changes).apply(&mut settings)?;
        let all_problems = problems(&settings);
        let new: Vec<_> = all_problems
            .iter()
            .filter(|problem| !old_problems.contains(problem))
            .cloned()
            .collect();
        if is_changing && !new.is_empty() {
            bail!("nothing was changed: {}", new.join("; "));
        }
        if is_changing {
            location.write(&settings, &self.file)?;
        }
        self.print_outcome(&settings, &outcome, &all_problems)
    }

    /// Locates the settings, in a copy of the image if `--out` is set.
    fn locate(&self, is_changing: bool) -> Result<Location> {
        if self.file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml")) {
            if self.out.is_some() {
                bail!("--out applies only to disk images");
            }
            return Ok(Location::Text(self.file.clone()));
        }
        let Some(out) = &self.out else {
            let error_context = || format!("cannot read {}", self.file.display());
            let is_file = self.file.metadata().with_context(error_context)?.is_file();
            if is_file && is_compressed(&mut File::open(&self.file).with_context(error_context)?)? {
                bail!("{} is compressed: use --out to write a modified copy", self.file.display());
            }
            return Ok(Location::Medium(Medium::open(&self.file, is_changing)?));
        };
        if out.exists() && out.canonicalize().ok() == self.file.canonicalize().ok() {
            bail!("--out must differ from the input image");
        }
        let image = Image::open(&self.file)?;
        checksum::verify(&self.file, |_| {})?;
        check_signature(&self.file, &self.trust, false)?;
        let bar = bar(false, "copying", image.file_length());
        let copied = image.copy_to(out, |consumed| bar.set_position(consumed));
        bar.finish_and_clear();
        copied?;
        Ok(Location::Medium(Medium::open(out, true)?))
    }

    fn print_outcome(
        &self,
        settings: &Settings,
        outcome: &changes::Outcome,
        problems: &[String],
    ) -> Result<()> {
        if self.format.as_deref() == Some("json") {
            let all = json!({
                "settings": redacted(settings),
                "changed": outcome.changed,
                "problems": problems,
                "drawn_key": outcome.generated_key,
            });
            return print(&format!("{all}\n"));
        }
        if self.show {
            table(settings)
                .print(&ListFormat { format: self.format.clone(), ..ListFormat::default() })?;
        } else {
            for line in &outcome.changed {
                print(&format!("{line}\n"))?;
            }
        }
        if let Some(key) = &outcome.generated_key {
            print(&format!("Cluster key (use it on every SD card of this cluster): {key}\n"))?;
        }
        for problem in problems {
            eprintln!("bramble: warning: a node would report: {problem}");
        }
        Ok(())
    }
}

impl Location {
    fn read(&mut self) -> Result<Vec<u8>> {
        match self {
            Self::Medium(medium) => Ok(medium.read_settings()?),
            Self::Text(path) => {
                fs::read(&path).with_context(|| format!("cannot read {}", path.display()))
            }
        }
    }

    fn write(&mut self, settings: &Settings, image: &Path) -> Result<()> {
        match self {
            Self::Medium(medium) => {
                // If the image has a valid checksum file, that file must be updated with the image.
                let is_image = image.is_file() && checksum::path_for(image).exists();
                let is_in_place = medium.path() == image;
                if is_image && is_in_place {
                    checksum::verify(image, |_| {})?;
                }
                medium.write_settings(settings.text().as_bytes())?;
                if is_image && is_in_place {
                    checksum::write_file(image)?;
                }
                Ok(())
            }
            Self::Text(path) => {
                let error_context = || format!("cannot write {}", path.display());
                let directory = path.parent().unwrap_or_else(|| Path::new("."));
                let new = directory.join(".bramble.toml.new");
                let mut file = File::create(&new).with_context(error_context)?;
                file.write_all(settings.text().as_bytes()).with_context(error_context)?;
                file.sync_all().with_context(error_context)?;
                fs::rename(&new, &path).with_context(error_context)
            }
        }
    }
}

/// The configuration errors that a node would report.
fn problems(settings: &Settings) -> Vec<String> {
    let (config, problems) = Config::read_with_lines(settings.text());
    // Inserting a setting changes the line numbers of those below it.
    let mut problems = Vec::from_iter(problems.into_iter().map(|(_, text)| text));
    if !config.cluster.has_key_or_token() {
        problems.push(NO_CLUSTER.to_owned());
    }
    problems
}

/// The settings without secrets.
fn redacted(settings: &Settings) -> Value {
    let mut sections = Map::new();
    for (section, content) in settings.table() {
        let mut entries = Map::new();
        for (key, value) in content.as_table().into_iter().flatten() {
            let is_secret = SECRETS.contains(&(section, key));
            let value = match is_secret {
                true => HIDDEN.into(),
                false => serde_json::to_value(value).unwrap_or_default(),
            };
            entries.insert(key.clone(), value);
        }
        sections.insert(section.clone(), entries.into());
    }
    sections.into()
}

fn table(settings: &Settings) -> Table {
    let mut table = Table::new(&[("SECTION", "Section"), ("SETTING", "Key"), ("VALUE", "Value")]);
    for (section, content) in redacted(settings).as_object().into_iter().flatten() {
        for (key, value) in content.as_object().into_iter().flatten() {
            let value = match value {
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            table.row([("Section", section.clone()), ("Key", key.clone()), ("Value", value)]);
        }
    }
    table
}

#[cfg(test)]
mod tests;
