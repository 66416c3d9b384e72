//! `bramble image pull`

use anyhow::{Result, bail};
use bramble_api_types::image::{ProgressDetail, PullMessage};
use clap::Args;
use indicatif::ProgressBar;

use crate::{
    api::{Client, Query, lines::Lines, no_body},
    command::{human::decimal_size, output::print, transfer::start_bar},
    docker_login,
};

const LINE_BYTES_MAX: usize = 64 << 10;

/// Download an image from a registry.
#[derive(Debug, Args)]
pub struct Pull {
    /// Image name, with an optional tag or digest
    image: String,
    /// Pull on this node (default: the connected node)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
}

impl Pull {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let image = with_default_tag(&self.image);
        let query =
            Query::new().with("fromImage", &image).with_optional("node", self.node.as_deref());
        let login = ("x-registry-auth", docker_login::pull_header(&image).unwrap_or_default());
        let body =
            client.post_with_secret("/images/create", &query, login, no_body()).await?.into_body();
        let bar = start_bar(None, "{spinner} {wide_msg}", self.quiet);
        let result = self.report(Lines::of(body, LINE_BYTES_MAX), &bar).await;
        bar.finish_and_clear();
        result?;
        print(&format!("{image}\n"))
    }

    async fn report(&self, mut lines: Lines, bar: &ProgressBar) -> Result<()> {
        while let Some(PullMessage { id, status, progress_detail, error }) = lines.next().await? {
            if let Some(error) = error {
                bail!(error);
            }
            let line = if id.is_empty() { status } else { format!("{id}: {status}") };
            let ProgressDetail { current, total } = progress_detail;
            if total > 0 {
                bar.set_message(format!(
                    "{line} {}/{}",
                    decimal_size(current),
                    decimal_size(total)
                ));
            } else if !self.quiet {
                bar.suspend(|| print(&format!("{line}\n")))?;
            }
        }
        Ok(())
    }
}

/// Without a tag or digest, the API would pull every tag of the repository.
fn with_default_tag(image: &str) -> String {
    let has_version = image.rsplit('/').next().is_some_and(|last| last.contains(':'));
    if has_version { image.to_owned() } else { format!("{image}:latest") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_tag_is_latest() {
        assert_eq!(with_default_tag("nas:5000/app"), "nas:5000/app:latest");
        for image in ["app:1", "app@sha256:00"] {
            assert_eq!(with_default_tag(image), image);
        }
    }
}
