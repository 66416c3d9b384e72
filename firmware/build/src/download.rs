//! Downloads `ADD` sources and remote build contexts.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bramble_images::BuildWorkspace;
use bramble_threads::blocking;
use ring::digest::{Context, SHA256};

use crate::{
    error::BuildError,
    repository::{self, is_repository},
    selection::{digest_content, hex},
};

/// The file name for a URL that has none.
const UNNAMED: &str = "__unnamed__";

/// Whether a source is a URL.
pub(crate) fn is_url(source: &str) -> bool {
    source.starts_with("http://") || source.starts_with("https://")
}

/// Downloads a file into a new directory, and verifies `checksum` unless it is empty. Returns the
/// directory and the file name.
pub(crate) async fn fetch(
    workspace: &Arc<BuildWorkspace>,
    url: &str,
    checksum: &str,
) -> Result<(PathBuf, String), BuildError> {
    if is_repository(url) {
        return repository::fetch(workspace, url).await;
    }
    let path = url.split(['#', '?']).next().unwrap_or_default();
    let path = path.split_once("://").map_or(path, |(_, path)| path);
    let name = path.split_once('/').and_then(|(_, path)| path.rsplit('/').next());
    let name = name.filter(|name| !matches!(*name, "" | "." | "..")).unwrap_or(UNNAMED).to_owned();
    let directory = workspace.download(url, &name).await?;
    if !checksum.is_empty() {
        let file = directory.join(&name);
        let found = blocking(move || digest_of(&file)).await.map_err(BuildError::Copy)?;
        if found != checksum {
            let (url, checksum) = (url.to_owned(), checksum.to_owned());
            return Err(BuildError::Checksum { address: url, checksum, found });
        }
    }
    Ok((directory, name))
}

fn digest_of(path: &Path) -> io::Result<String> {
    let mut hasher = Context::new(&SHA256);
    digest_content(&mut hasher, File::open(path)?)?;
    Ok(format!("sha256:{}", hex(hasher.finish().as_ref())))
}
