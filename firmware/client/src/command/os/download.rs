//! Downloads an OS update to a temporary file.

use std::{
    fs::{File, OpenOptions},
    io::Write,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use bramble_http::{Client, Connector, Redirects};
use http_body_util::BodyExt;
use hyper::{Response, body::Incoming};

/// The size limit of an update.
const BYTES_MAX: u64 = 256 << 20;

/// A file that is removed when it is dropped.
#[derive(Debug)]
pub(super) struct DownloadedFile(PathBuf);

impl DownloadedFile {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for DownloadedFile {
    fn drop(&mut self) {
        // Best-effort cleanup.
        let _ = std::fs::remove_file(&self.0);
    }
}

pub(super) fn is_url(source: &str) -> bool {
    source.starts_with("http://") || source.starts_with("https://")
}

/// Fetches an update.
pub(super) async fn fetch(url: &str) -> Result<DownloadedFile> {
    let client = Client::new(Connector::default());
    let (_, response) = client.download(url, Redirects::NoDowngrade).await?;
    save(response).await.with_context(|| format!("cannot fetch {url}"))
}

async fn save(response: Response<Incoming>) -> Result<DownloadedFile> {
    let (mut file, downloaded) = create()?;
    let (mut body, mut bytes) = (response.into_body(), 0);
    while let Some(frame) = body.frame().await {
        let frame = frame.context("the download was interrupted")?;
        let data = frame.data_ref().map_or(&[][..], |data| data);
        bytes += data.len() as u64;
        if bytes > BYTES_MAX {
            bail!("the file exceeds the update size limit of {} MiB", BYTES_MAX >> 20);
        }
        file.write_all(data).with_context(|| format!("cannot write {}", downloaded.0.display()))?;
    }
    Ok(downloaded)
}

fn create() -> Result<(File, DownloadedFile)> {
    let name = format!("bramble-update-{}.bup", std::process::id());
    let path = std::env::temp_dir().join(name);
    let file = OpenOptions::new().write(true).create_new(true).open(&path);
    let file = file.with_context(|| format!("cannot write {}", path.display()))?;
    Ok((file, DownloadedFile(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_not_a_url() {
        assert!(is_url("https://example.org/a") && !is_url("/tmp/http.bup"));
    }
}
