//! Uploads an OS update to a node.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use bramble_api_types::os::{OsProgress, OsStatus};
use bramble_update::{Header, peek_head};
use hyper::{Method, body::Incoming};
use indicatif::ProgressBar;
use tokio::fs::File;

use crate::{
    api::{Client, Query},
    command::{
        output::print,
        transfer::{body, follow, start_bar},
    },
};

/// A local update file.
#[derive(Debug)]
pub(super) struct UpdateFile {
    path: PathBuf,
    /// The unverified header; nodes verify it.
    pub(super) header: Header,
}

impl UpdateFile {
    pub(super) async fn open(path: &Path) -> Result<Self> {
        let path = path.to_owned();
        let opened = bramble_threads::spawn_blocking(move || {
            let open = || format!("cannot read {}", path.display());
            let mut file = std::fs::File::open(&path).with_context(open)?;
            let header = peek_head(&mut file).with_context(open)?;
            Ok(Self { path, header })
        });
        opened.await?
    }

    /// Uploads the update unless the node already has it.
    pub(super) async fn send(
        &self,
        client: &Client,
        node: &str,
        name: &str,
        system: Option<&OsStatus>,
    ) -> Result<()> {
        let version = self.header.version.to_string();
        if system.is_some_and(|system| self.is_staged(system, &version)) {
            return print(&format!("{name}: {version} is already staged\n"));
        }
        if system.is_some_and(|system| self.is_running(system, &version)) {
            return print(&format!("{name}: already runs {version}\n"));
        }
        let file = File::open(&self.path).await;
        let file = file.with_context(|| format!("cannot read {}", self.path.display()))?;
        let query = Query::new().with("node", node);
        let body = body(Box::new(file), &ProgressBar::hidden());
        let response = client.send(Method::POST, "/bramble/os", &query, body).await;
        let response = response.with_context(|| name.to_owned())?;
        let staged = self.follow(name, response.into_body()).await;
        let staged = staged.with_context(|| name.to_owned())?;
        print(&format!("{name}: {staged} staged and verified\n"))
    }

    /// Compares the counter too, because different updates can share a version.
    fn is_staged(&self, system: &OsStatus, version: &str) -> bool {
        system.staged.as_deref() == Some(version)
            && system.staged_counter == Some(self.header.counter)
    }

    fn is_running(&self, system: &OsStatus, version: &str) -> bool {
        !system.is_trial
            && system.version == version
            && system.counter >= self.header.counter
            && system.staged.is_none()
    }

    /// Shows progress and returns the staged version.
    async fn follow(&self, name: &str, body: Incoming) -> Result<String> {
        let template = "{prefix} {msg:8} {bar:40} {bytes}/{total_bytes}  {eta} left";
        let bar = start_bar(Some(0), template, false).with_prefix(name.to_owned());
        let result = follow(body, |progress| {
            match progress {
                OsProgress::Written { bytes, total } => show(&bar, "writing", bytes, total),
                OsProgress::Checked { bytes, total } => show(&bar, "checking", bytes, total),
                OsProgress::Staged { version } => return Some(Ok(version)),
                OsProgress::Failed(reason) => return Some(Err(anyhow!(reason))),
            }
            None
        });
        let result = result.await;
        bar.finish_and_clear();
        result?
            .context("lost the connection while the node was writing the update: upload it again")
    }
}

fn show(bar: &ProgressBar, message: &'static str, bytes: u64, total: u64) {
    bar.set_message(message);
    bar.set_length(total);
    bar.set_position(bytes);
}

#[cfg(test)]
mod tests {
    use bramble_cluster::Digest;
    use bramble_update::{Compression, Content};

    use super::*;

    #[test]
    fn a_later_update_of_the_same_version_is_sent() -> Result<()> {
        let content = Content { bytes: 512, sha256: Digest::from_bytes([0; 32]) };
        let header = Header {
            board: "rpi".to_owned(),
            version: "0.1.0".parse()?,
            counter: 7,
            compression: Compression::Gzip,
            slot: content,
            body: content,
        };
        let update = UpdateFile { path: PathBuf::new(), header };
        let with_staged = |counter| OsStatus {
            staged: Some("0.1.0".to_owned()),
            staged_counter: counter,
            ..OsStatus::default()
        };
        assert!(update.is_staged(&with_staged(Some(7)), "0.1.0"));
        assert!(!update.is_staged(&with_staged(Some(6)), "0.1.0"));
        assert!(!update.is_staged(&with_staged(None), "0.1.0"), "an older OS reports no counter");
        assert!(!update.is_staged(&OsStatus::default(), "0.1.0"));
        Ok(())
    }
}
