//! The merged list of all nodes' images, and lookup in it.

use std::collections::{BTreeMap, BTreeSet};

use bramble_api_types::{
    image::references,
    partial::{Partial, qualify_missing},
};
use bramble_cluster::{Digest, Image, ImageName, NetworkMap, NodeId, Timestamp};
use bramble_images::ConfigError;
use bytes::Bytes;

use super::{
    NODE_ROUTE,
    inventory::{self, LocalImage, User},
};
use crate::{
    Control, ControlError,
    peer::{self, Call},
};

/// The minimum length of an ID prefix.
const SHORT_ID_DIGITS: usize = 4;

/// The nodes whose images an operation covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// All nodes that respond.
    Cluster,
    /// This node.
    Node,
}

/// An image, merged from the nodes that hold it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CatalogImage {
    /// The first holder's report, with the names from all holders.
    pub image: LocalImage,
    /// The nodes that hold it.
    pub holders: Vec<NodeId>,
    /// The containers that use it, on all holders.
    pub users: Vec<User>,
}

impl CatalogImage {
    /// Its names that have a tag.
    pub(super) fn tags(&self) -> impl Iterator<Item = &String> {
        self.image.names.iter().filter(|name| is_tagged(name))
    }

    pub(super) fn digest(&self) -> Result<Digest, ControlError> {
        self.image.digest.parse().map_err(|error| ControlError::internal(&error))
    }

    /// The image in the form of the cluster's state.
    pub(crate) fn record(&self) -> Option<Image> {
        Some(Image {
            digest: self.digest().ok()?,
            names: self.image.names.iter().cloned().collect(),
            size: self.image.size,
            holders: self.holders.iter().copied().collect(),
            named_at: self.image.named_at,
        })
    }

    /// When it was built; the Unix epoch if that is unknown.
    pub fn built_at(&self) -> Timestamp {
        let built: Option<jiff::Timestamp> = self.image.created.parse().ok();
        let milliseconds = built.and_then(|at| u64::try_from(at.as_millisecond()).ok());
        Timestamp::from_millis(milliseconds.unwrap_or(0))
    }

    /// Its OCI configuration document, from a node that holds it.
    pub async fn config(&self, control: &Control) -> Result<Bytes, ControlError> {
        let digest = self.digest()?;
        match self.holders.first().filter(|_| !self.holders.contains(&control.cluster.node)) {
            None => local_config(control, digest).await,
            Some(holder) => {
                let call = Call::get(format!("{NODE_ROUTE}/{digest}/config"));
                peer::success(peer::open(control, *holder, &call).await?).await
            }
        }
    }
}

/// Lists the images in a scope, and the nodes whose images are unknown.
pub(super) async fn survey(control: &Control, scope: Scope) -> Partial<Vec<CatalogImage>> {
    let Partial { value: lists, unanswered } = lists(control, scope).await;
    Partial { value: merge(lists), unanswered }
}

/// Each node's copy of each image, with the names that it has there.
pub(super) async fn copies(control: &Control) -> Vec<CatalogImage> {
    let mut copies = Vec::new();
    for (node, images) in lists(control, Scope::Cluster).await.value {
        let copy = |image| CatalogImage { image, holders: vec![node], users: Vec::new() };
        copies.extend(images.into_iter().map(copy));
    }
    copies
}

async fn lists(control: &Control, scope: Scope) -> Partial<Vec<(NodeId, Vec<LocalImage>)>> {
    let (local, others) = match scope {
        Scope::Node => (inventory::list(control).await, Vec::new()),
        Scope::Cluster => tokio::join!(
            inventory::list(control),
            peer::ask_others::<Vec<LocalImage>>(control, NODE_ROUTE)
        ),
    };
    let unanswered = peer::unanswered(&others);
    let mut lists = vec![(control.cluster.node, local)];
    for answer in others {
        if let Ok(images) = answer.result {
            lists.push((answer.node, images));
        }
    }
    Partial { value: lists, unanswered }
}

/// Lists the images in a scope. A node that fails is not among the holders, so it keeps its copies.
pub async fn list(control: &Control, scope: Scope) -> Vec<CatalogImage> {
    survey(control, scope).await.value
}

/// Adds the nodes that may have a missing image to the error. The status stays 404, on which
/// Docker's clients pull the image.
pub(super) fn qualify(error: ControlError, unanswered: &[String]) -> ControlError {
    if unanswered.is_empty() || !matches!(error, ControlError::NoSuchImage { .. }) {
        return error;
    }
    ControlError::Missing(qualify_missing(error.to_string(), unanswered))
}

/// The image with this name, digest or unique ID prefix.
pub async fn get(
    control: &Control,
    scope: Scope,
    name: &str,
) -> Result<CatalogImage, ControlError> {
    let Partial { value: images, unanswered } = survey(control, scope).await;
    let found = find(&images, &control.node.network_map(), name).cloned();
    found.map_err(|error| qualify(error, &unanswered))
}

/// The repositories whose names contain `term`, sorted. Docker Hub's search is not part of the
/// registry protocol, so only the cluster's images are searched.
pub async fn search(
    control: &Control,
    scope: Scope,
    term: &str,
) -> Result<Partial<BTreeSet<String>>, ControlError> {
    let Partial { value: images, unanswered } = survey(control, scope).await;
    let mut repositories = BTreeSet::new();
    for CatalogImage { image, .. } in images {
        let (tags, _) = references(&image.digest, &image.names);
        let names = tags.iter().filter_map(|tag| Some(tag.rsplit_once(':')?.0.to_owned()));
        repositories.extend(names.filter(|name| name.contains(term)));
    }
    if repositories.is_empty() {
        let message = format!(
            "no image in this cluster matches {term:?}, and Bramble does not search Docker Hub: \
             search https://hub.docker.com, then use `docker pull`"
        );
        return Err(ControlError::Unsupported(qualify_missing(message, &unanswered)));
    }
    Ok(Partial { value: repositories, unanswered })
}

