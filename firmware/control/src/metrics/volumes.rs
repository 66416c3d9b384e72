//! Metrics of replicated volumes.

use bramble_api_types::replication::ReplicationState;
use bramble_cluster::{ClusterState, Metric, to_f64};

use crate::{
    Control,
    volumes::status::{self, Observations},
};

/// Metrics from the catalog. Only the leader reports these.
pub(super) fn of_leader(state: &ClusterState) -> [Metric; 4] {
    let mut states =
        Metric::gauge("bramble_volume_state", "1 for the state of a replicated volume.");
    let mut copies =
        Metric::gauge("bramble_volume_copies_in_sync", "Reachable copies that are in sync.");
    let mut sizes = Metric::gauge("bramble_volume_size_bytes", "Size of a replicated volume.");
    let mut differing =
        Metric::gauge("bramble_volume_differing_bytes", "Data that differs between the copies.");
    for (volume, _) in state.volumes().replicated().filter(|(it, _)| !it.is_superseded) {
        let status = status::describe(state, volume, &Observations::new());
        let (name, id) = (("volume", &*status.name), ("id", &*status.id));
        for it in ReplicationState::REPLICATED {
            states.add(&[name, id, ("state", &it.name())], f64::from(it == status.state));
        }
        copies.add(&[name, id], to_f64(status.copies_in_sync() as u64));
        sizes.add(&[name, id], to_f64(status.size));
        differing.add(&[name, id], to_f64(status.differing_bytes));
    }
    [states, copies, sizes, differing]
}

/// Metrics of this node's copies, available without a leader.
pub(super) fn of_node(control: &Control) -> [Metric; 6] {
    let mut connected =
        Metric::gauge("bramble_volume_connected", "Whether the other copy is connected.");
    let mut blocked =
        Metric::gauge("bramble_volume_writes_blocked", "Whether writes wait for a quorum.");
    let mut behind =
        Metric::gauge("bramble_volume_out_of_sync_bytes", "Data that a resync must compare.");
    let mut progress =
        Metric::gauge("bramble_volume_resync_ratio", "Progress of a running resync.");
    let mut used =
        Metric::gauge("bramble_volume_used_ratio", "Used blocks or inodes, whichever is more.");
    let mut read_only =
        Metric::gauge("bramble_volume_read_only", "Whether an error has made it read-only.");
    let map = control.node.network_map();
    for (id, status) in status::local(control) {
        let Some(volume) = map.volumes.get(&id) else { continue };
        let id = id.to_string();
        let labels = [("volume", &*volume.copy.name), ("id", &*id)];
        connected.add(&labels, f64::from(status.is_connected));
        blocked.add(&labels, f64::from(status.is_frozen));
        behind.add(&labels, to_f64(status.out_of_sync_bytes));
        if let Some(percent) = status.used_percent {
            used.add(&labels, f64::from(percent) / 100.0);
            read_only.add(&labels, f64::from(status.is_read_only));
        }
        if let Some(percent) = status.resync_percent {
            progress.add(&labels, f64::from(percent) / 100.0);
        }
    }
    [connected, blocked, behind, progress, used, read_only]
}
