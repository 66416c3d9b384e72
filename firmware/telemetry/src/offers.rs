//! What is newer than what runs, as Home Assistant's `update` entities want to hear it.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{Digest, ImageReference, Node, NodeId, Service, UpdateState};
use serde_json::{Value, json};

/// What could be installed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Offers {
    /// What the names of services' images mean by now.
    pub(crate) images: Vec<(ImageReference, Digest)>,
    /// The boards for which there is a newer system, and its version.
    pub(crate) systems: BTreeMap<NodeId, String>,
    /// The nodes on which it was requested and is being staged.
    pub(crate) staging: BTreeSet<NodeId>,
    /// The nodes of the active OS rollout.
    pub(crate) installing: BTreeSet<NodeId>,
}

impl Offers {
    /// The image that a service could have in the place of its own.
    pub(crate) fn image_for(&self, service: &Service) -> Option<Digest> {
        let image = &service.spec.task.container.image;
        let (_, newest) = self.images.iter().find(|(known, _)| known == image)?;
        (image.digest? != *newest).then_some(*newest)
    }

    pub(crate) fn of_service(&self, service: &Service) -> Value {
        // With a word before it: Home Assistant offers nothing that it takes for a lower number.
        let version = |digest: Option<Digest>| {
            digest.map_or_else(|| "unknown".to_owned(), |it| format!("sha256:{:.12}", it.hex()))
        };
        let installed = service.spec.task.container.image.digest;
        json!({
            "installed_version": version(installed),
            "latest_version": version(self.image_for(service).or(installed)),
            "in_progress": service.update_status.as_ref().is_some_and(|it| it.state == UpdateState::Updating),
        })
    }

    pub(crate) fn of_board(&self, node: &Node) -> Value {
        let installed = &node.description.engine_version;
        json!({
            "installed_version": installed,
            "latest_version": self.systems.get(&node.id).unwrap_or(installed),
            "in_progress": self.staging.contains(&node.id) || self.installing.contains(&node.id),
        })
    }
}