/// The OCI configuration document of an image on this node.
pub async fn local_config(control: &Control, digest: Digest) -> Result<Bytes, ControlError> {
    control.images.config_document(digest).await.map(Bytes::from).map_err(|error| match error {
        ConfigError::Unknown { .. } => ControlError::Missing(error.to_string()),
        _ => ControlError::internal(&error),
    })
}

/// [`get`] in a list that was already fetched.
pub(super) fn find<'a>(
    images: &'a [CatalogImage],
    map: &NetworkMap,
    name: &str,
) -> Result<&'a CatalogImage, ControlError> {
    let missing = || ControlError::NoSuchImage { name: name.chars().take(256).collect() };
    if let Ok(parsed) = name.parse::<ImageName>() {
        let found = match parsed.digest() {
            Some(digest) => images.iter().find(|entry| entry.image.digest == digest.to_string()),
            None => {
                let named = |name: &ImageName| {
                    let name = name.full();
                    images.iter().find(|entry| entry.image.names.contains(&name))
                };
                // An exact tag takes precedence over the name's equivalent in the cluster registry.
                named(&parsed).or_else(|| named(&map.own_image_name(&parsed)?))
            }
        };
        if let Some(found) = found {
            return Ok(found);
        }
    }
    let hex = name.strip_prefix("sha256:").unwrap_or(name);
    if hex.len() < SHORT_ID_DIGITS || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(missing());
    }
    let has_prefix = |digest: &String| {
        digest.strip_prefix("sha256:").is_some_and(|digits| digits.starts_with(hex))
    };
    let mut matching = images.iter().filter(|entry| {
        has_prefix(&entry.image.digest) || entry.image.aliases.iter().any(has_prefix)
    });
    let first = matching.next().ok_or_else(missing)?;
    match matching.count() {
        0 => Ok(first),
        more => {
            Err(ControlError::Ambiguous { kind: "image", name: name.to_owned(), count: more + 1 })
        }
    }
}

/// Whether a fully qualified name has a tag. A name without one only records the repository.
pub(crate) fn is_tagged(name: &str) -> bool {
    name.rsplit('/').next().is_some_and(|last| last.contains(':'))
}

/// Merges the nodes' lists. A tag that several images have goes to the one that was named last.
fn merge(nodes: Vec<(NodeId, Vec<LocalImage>)>) -> Vec<CatalogImage> {
    let mut images: BTreeMap<String, CatalogImage> = BTreeMap::new();
    for (node, node_images) in nodes {
        for image in node_images {
            let entry = images.entry(image.digest.clone()).or_default();
            entry.holders.push(node);
            entry.users.extend(image.users.iter().cloned());
            if entry.holders.len() == 1 {
                entry.image = image;
                continue;
            }
            let names: BTreeSet<String> = entry.image.names.drain(..).chain(image.names).collect();
            entry.image.names = names.into_iter().collect();
            entry.image.named_at = entry.image.named_at.max(image.named_at);
        }
    }
    let mut owners: BTreeMap<String, (_, String)> = BTreeMap::new();
    for CatalogImage { image, .. } in images.values() {
        let claim = (image.named_at, image.digest.clone());
        for name in image.names.iter().filter(|name| is_tagged(name)) {
            let owner = owners.entry(name.clone()).or_insert_with(|| claim.clone());
            *owner = claim.clone().max(owner.clone());
        }
    }
    let mut images: Vec<_> = images.into_values().collect();
    for CatalogImage { image, .. } in &mut images {
        let digest = image.digest.clone();
        let is_owned = |name: &String| owners.get(name).is_none_or(|(_, owner)| *owner == digest);
        image.names.retain(is_owned);
    }
    images
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(byte: u8, names: &[&str], named_at: u64) -> LocalImage {
        LocalImage {
            digest: Digest::from_bytes([byte; 32]).to_string(),
            aliases: vec![Digest::from_bytes([byte + 100; 32]).to_string()],
            names: names.iter().map(ToString::to_string).collect(),
            named_at: Timestamp::from_millis(named_at),
            ..LocalImage::default()
        }
    }

    #[test]
    fn a_tag_belongs_to_the_image_that_was_named_last_on_any_node() {
        let (one, two) = (NodeId::from_random(1), NodeId::from_random(2));
        let name = "docker.io/library/app:1";
        let node_images = vec![
            (one, vec![image(1, &[name, "localhost:5000/app"], 5), image(2, &[], 0)]),
            (two, vec![image(3, &[name, "localhost:5000/app"], 9), image(2, &["a/b:1"], 1)]),
        ];
        let images = merge(node_images);
        assert_eq!(images.len(), 3);
        let map = NetworkMap::default();
        let newest = find(&images, &map, "app:1").expect("the tag exists");
        assert_eq!((newest.image.named_at.as_millis(), newest.holders.as_slice()), (9, &[two][..]));
        assert_eq!(images[0].tags().count(), 0);
        assert_eq!(images[0].image.names, ["localhost:5000/app"], "it keeps its repository");
        assert_eq!(images[1].holders, [one, two]);
        let by_config = find(&images, &map, &"65".repeat(6)).expect("the config ID matches");
        assert_eq!(by_config, &images[0]);
        assert!(find(&images, &map, "app:2").is_err() && find(&images, &map, "65").is_err());
    }
}
