//! Available updates, in the form of Home Assistant's `update` entities.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{Digest, ImageReference, Node, NodeId, Service, UpdateState};
use serde_json::{Value, json};

/// The available updates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Offers {
    /// The digests that the services' image tags currently resolve to.
    pub(crate) images: Vec<(ImageReference, Digest)>,
    /// The nodes for which there is a newer OS, and its version.
    pub(crate) systems: BTreeMap<NodeId, String>,
    /// The nodes on which a requested OS update is being staged.
    pub(crate) staging: BTreeSet<NodeId>,
    /// The nodes of the active OS rollout.
    pub(crate) installing: BTreeSet<NodeId>,
}

impl Offers {
    /// A newer image for the service, if there is one.
    pub(crate) fn image_for(&self, service: &Service) -> Option<Digest> {
        let image = &service.spec.task.container.image;
        let (_, newest) = self.images.iter().find(|(known, _)| known == image)?;
        (image.digest? != *newest).then_some(*newest)
    }

    pub(crate) fn of_service(&self, service: &Service) -> Value {
        // Add a prefix: Home Assistant offers no version that parses as a lower number.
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

    pub(crate) fn of_node(&self, node: &Node) -> Value {
        let installed = &node.description.engine_version;
        json!({
            "installed_version": installed,
            "latest_version": self.systems.get(&node.id).unwrap_or(installed),
            "in_progress": self.staging.contains(&node.id) || self.installing.contains(&node.id),
        })
    }
}
