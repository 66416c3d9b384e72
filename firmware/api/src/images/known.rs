//! The images of the cluster. What any board holds can be used on every board, so it is shown, named and
//! removed as one: `docker image ls` says the same wherever it is asked. `?node=` asks for one board's.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{Digest, ImageName, NetworkMap, NodeId};
use bramble_control::{
    Control, ControlError,
    peer::{JSON_BYTES, query_all},
};
use serde_json::Value;

use super::held::{HeldImage, User, held};
use crate::{
    forward,
    parameters::{Parameters, parameter},
};

/// Where a board tells what it holds.
pub(super) const HELD: &str = "/bramble/images";
/// Hexadecimal digits that name an image by its id, at least.
const SHORT_ID_DIGITS: usize = 4;

/// An image, as all boards together know it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct KnownImage {
    /// What the first board of [`Self::holders`] says, but for the names: these are all.
    pub(super) image: HeldImage,
    pub(super) holders: Vec<NodeId>,
    pub(super) users: Vec<User>,
}

/// What all boards hold, or the one that the request names.
pub(super) async fn known(control: &Control, parameters: &Parameters) -> Vec<KnownImage> {
    if parameter(parameters, "node").is_some() {
        return here(control).await;
    }
    let (own, others) = tokio::join!(held(control), query_all(control, HELD));
    merge(std::iter::once((control.cluster.node, own)).chain(others).collect())
}

/// What this board holds.
pub(super) async fn here(control: &Control) -> Vec<KnownImage> {
    merge(vec![(control.cluster.node, held(control).await)])
}

/// Makes one list of several boards'. A tag means one image: the one that was named last.
fn merge(boards: Vec<(NodeId, Vec<HeldImage>)>) -> Vec<KnownImage> {
    let mut images: BTreeMap<String, KnownImage> = BTreeMap::new();
    for (node, held) in boards {
        for image in held {
            let known = images.entry(image.digest.clone()).or_default();
            known.holders.push(node);
            known.users.extend(image.users.iter().cloned());
            if known.holders.len() == 1 {
                known.image = image;
                continue;
            }
            let names: BTreeSet<String> = known.image.names.drain(..).chain(image.names).collect();
            known.image.names = names.into_iter().collect();
            known.image.named_at = known.image.named_at.max(image.named_at);
        }
    }
    let mut owners: BTreeMap<String, (_, String)> = BTreeMap::new();
    for KnownImage { image, .. } in images.values() {
        let claim = (image.named_at, image.digest.clone());
        for name in image.names.iter().filter(|name| is_tagged(name)) {
            let owner = owners.entry(name.clone()).or_insert_with(|| claim.clone());
            *owner = claim.clone().max(owner.clone());
        }
    }
    let mut images: Vec<_> = images.into_values().collect();
    for KnownImage { image, .. } in &mut images {
        let digest = image.digest.clone();
        let is_its = |name: &String| owners.get(name).is_none_or(|(_, owner)| *owner == digest);
        image.names.retain(is_its);
    }
    images
}

/// Whether a name in full has a tag; one without says of which repository the image is.
pub(super) fn is_tagged(name: &str) -> bool {
    name.rsplit('/').next().is_some_and(|last| last.contains(':'))
}

impl KnownImage {
    /// Its names that have a tag.
    pub(super) fn tags(&self) -> impl Iterator<Item = &String> {
        self.image.names.iter().filter(|name| is_tagged(name))
    }

    pub(super) fn digest(&self) -> Result<Digest, ControlError> {
        self.image.digest.parse().map_err(|error| ControlError::internal(&error))
    }

    /// Its configuration, as the image has it.
    pub(super) async fn config(&self, control: &Control) -> Result<Value, ControlError> {
        let digest = self.digest()?;
        if self.holders.contains(&control.cluster.node) {
            let config = control.images.config_document(digest).await;
            let config = config.map_err(|error| ControlError::internal(&error))?;
            return serde_json::from_slice(&config).map_err(|error| ControlError::internal(&error));
        }
        let holder = self.holders.first().copied().unwrap_or(control.cluster.node);
        let path = format!("{HELD}/{digest}/config").parse();
        let path = path.map_err(|_| ControlError::Internal("no such path".to_owned()))?;
        let answer = forward::fetch(control, holder, path).await?;
        let answer = axum::body::to_bytes(answer.into_body(), 2 * JSON_BYTES).await;
        let answer = answer.map_err(|error| ControlError::internal(&error))?;
        serde_json::from_slice(&answer).map_err(|error| ControlError::internal(&error))
    }
}

/// The image that a person means: by name, by digest, by the beginning of its id.
pub(super) fn find<'a>(
    images: &'a [KnownImage],
    map: &NetworkMap,
    name: &str,
) -> Result<&'a KnownImage, ControlError> {
    let missing = || ControlError::NoSuchImage { name: name.chars().take(256).collect() };
    if let Ok(parsed) = name.parse::<ImageName>() {
        let found = match parsed.digest() {
            Some(digest) => images.iter().find(|known| known.image.digest == digest.to_string()),
            None => {
                let called = |name: &ImageName| {
                    let name = name.full();
                    images.iter().find(|known| known.image.names.contains(&name))
                };
                // What somebody has just called so comes before what the registry has by that name.
                called(&parsed).or_else(|| called(&map.own_image_name(&parsed)?))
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
    let begins = |digest: &String| {
        digest.strip_prefix("sha256:").is_some_and(|digits| digits.starts_with(hex))
    };
    let mut fitting = images
        .iter()
        .filter(|known| begins(&known.image.digest) || known.image.aliases.iter().any(begins));
    let first = fitting.next().ok_or_else(missing)?;
    match fitting.count() {
        0 => Ok(first),
        more => {
            Err(ControlError::Ambiguous { kind: "image", name: name.to_owned(), count: more + 1 })
        }
    }
}

#[cfg(test)]
mod tests {
    use bramble_cluster::Timestamp;

    use super::*;

    fn image(byte: u8, names: &[&str], named_at: u64) -> HeldImage {
        HeldImage {
            digest: Digest::from_bytes([byte; 32]).to_string(),
            aliases: vec![Digest::from_bytes([byte + 100; 32]).to_string()],
            names: names.iter().map(ToString::to_string).collect(),
            named_at: Timestamp::from_millis(named_at),
            ..HeldImage::default()
        }
    }

    #[test]
    fn a_tag_means_what_was_named_last_whichever_board_has_it() {
        let (one, two) = (NodeId::from_random(1), NodeId::from_random(2));
        let name = "docker.io/library/app:1";
        let held = vec![
            (one, vec![image(1, &[name, "localhost:5000/app"], 5), image(2, &[], 0)]),
            (two, vec![image(3, &[name, "localhost:5000/app"], 9), image(2, &["a/b:1"], 1)]),
        ];
        let images = merge(held);
        assert_eq!(images.len(), 3);
        let map = NetworkMap::default();
        let newest = find(&images, &map, "app:1").expect("it is known");
        assert_eq!((newest.image.named_at.as_millis(), newest.holders.as_slice()), (9, &[two][..]));
        assert_eq!(images[0].tags().count(), 0);
        assert_eq!(images[0].image.names, ["localhost:5000/app"], "it is still of its repository");
        assert_eq!(images[1].holders, [one, two]);
        let by_config = find(&images, &map, &"65".repeat(6)).expect("an id of its configuration");
        assert_eq!(by_config, &images[0]);
        assert!(find(&images, &map, "app:2").is_err() && find(&images, &map, "65").is_err());
    }
}
