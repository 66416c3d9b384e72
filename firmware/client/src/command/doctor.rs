//! `bramble doctor`: collects a report from every node, checks them and writes a support bundle.
//!
//! Nodes redact their own reports; this command never receives the values that they leave out.

mod bundle;
mod checks;
mod report;
mod survey;
#[cfg(test)]
mod tests;
mod verification;

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;

use self::survey::Survey;
use super::output::print;
use crate::api::Client;

/// The arguments of `bramble doctor`.
#[derive(Debug, Args)]
pub struct Doctor {
    /// File for the support bundle, which must not exist (default: bramble-support-TIME.tar.gz)
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Print the report with the hardware verification table as Markdown, and write no bundle
    #[arg(long, conflicts_with = "output")]
    markdown: bool,
}

impl Doctor {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let now = jiff::Timestamp::now();
        let name = format!("bramble-support-{}", now.strftime("%Y%m%dT%H%M%SZ"));
        let path = self.output.unwrap_or_else(|| format!("{name}.tar.gz").into());
        if path.as_os_str() == "-" {
            bail!("invalid --output `-`: expected a file name");
        }
        if !self.markdown && path.symlink_metadata().is_ok() {
            bail!("{} already exists: remove it or choose another --output", path.display());
        }
        let survey = Survey::collect(client).await?;
        let findings = checks::run(&survey);
        let markdown = report::markdown(&survey, &findings);
        if self.markdown {
            return print(&markdown);
        }
        print(&report::summary(&survey, &findings))?;
        let archive = bundle::pack(&name, now, &survey, &markdown)?;
        bundle::save(&path, &archive)
            .with_context(|| format!("failed to write {}", path.display()))?;
        print(&format!(
            "\nSupport bundle: {}\n\
             It is redacted, but names nodes, services, images and IP addresses. Review it before \
             you share it.\n\
             Its report.md has the hardware verification table; `bramble doctor --markdown` prints \
             it.\n",
            path.display()
        ))
    }
}
