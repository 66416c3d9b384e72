//! `bramble doctor`: collects a report from every node, checks them and writes a support bundle.
//!
//! Nodes redact their own reports; this command never receives the values that they leave out.

mod bundle;
mod checks;
mod report;
mod self_test;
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
    /// File for the support bundle or the self-test's report, which must not exist (default:
    /// bramble-support-TIME.tar.gz or bramble-report-TIME.txt)
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Print the report with the hardware verification table as Markdown, and write no bundle
    #[arg(long, conflicts_with = "output")]
    markdown: bool,
    /// Test an appliance's hardware instead; the node is drained and reboots up to three times
    #[arg(long, conflicts_with = "markdown")]
    self_test: bool,
    /// Node for the self-test (default: the connected node)
    #[arg(long, value_name = "NODE", requires = "self_test")]
    node: Option<String>,
}

impl Doctor {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let now = jiff::Timestamp::now();
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let name = format!("bramble-support-{time}");
        let path = self.output.unwrap_or_else(|| match self.self_test {
            true => format!("bramble-report-{time}.txt").into(),
            false => format!("{name}.tar.gz").into(),
        });
        if path.as_os_str() == "-" {
            bail!("invalid --output `-`: expected a file name");
        }
        if !self.markdown && path.symlink_metadata().is_ok() {
            bail!("{} already exists: remove it or choose another --output", path.display());
        }
        if self.self_test {
            return self_test::run(client, self.node.as_deref(), &path).await;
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
