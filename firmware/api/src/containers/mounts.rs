//! Container mounts in Docker's format.

use std::path::Path;

use bramble_api_types::words::word;
use bramble_engine::{MountPoint, MountType};
use serde_json::{Value, json};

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
