//! `docker save`: images as an archive, from a board that has all of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufWriter},
    sync::Arc,
};

use axum::{
    body::{Body, Bytes},
    extract::{RawQuery, State},
    http::header,
    response::{IntoResponse, Response},
};
use bramble_cluster::{Digest, ImageName, chain};
use bramble_control::{Control, ControlError};
use futures_util::{StreamExt, stream};
use tokio_util::io::{ReaderStream, SyncIoBridge};

use super::known::{HELD, KnownImage, find, known};
use crate::{
    error::ApiError,
    forward,
    parameters::{Parameters, parameter},
};

/// Bytes that are made before the client has read those before them.
const PIPE_BYTES: usize = 256 * 1_024;
/// Bytes that are written and sent at a time.
const PIECE_BYTES: usize = 64 * 1_024;

/// What an archive is made of: images, and by which of their names.
type Contents = BTreeMap<String, BTreeSet<String>>;

/// `GET /images/get?names=a&names=b`
pub(super) async fn several(
    State(control): State<Arc<Control>>,
    RawQuery(query): RawQuery,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let query = query.unwrap_or_default();
    let pairs = form_urlencoded::parse(query.as_bytes());
    let names = pairs.filter(|(key, _)| key == "names").map(|(_, name)| name.into_owned());
    save(&control, &parameters, &names.collect::<Vec<_>>()).await.map_err(ApiError)
}

/// Saves the images that people mean by these names.
pub(super) async fn save(
    control: &Arc<Control>,
    parameters: &Parameters,
    names: &[String],
) -> Result<Response, ControlError> {
    if names.is_empty() {
        return Err(ControlError::BadRequest("missing required parameter: names".to_owned()));
    }
    let images = known(control, parameters).await;
    let map = control.node.network_map();
    let mut contents = Contents::new();
    let mut wanted: Vec<&KnownImage> = Vec::new();
    for name in names {
        for (image, tags) in meant(&images, &find(&images, &map, name), name)? {
            contents.entry(image.image.digest.clone()).or_default().extend(tags);
            wanted.push(image);
        }
    }
    let has_all = |node| wanted.iter().all(|image| image.holders.contains(node));
    if has_all(&control.cluster.node) {
        return archive(control, contents);
    }
    let Some(holder) = wanted.iter().flat_map(|image| &image.holders).find(|node| has_all(node))
    else {
        let message = "no node has all of these images: save them one by one".to_owned();
        return Err(ControlError::Conflict(message));
    };
    let contents =
        serde_json::to_string(&contents).map_err(|error| ControlError::internal(&error))?;
    let query: String =
        form_urlencoded::Serializer::new(String::new()).append_pair("images", &contents).finish();
    let path = format!("{HELD}/archive?{query}").parse();
    let path = path.map_err(|_| ControlError::BadRequest("too many image names".to_owned()))?;
    forward::fetch(control, *holder, path).await
}

/// The images that a name means, each with its tags to be saved: by the name of a repository alone all
/// that it has, by an id none.
fn meant<'a>(
    images: &'a [KnownImage],
    found: &Result<&'a KnownImage, ControlError>,
    name: &str,
) -> Result<Vec<(&'a KnownImage, BTreeSet<String>)>, ControlError> {
    if let Ok(parsed) = name.parse::<ImageName>() {
        let is_repository = !super::known::is_tagged(name) && parsed.digest().is_none();
        let prefix = format!("{}:", parsed.repository());
        let is_meant = |tag: &&String| match is_repository {
            true => tag.starts_with(&prefix),
            false => **tag == parsed.full(),
        };
        let tagged = images.iter().map(|image| (image, image.tags().filter(is_meant)));
        let tagged = tagged.map(|(image, tags)| (image, tags.cloned().collect::<BTreeSet<_>>()));
        let tagged: Vec<_> = tagged.filter(|(_, tags)| !tags.is_empty()).collect();
        if !tagged.is_empty() {
            return Ok(tagged);
        }
    }
    found.clone().map(|image| vec![(image, BTreeSet::new())])
}

/// `GET /bramble/images/archive`: what another board was asked for and has not.
pub(super) async fn for_others(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let contents = parameter(&parameters, "images").unwrap_or_default();
    let contents = serde_json::from_str(contents);
    archive(&control, contents.map_err(|error| ControlError::BadRequest(chain(&error)))?)
        .map_err(ApiError)
}

/// Writes the archive while it is read.
fn archive(control: &Control, contents: Contents) -> Result<Response, ControlError> {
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
        store.save(&images, BufWriter::with_capacity(PIECE_BYTES, SyncIoBridge::new(writer)))
    });
    // An archive that breaks off must not look like a whole one.
    let ended = stream::once(async {
        match saving.await {
            Ok(Ok(())) => Ok(Bytes::new()),
            Ok(Err(error)) => Err(io::Error::other(error)),
            Err(error) => Err(io::Error::other(error)),
        }
    });
    let content = [(header::CONTENT_TYPE, "application/x-tar")];
    let pieces = ReaderStream::with_capacity(reader, PIECE_BYTES).chain(ended);
    Ok((content, Body::from_stream(pieces)).into_response())
}
