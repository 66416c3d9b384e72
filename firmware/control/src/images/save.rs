//! Streams images as a tar archive, from a node that holds all of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufWriter},
};

use bramble_api_types::{escape_component, partial::Partial};
use bramble_cluster::{Digest, ImageName, NetworkMap};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use hyper::{Uri, header::HeaderValue};
use tokio_util::io::{ReaderStream, SyncIoBridge};

use super::{
    NODE_ROUTE,
    catalog::{self, CatalogImage, Scope, find, is_tagged},
    stack_files,
};
use crate::{
    Control, ControlError,
    peer::{self, Call, READ_ONLY},
    transfers::Chunks,
};

/// How far the writer may run ahead of the reader.
const PIPE_BYTES: usize = 256 * 1_024;
const CHUNK_BYTES: usize = 64 * 1_024;

/// The tags to save, by image digest.
pub type Contents = BTreeMap<String, BTreeSet<String>>;

/// Saves the named images for a client.
pub async fn save(
    control: &Control,
    scope: Scope,
    names: &[String],
    is_read_only: bool,
) -> Result<Chunks, ControlError> {
    if names.is_empty() {
        return Err(ControlError::BadRequest("missing required parameter: names".to_owned()));
    }
    let Partial { value: images, unanswered } = catalog::survey(control, scope).await;
    let map = control.node.network_map();
    let mut contents = Contents::new();
    let mut requested: Vec<&CatalogImage> = Vec::new();
    for name in names {
        let selected = select(&images, &map, name);
        for (image, tags) in selected.map_err(|error| catalog::qualify(error, &unanswered))? {
            contents.entry(image.image.digest.clone()).or_default().extend(tags);
            requested.push(image);
        }
    }
    let has_all = |node| requested.iter().all(|image| image.holders.contains(node));
    if has_all(&control.cluster.node) {
        return save_for_client(control, contents, is_read_only).await;
    }
    let Some(holder) = requested.iter().flat_map(|image| &image.holders).find(|node| has_all(node))
    else {
        let message = "no node has all of these images: save them one by one".to_owned();
        return Err(ControlError::Conflict(message));
    };
    let contents =
        serde_json::to_string(&contents).map_err(|error| ControlError::internal(&error))?;
    let path = format!("{NODE_ROUTE}/archive?images={}", escape_component(&contents));
    path.parse::<Uri>().map_err(|_| ControlError::BadRequest("too many image names".to_owned()))?;
    let mut call = Call::get(path);
    if is_read_only {
        call = call.header(READ_ONLY, HeaderValue::from_static("1"));
    }
    let response = peer::open(control, *holder, &call).await?;
    Ok(peer::check(response).await?.into_data_stream().map_err(io::Error::other).boxed())
}

/// Saves images on this node for a client. A read-only one gets no image with a stack's files.
pub async fn save_for_client(
    control: &Control,
    contents: Contents,
    is_read_only: bool,
) -> Result<Chunks, ControlError> {
    if is_read_only {
        for digest in contents.keys() {
            let digest: Digest = digest.parse().map_err(|error| ControlError::invalid(&error))?;
            stack_files::refuse_image(control, digest).await?;
        }
    }
    save_local(control, contents)
}

/// Saves images that are on this node. The archive is written as it is read.
pub(crate) fn save_local(control: &Control, contents: Contents) -> Result<Chunks, ControlError> {
    let mut images = BTreeMap::new();
    for (digest, names) in contents {
        let digest: Digest = digest.parse().map_err(|error| ControlError::internal(&error))?;
        if control.images.find(digest).is_none() {
            return Err(ControlError::NoSuchImage { name: digest.to_string() });
        }
        let names = names.iter().filter_map(|name| name.parse().ok()).collect();
        images.insert(digest, names);
    }
    let (reader, writer) = tokio::io::duplex(PIPE_BYTES);
    let store = control.images.clone();
    let saving = bramble_threads::spawn_blocking(move || {
        store.save(&images, BufWriter::with_capacity(CHUNK_BYTES, SyncIoBridge::new(writer)))
    });
    // A truncated archive must not look complete.
    let ended = stream::once(async {
        match saving.await {
            Ok(Ok(())) => Ok(Bytes::new()),
            Ok(Err(error)) => Err(io::Error::other(error)),
            Err(error) => Err(io::Error::other(error)),
        }
    });
    Ok(ReaderStream::with_capacity(reader, CHUNK_BYTES).chain(ended).boxed())
}

/// The images and tags that a name selects. A repository selects all its tags, and an ID none.
fn select<'a>(
    images: &'a [CatalogImage],
    map: &NetworkMap,
    name: &str,
) -> Result<Vec<(&'a CatalogImage, BTreeSet<String>)>, ControlError> {
    if let Ok(parsed) = name.parse::<ImageName>() {
        let is_repository = !is_tagged(name) && parsed.digest().is_none();
        let prefix = format!("{}:", parsed.repository());
        let is_selected = |tag: &&String| match is_repository {
            true => tag.starts_with(&prefix),
            false => **tag == parsed.full(),
        };
        let tagged = images.iter().map(|image| (image, image.tags().filter(is_selected)));
        let tagged = tagged.map(|(image, tags)| (image, tags.cloned().collect::<BTreeSet<_>>()));
        let tagged: Vec<_> = tagged.filter(|(_, tags)| !tags.is_empty()).collect();
        if !tagged.is_empty() {
            return Ok(tagged);
        }
    }
    find(images, map, name).map(|image| vec![(image, BTreeSet::new())])
}
