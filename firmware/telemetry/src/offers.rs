//! Available updates, in the form of Home Assistant's `update` entities.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{ClusterState, Digest, Node, NodeId, Service, ServiceId, UpdateState};
use bramble_control::stacks::updates::offered::{ImageOffers, OfferedImage, kept_image};
use serde_json::{Value, json};

/// Home Assistant's limit for a release summary.
const SUMMARY_BYTES: usize = 255;

/// The available updates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Offers {
    /// The services for which there is a newer image.
    pub(crate) images: BTreeMap<ServiceId, OfferedImage>,
    /// The services whose registry did not answer the last check.
    pub(crate) unknown: BTreeSet<ServiceId>,
    /// Why the last request to install an offered image was refused.
    pub(crate) refusals: BTreeMap<ServiceId, String>,
    /// The nodes for which there is a newer OS, and its version.
    pub(crate) systems: BTreeMap<NodeId, String>,
    /// The nodes on which a requested OS update is being staged.
    pub(crate) staging: BTreeSet<NodeId>,
    /// The nodes of the active OS rollout.
    pub(crate) installing: BTreeSet<NodeId>,
}

impl Offers {
    /// Replaces the offered images, and returns whether they have changed.
    pub(crate) fn set_images(&mut self, offers: ImageOffers) -> bool {
        let earlier = std::mem::replace(&mut self.images, offers.newer);
        let was_unknown = std::mem::replace(&mut self.unknown, offers.unknown);
        self.refusals.retain(|id, _| self.images.get(id) == earlier.get(id));
        self.images != earlier || self.unknown != was_unknown
    }

    /// A newer image for the service, if there is one.
    pub(crate) fn image_for(&self, service: &Service) -> Option<Digest> {
        let image = &service.spec.task.container.image;
        let offered = self.images.get(&service.id)?;
        (image.digest.is_some() && offered.running == *image).then_some(offered.digest)
    }

    pub(crate) fn of_service(&self, state: &ClusterState, service: &Service) -> Value {
        // Add a prefix: Home Assistant offers no version that parses as a lower number.
        let version = |digest: Option<Digest>| {
            digest.map_or_else(|| "unknown".to_owned(), |it| format!("sha256:{:.12}", it.hex()))
        };
        let deployed = &service.spec.task.container.image;
        let installed = kept_image(state, service).unwrap_or(deployed).digest;
        let operation = service.spec.stack().and_then(|stack| state.operation_on(stack));
        let is_updating = operation.is_some_and(|operation| operation.update().is_some())
            || service
                .update_status
                .as_ref()
                .is_some_and(|status| status.state == UpdateState::Updating);
        let status = match self.unknown.contains(&service.id) {
            true => "Check failed: it is unknown whether the registry has a newer image",
            false => "",
        };
        let refusal = self.refusals.get(&service.id).map_or(status, String::as_str);
        let summary = &refusal[..refusal.floor_char_boundary(SUMMARY_BYTES)];
        json!({
            "installed_version": version(installed),
            "latest_version": version(self.image_for(service).or(deployed.digest)),
            "in_progress": is_updating,
            "release_summary": summary,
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
