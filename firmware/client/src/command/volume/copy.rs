//! `bramble volume cp`: `docker cp` for volumes.

mod journals;
mod local;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use bramble_api_types::{
    files::{JOURNALS_HEADER, SavedFile},
    volume::FileInVolume,
};
use clap::Args;
use http_body_util::BodyExt;
use hyper::{Method, Response, body::Incoming};

use super::lookup::{self, VolumeRef, split_node, upload};
use crate::{
    api::{Body, Client, collect, is_not_found},
    command::{
        output::warn,
        transfer::{check_output, save},
        undo,
    },
};

/// The suffix that selects a directory's contents.
const CONTENT: &str = "/.";

/// Copy files between volumes, or between a volume and this computer.
#[derive(Debug, Args)]
pub struct Copy {
    /// VOLUME:PATH, NODE/VOLUME:PATH, /BIND/MOUNT:PATH, a local path, or `-` for a tar archive
    source: String,
    /// Destination, in the same forms. An existing directory receives the files
    target: String,
    /// Give all files in the destination volume the source's owners and modes
    #[arg(short, long)]
    archive: bool,
}

/// The source or destination of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Endpoint {
    Volume { node: Option<String>, volume: String, path: String },
    Local(PathBuf),
}

impl Endpoint {
    fn parse(text: &str) -> Self {
        // As with `docker cp`, a local path that contains a colon needs a prefix such as `./`.
        let is_path = text.starts_with(['.', '/', '~']) || Path::new(text).is_absolute();
        let Some((volume_ref, path)) = text.split_once(':').filter(|_| !is_path) else {
            return Self::Local(text.into());
        };
        Self::in_volume(volume_ref, path)
    }

    /// [`Self::parse`], except that an absolute path before a colon may be a bind mount.
    async fn find(client: &Client, text: &str) -> Result<Self> {
        if let Some((bind, path)) = text.split_once(':').filter(|_| text.starts_with('/'))
            && !Path::new(text).exists()
            && lookup::all(client, None)
                .await?
                .iter()
                .any(|volume| lookup::has_name(volume, split_node(bind).1))
        {
            return Ok(Self::in_volume(bind, path));
        }
        Ok(Self::parse(text))
    }

    fn in_volume(volume_ref: &str, path: &str) -> Self {
        let (node, volume) = split_node(volume_ref);
        let path = match path {
            "" | "/" => CONTENT.to_owned(),
            path if path.starts_with('/') => path.to_owned(),
            path => format!("/{path}"),
        };
        Self::Volume { node: node.map(str::to_owned), volume: volume.to_owned(), path }
    }

    /// Whether the path selects a directory's contents rather than the directory.
    fn is_content(&self) -> bool {
        match self {
            Self::Volume { path, .. } => path.ends_with(CONTENT),
            Self::Local(path) => local::is_content(path),
        }
    }
}

impl Copy {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let (source, target) = (
            Endpoint::find(client, &self.source).await?,
            Endpoint::find(client, &self.target).await?,
        );
        match (&source, target) {
            (Endpoint::Local(_), Endpoint::Local(_)) => {
                bail!(
                    "the source or the destination must be a volume: use VOLUME:PATH, with a name or path from `bramble volume ls`"
                )
            }
            (Endpoint::Volume { .. }, Endpoint::Local(file)) if file == Path::new("-") => {
                check_output(&file)?;
                save(download(client, &source, None, Journals::Omit).await?, &file).await
            }
            (Endpoint::Volume { .. }, Endpoint::Local(path)) => {
                let (directory, name) = local::target(&path, source.is_content())?;
                let response =
                    download(client, &source, name.as_deref(), Journals::Include).await?;
                local::unpack(response, &directory).await
            }
            (_, Endpoint::Volume { node, volume, path }) => {
                let volume_ref = VolumeRef::find_or_new(client, &volume, node.as_deref()).await?;
                let (directory, name) =
                    into_volume(client, &volume_ref, &path, source.is_content()).await?;
                let owners = match &source {
                    _ if self.archive => "archive",
                    Endpoint::Local(file) if file != Path::new("-") => "inherit",
                    _ => "keep",
                };
                let query = volume_ref.query().with("path", directory).with("owners", owners);
                let to = volume_ref.path("/archive");
                let response = if let Endpoint::Local(file) = &source
                    && file == Path::new("-")
                {
                    upload(client, Method::PUT, &to, &query, file).await?
                } else {
                    let archive = read(client, &source, name.as_deref()).await?;
                    client.send(Method::PUT, &to, &query, archive).await?
                };
                let entry = undo::entry_of(&response);
                print_warnings(response).await?;
                eprintln!("copied to volume {volume} on {}", volume_ref.hostname);
                undo::advise(entry.as_deref());
                Ok(())
            }
        }
    }
}

