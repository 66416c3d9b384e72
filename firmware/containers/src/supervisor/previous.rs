//! Cleans up the processes, cgroups, mounts and records of a supervisor that was killed.

use std::{collections::BTreeMap, fs, time::Duration};

use bramble_cluster::ContainerId;
use nix::mount::{MntFlags, umount2};

use super::{clock::now, containers::Container};
use crate::{
    ContainerExit, ContainerState, Layout, bundle, cgroups::Hierarchies, mount_table::MountTable,
    protocol::StatusFile,
};

/// The number of polls, and their interval, while waiting for killed processes to exit.
const MAX_ATTEMPTS: u32 = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The exit code of a container that was killed.
const KILLED: i32 = 137;

/// Kills and removes the leftovers, and returns the previous containers. Exited ones keep their
/// status, and running ones are reported as killed.
pub(super) fn clean(
    layout: &Layout,
    hierarchies: &Hierarchies,
) -> BTreeMap<ContainerId, Container> {
    for cgroup in hierarchies.children(layout.cgroup()) {
        for _ in 0..MAX_ATTEMPTS {
            let had_processes = hierarchies.kill_all(&cgroup);
            if hierarchies.remove(&cgroup) && !had_processes {
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    unmount_roots(layout);
    drop(fs::remove_dir_all(layout.oci_states()));
    drop(fs::create_dir_all(layout.oci_states()));
    drop(fs::remove_file(layout.socket()));
    adopt(layout)
}

/// Unmounts the root file systems of containers. Other mounts below our directories are left alone,
/// because the administrator may keep volumes on a separate disk.
fn unmount_roots(layout: &Layout) {
    for mount in MountTable::read().unwrap_or_default().mount_points(&["overlay"]) {
        if layout.is_rootfs(&mount) {
            let _ = umount2(&mount, MntFlags::MNT_DETACH);
        }
    }
}

fn adopt(layout: &Layout) -> BTreeMap<ContainerId, Container> {
    let mut containers = BTreeMap::new();
    for entry in fs::read_dir(layout.bundles()).into_iter().flatten().flatten() {
        let id = entry.file_name().to_str().and_then(|name| name.parse::<ContainerId>().ok());
        match id.and_then(|id| Some((id, record(layout, id)?))) {
            Some((id, container)) => {
                container.save(layout, id);
                containers.insert(id, container);
            }
            None => drop(fs::remove_dir_all(entry.path())),
        }
    }
    containers
}

/// The record of a started container; `None` if it was only created.
fn record(layout: &Layout, id: ContainerId) -> Option<Container> {
    let settings = bundle::read_settings(&layout.settings(id))?;
    let status = postcard::from_bytes(&fs::read(layout.status(id)).ok()?).ok()?;
    let StatusFile::V1 { state, started_at } = status;
    let state = match state {
        ContainerState::Starting | ContainerState::Running { .. } => {
            let at = now();
            ContainerState::Exited(ContainerExit {
                code: KILLED,
                is_out_of_memory: false,
                started_at,
                at,
            })
        }
        ended => ended,
    };
    let log = settings.log.clone().unwrap_or_else(|| layout.log(id));
    let mut container = Container::new(log, settings);
    container.state = state;
    Some(container)
}
