//! Which images the cluster needs, and which of them stay unpacked.
//!
//! Unpacked layers take about four times the space of their blobs. A service's current image and
//! its rollback keep them. Older versions keep only their blobs, and so do the spare copies of
//! services that cannot fail over.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use bramble_cluster::{Digest, NetworkMap, ServiceId, Timestamp};

use crate::StoredImage;

/// How long an old version stays unpacked once somebody has needed it again.
const UNPACKED_FOR: Duration = Duration::from_secs(24 * 3_600);

/// The form of [`NetworkMap::images`].
pub(crate) type NeededImages = BTreeMap<ServiceId, BTreeSet<Digest>>;

#[derive(Debug, Default)]
pub(crate) struct Retention {
    /// The images of services, rollbacks and operations; `None` until the cluster has named them.
    required: Option<NeededImages>,
    /// The images of stored revisions and of the trash.
    revisions: BTreeSet<Digest>,
    failover: BTreeSet<Digest>,
    /// The images that a service has moved on from. A removed service may soon be created again.
    superseded: BTreeSet<Digest>,
    /// When images were unpacked for anything but a service.
    unpacked_at: BTreeMap<Digest, Instant>,
    /// The images whose layers are not kept.
    packed: BTreeSet<Digest>,
    /// The images for a failover that have been unpacked, or could not be.
    prepared: BTreeSet<Digest>,
}

impl Retention {
    /// Whether an image must stay. Any may be needed until the cluster has named them.
    pub(crate) fn is_required(&self, image: Digest) -> bool {
        self.required
            .as_ref()
            .is_none_or(|required| required.values().any(|images| images.contains(&image)))
    }

    pub(crate) const fn is_known(&self) -> bool {
        self.required.is_some()
    }

    pub(crate) fn is_in_revision(&self, image: Digest) -> bool {
        self.revisions.contains(&image)
    }

    /// Whether an image was recently unpacked for a user who may be about to start it.
    pub(crate) fn is_fresh(&self, image: Digest) -> bool {
        self.unpacked_at.contains_key(&image)
    }

    pub(crate) fn is_packed(&self, image: Digest) -> bool {
        self.packed.contains(&image)
    }

    pub(crate) fn is_for_failover(&self, image: Digest) -> bool {
        self.failover.contains(&image)
    }

    /// The images for a failover that may still be packed.
    pub(crate) fn unprepared(&self) -> impl Iterator<Item = &Digest> {
        self.failover.difference(&self.prepared)
    }

    pub(crate) fn mark_prepared(&mut self, image: Digest) {
        self.prepared.insert(image);
    }

    /// Keeps the layers of an image that is being unpacked.
    pub(crate) fn mark_unpacked(&mut self, image: Digest) {
        self.packed.remove(&image);
        self.superseded.remove(&image);
        self.unpacked_at.insert(image, Instant::now());
    }

    pub(crate) fn update(&mut self, mut required: NeededImages) {
        self.revisions = required.remove(&NetworkMap::REVISION_IMAGES).unwrap_or_default();
        self.failover = required.remove(&NetworkMap::FAILOVER_IMAGES).unwrap_or_default();
        self.prepared.retain(|image| self.failover.contains(image));
        for (service, before) in self.required.take().unwrap_or_default() {
            self.unpacked_at.retain(|image, _| !before.contains(image));
            if let Some(after) =
                required.get(&service).filter(|_| service != NetworkMap::ROLLBACK_IMAGES)
            {
                self.superseded.extend(before.difference(after));
            }
        }
        for image in required.values().flatten() {
            self.superseded.remove(image);
            self.packed.remove(image);
        }
        self.required = Some(required);
    }

    /// Selects the packed images again, and returns whether one has been added.
    pub(crate) fn pack(&mut self, images: &BTreeMap<Digest, StoredImage>) -> bool {
        self.superseded.retain(|image| images.contains_key(image));
        self.unpacked_at.retain(|_, time| time.elapsed() < UNPACKED_FOR);
        let is_old = |image: &&StoredImage| {
            let is_automatic = image.named_at == Timestamp::default();
            self.is_in_revision(image.digest)
                || (is_automatic && self.superseded.contains(&image.digest))
        };
        let old = images.values().filter(is_old).map(|image| image.digest);
        let packed = BTreeSet::from_iter(
            old.filter(|image| !self.is_required(*image) && !self.is_fresh(*image)),
        );
        let has_grown = !packed.is_subset(&self.packed);
        self.packed = packed;
        has_grown
    }
}
