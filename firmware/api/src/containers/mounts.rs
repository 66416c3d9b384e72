//! What is mounted into a container.

use std::path::Path;

use bramble_agent::LocalContainer;
use bramble_api_types::words::word;
use bramble_cluster::{Mount, MountKind, Propagation};
use bramble_engine::{Container, Engine, MountPoint, MountType};
use serde_json::{Value, json};

/// The mounts of a board's own container. Memory that was asked for in short is not among it, as in Docker.
pub(super) fn mounts(engine: &Engine, container: &Container) -> Vec<Value> {
    let volumes = engine.keeper().layout().volumes();
    let shown = container.mounts.iter().filter(|mount| !is_short_memory(container, mount));
    shown.map(|it| mount(&volumes, it)).collect()
}

/// The same of a task's container.
pub(super) fn mounts_of_task(volumes: &Path, container: &LocalContainer) -> Vec<Value> {
    let Some(task) = &container.task else { return Vec::new() };
    let point = |it: &Mount| {
        let mut shared = Propagation::default();
        let (kind, source) = match &it.kind {
            MountKind::Bind { source, propagation } => {
                shared = *propagation;
                (MountType::Bind, source.clone())
            }
            MountKind::Volume { name, .. } => (MountType::Volume, name.clone()),
            MountKind::Tmpfs { .. } => (MountType::Tmpfs, String::new()),
        };
        let (target, is_read_only) = (it.target.clone(), it.is_read_only);
        MountPoint {
            kind,
            source,
            target,
            is_read_only,
            propagation: shared,
            ..MountPoint::default()
        }
    };
    task.spec.container.mounts.iter().map(|it| mount(volumes, &point(it))).collect()
}

fn is_short_memory(container: &Container, mount: &MountPoint) -> bool {
    mount.kind == MountType::Tmpfs
        && !container.host.mounts.iter().any(|asked| asked.target == mount.target)
}

fn mount(volumes: &Path, mount: &MountPoint) -> Value {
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
