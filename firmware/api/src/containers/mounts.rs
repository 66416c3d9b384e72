//! What is mounted into a container.

use std::path::Path;

use bramble_api_types::words::word;
use bramble_cluster::{ContainerId, Mount, MountKind};
use bramble_containers::anonymous_name;
use bramble_engine::{Container, MountPoint, MountType};
use serde_json::{Value, json};

/// The mounts of a standalone container. As in Docker, `--tmpfs` mounts are left out.
pub(super) fn of_standalone(container: &Container) -> Vec<MountPoint> {
    container.mounts.iter().filter(|mount| !is_short_memory(container, mount)).cloned().collect()
}

/// The mounts of a task, with the names that the supervisor gave to its anonymous volumes.
pub(super) fn of_task(id: ContainerId, mounts: &[Mount]) -> Vec<MountPoint> {
    let mut volumes = 0;
    let point = |mount: &Mount| {
        let (target, is_read_only) = (mount.target.clone(), mount.is_read_only);
        let base = MountPoint { target, is_read_only, ..MountPoint::default() };
        match mount.kind.clone() {
            MountKind::Bind { source, propagation } => {
                MountPoint { kind: MountType::Bind, source, propagation, ..base }
            }
            MountKind::Volume { name, .. } => {
                let source = if name.is_empty() { anonymous_name(id, volumes) } else { name };
                volumes += 1;
                MountPoint { source, ..base }
            }
            MountKind::Tmpfs { .. } => MountPoint { kind: MountType::Tmpfs, ..base },
        }
    };
    mounts.iter().map(point).collect()
}

fn is_short_memory(container: &Container, mount: &MountPoint) -> bool {
    mount.kind == MountType::Tmpfs
        && !container.host.mounts.iter().any(|asked| asked.target == mount.target)
}

pub(super) fn to_json(volumes: &Path, mount: &MountPoint) -> Value {
    let MountPoint { source, target, mode, is_read_only, .. } = mount;
    let mut shown = json!({ "Destination": target, "Mode": mode, "RW": !is_read_only });
    match mount.kind {
        MountType::Bind => {
            shown["Type"] = json!("bind");
            shown["Source"] = json!(source);
            shown["Propagation"] = json!(word(mount.propagation));
        }
        MountType::Volume => {
            shown["Type"] = json!("volume");
            shown["Name"] = json!(source);
            shown["Source"] = json!(volumes.join(source).join("data"));
            shown["Driver"] = json!("local");
            shown["Propagation"] = json!("");
        }
        MountType::Tmpfs => {
            shown["Type"] = json!("tmpfs");
            shown["Source"] = json!("");
            shown["Propagation"] = json!("");
        }
    }
    shown
}