/// Prints the warnings in the response to an upload.
pub(super) async fn print_warnings(response: Response<Incoming>) -> Result<()> {
    if let Ok(SavedFile { warnings, .. }) = serde_json::from_slice(&collect(response).await?) {
        warn(&warnings);
    }
    Ok(())
}

/// Whether the archive of a single SQLite database also has its journals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Journals {
    /// It has them, unless the volume is locked or its node runs an earlier release.
    Include,
    /// For standard output, where scripts expect one member and `tar -xO` would concatenate several.
    Omit,
}

/// Requests the archive of one file or directory, and warns if it lacks a database's journal.
pub(super) async fn download_path(
    client: &Client,
    source: &VolumeRef,
    path: &str,
    name: Option<&str>,
    journals: Journals,
) -> Result<Response<Incoming>> {
    let query =
        source.query().with("path", path).with_flag("journals", journals == Journals::Include);
    let response =
        client.open(&source.path("/archive"), &query.with_optional("name", name)).await?;
    if !response.headers().contains_key(JOURNALS_HEADER) {
        warn_of_journal(client, source, path).await;
    }
    Ok(response)
}

/// Warns if a path is an SQLite database with changes that a copy of that file alone lacks.
async fn warn_of_journal(client: &Client, source: &VolumeRef, path: &str) {
    let query = source.query().with("path", format!("{path}-wal"));
    let journal = client.get::<FileInVolume>(&source.path("/file"), &query).await;
    if journal.is_ok_and(|journal| !journal.is_directory && journal.size > 0) {
        warn(&[format!(
            "the copy of {path} lacks the changes in {path}-wal: stop its application, and copy its directory"
        )]);
    }
}

/// Streams the source as an archive.
async fn read(client: &Client, source: &Endpoint, name: Option<&str>) -> Result<Body> {
    match source {
        Endpoint::Local(path) => local::pack(path, name),
        Endpoint::Volume { .. } => {
            let response = download(client, source, name, Journals::Include).await?;
            Ok(response.into_body().map_err(std::io::Error::other).boxed())
        }
    }
}

/// Requests an archive from a volume's node. As in a backup, copying a whole volume pauses its users.
async fn download(
    client: &Client,
    source: &Endpoint,
    name: Option<&str>,
    journals: Journals,
) -> Result<Response<Incoming>> {
    let Endpoint::Volume { node, volume, path } = source else {
        bail!("the source must be a volume")
    };
    let volume_ref = VolumeRef::find(client, volume, node.as_deref()).await?;
    if path != CONTENT {
        return download_path(client, &volume_ref, path, name, journals).await;
    }
    let query = volume_ref.query().with_flag("files", true);
    client.open(&volume_ref.path("/archive"), &query.with_optional("name", name)).await
}

/// Returns the destination directory in the volume and any new name.
async fn into_volume(
    client: &Client,
    volume_ref: &VolumeRef,
    path: &str,
    is_content: bool,
) -> Result<(String, Option<String>)> {
    if path == CONTENT {
        return Ok(("/".to_owned(), None));
    }
    let query = volume_ref.query().with("path", format!("{}/.", path.trim_end_matches('/')));
    let found = client.get::<FileInVolume>(&volume_ref.path("/file"), &query).await;
    let is_directory = match found {
        Ok(found) => found.is_directory,
        Err(error) if is_not_found(&error) => false,
        Err(error) => return Err(error),
    };
    if is_directory || is_content || path.ends_with('/') {
        return Ok((path.to_owned(), None));
    }
    let (directory, name) = path.rsplit_once('/').context("the path must be absolute")?;
    Ok((format!("{directory}/"), Some(name.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_argument_is_a_volume_or_a_path() {
        let volume = |node: Option<&str>, volume: &str, path: &str| Endpoint::Volume {
            node: node.map(str::to_owned),
            volume: volume.to_owned(),
            path: path.to_owned(),
        };
        for (text, expected) in [
            ("db:", volume(None, "db", "/.")),
            ("db:/a/b", volume(None, "db", "/a/b")),
            ("pi-2/db:a", volume(Some("pi-2"), "db", "/a")),
            ("file", Endpoint::Local("file".into())),
            ("./a:b", Endpoint::Local("./a:b".into())),
            ("-", Endpoint::Local("-".into())),
        ] {
            assert_eq!(Endpoint::parse(text), expected, "{text}");
        }
        assert!(Endpoint::parse("db:").is_content() && Endpoint::parse("folder/.").is_content());
        assert!(!Endpoint::parse("db:/a").is_content());
    }
}
