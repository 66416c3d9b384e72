//! Finds volumes that are not on the disk that their driver options declare.

use bramble_cluster::{ClusterState, ServiceId, ServiceSpec, Slot, VolumeState};

/// Describes a declared disk whose volume is a plain directory, which is how a restore creates it.
pub fn unapplied(state: &ClusterState, spec: &ServiceSpec) -> Option<String> {
    spec.mounted_data(ServiceId::default(), Slot::Replica(1)).find_map(|data| {
        let device = data.device.as_ref().filter(|_| !data.is_remote)?;
        let plain = state.volumes().named(&data.name).find(|volume| {
            volume.state == VolumeState::Ready
                && !(volume.copy.is_mount || volume.is_superseded || volume.users.is_empty())
        })?;
        Some(format!(
            "volume {} is on the data disk of {}, not on {device} as its driver options declare: \
             give the volume a new name to use {device}, or remove `driver_opts` to keep this copy",
            data.name, plain.hostname
        ))
    })
}
