//! `bramble volume clone`
//!
//! Unlike `volume cp`, it never merges: two databases in one directory would corrupt each other.

use std::path::Path;

use anyhow::{Result, bail, ensure};
use bramble_api_types::volume::FileInVolume;
use clap::Args;
use http_body_util::BodyExt;
use hyper::{Method, Response, body::Incoming};

use super::{
    copy::{Journals, download_path, print_warnings},
    lookup::{self, VolumeRef},
};
use crate::{
    api::{Body, Client, Query, is_not_found},
    command::undo,
};

/// Copy all files of a volume to another volume.
#[derive(Debug, Args)]
pub struct CloneVolume {
    /// Volume name or ID, or the path of a bind mount
    source: String,
    /// Destination volume. A missing one is created on the source's node
    destination: String,
    /// Replace all files of an existing destination, and restart its containers
    #[arg(long)]
    overwrite: bool,
    /// Copy only this file or directory of the source
    #[arg(long, value_name = "PATH")]
    from_path: Option<String>,
    /// Copy to this file or new directory, and keep the destination's other files
    #[arg(long, value_name = "PATH")]
    to_path: Option<String>,
    /// Node of both volumes (default: search all nodes)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

impl CloneVolume {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let (name, node) = (&self.destination, self.node.as_deref());
        let source = VolumeRef::find(client, &self.source, node).await?;
        let existing = lookup::matching(lookup::all(client, node).await?, name);
        let destination = if existing.is_empty() {
            ensure!(!name.starts_with('/'), "no service mounts {name}: deploy it first");
            VolumeRef { volume: name.clone(), ..source.clone() }
        } else {
            ensure!(self.overwrite, "volume {name} exists: use --overwrite to replace its files");
            VolumeRef::of(lookup::choose(&existing)?)
        };
        let response = if let Some(path) = &self.to_path {
            self.copy_to_path(client, &source, &destination, path).await?
        } else {
            ensure!(source != destination, "cannot replace volume {name} with its own files");
            let archive =
                body_of(client.open(&source.path("/archive"), &self.contents(&source)).await?);
            let query = destination.query().with_flag("stop", self.overwrite);
            client.send(Method::POST, &destination.path("/restore"), &query, archive).await?
        };
        let entry = undo::entry_of(&response);
        if self.to_path.is_some() {
            print_warnings(response).await?;
        }
        eprintln!("copied {} to {name} on {}", source.volume, destination.hostname);
        undo::advise(entry.as_deref());
        Ok(())
    }

    /// The request for the contents of the source directory.
    fn contents(&self, source: &VolumeRef) -> Query {
        match &self.from_path {
            Some(path) => source.query().with("path", format!("/{path}/.")),
            None => source.query().with_flag("files", true),
        }
    }

    async fn copy_to_path(
        &self,
        client: &Client,
        source: &VolumeRef,
        destination: &VolumeRef,
        path: &str,
    ) -> Result<Response<Incoming>> {
        let from = self.from_path.as_deref().unwrap_or_default();
        if source == destination && Path::new(path).starts_with(from) {
            bail!(
                "cannot copy a directory into itself: clone the volume first, and copy from the clone"
            );
        }
        if is_directory(client, destination, path).await? {
            bail!(
                "directory {path} exists in volume {}: remove or rename it first",
                destination.volume
            );
        }
        let archive = body_of(
            download_path(client, source, &format!("/{from}"), Some(path), Journals::Include)
                .await?,
        );
        let query = destination.query().with("path", "/");
        client.send(Method::PUT, &destination.path("/archive"), &query, archive).await
    }
}

fn body_of(response: Response<Incoming>) -> Body {
    response.into_body().map_err(std::io::Error::other).boxed()
}

async fn is_directory(client: &Client, volume_ref: &VolumeRef, path: &str) -> Result<bool> {
    let query = volume_ref.query().with("path", format!("/{path}"));
    match client.get::<FileInVolume>(&volume_ref.path("/file"), &query).await {
        Err(error) if is_not_found(&error) => Ok(false),
        found => Ok(found?.is_directory),
    }
}
