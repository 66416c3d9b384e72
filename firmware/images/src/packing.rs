//! The periodic work on the store: packs, evicts and unpacks images as the cluster's needs change.

use std::sync::Arc;

use crate::{
    ImageStore, StoredImage,
    retention::NeededImages,
    space::disk_usage,
    store::{Inner, Pins},
};

impl ImageStore {
    /// Sets the images that the cluster needs, as in [`bramble_cluster::NetworkMap::images`].
    pub fn set_needed(&self, images: NeededImages) {
        self.inner.state().retention.update(images);
    }

    /// Packs old versions, evicts images if the disk is filling up, and unpacks those that a failover
    /// would need. Writes nothing unless one of these is due.
    pub async fn tidy(&self) {
        let inner = Arc::clone(&self.inner);
        crate::blocking(move || inner.pack()).await;
        self.relieve_disk().await;
        let inner = Arc::clone(&self.inner);
        crate::blocking(move || inner.prepare_failover()).await;
    }
}

impl Inner {
    /// Blocks.
    pub(crate) fn pack(&self) {
        let has_packed = {
            let state = &mut *self.state();
            state.retention.pack(&state.images)
        };
        if has_packed {
            self.collect_garbage();
        }
    }

    /// Unpacks the spare copy of a service that has become able to fail over. Blocks.
    fn prepare_failover(self: &Arc<Self>) {
        let due: Vec<StoredImage> = {
            let state = self.state();
            let digests = state.retention.unprepared();
            digests.filter_map(|digest| state.images.get(digest).cloned()).collect()
        };
        for image in due {
            let is_unpacked = self.is_unpacked(&image.layers);
            if !is_unpacked && self.is_short_after(disk_usage(image.size(), false)) {
                continue;
            }
            self.state().retention.mark_prepared(image.digest);
            let mut pins = Pins::new(Arc::clone(self));
            image.layers.iter().for_each(|layer| pins.add(*layer));
            if let Err(error) = self.ensure_layers(&image) {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(image = %image.digest, error, "failed to unpack a spare copy");
            }
        }
    }
}
