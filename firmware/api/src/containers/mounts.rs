//! Container mounts in Docker's format.

use std::path::Path;

use bramble_api_types::enum_names::docker_name;
use bramble_engine::{MountPoint, MountType};
use serde_json::{Value, json};

pub(super) fn to_json(volumes: &Path, mount: &MountPoint) -> Value {
    let MountPoint { source, target, mode, is_read_only, .. } = mount;
    let mut json = json!({ "Destination": target, "Mode": mode, "RW": !is_read_only });
    match mount.kind {
        MountType::Bind => {
            json["Type"] = json!("bind");
            json["Source"] = json!(source);
            json["Propagation"] = json!(docker_name(mount.propagation));
        }
        MountType::Volume => {
            json["Type"] = json!("volume");
            json["Name"] = json!(source);
            json["Source"] = json!(volumes.join(source).join("data"));
            json["Driver"] = json!("local");
            json["Propagation"] = json!("");
        }
        MountType::Tmpfs => {
            json["Type"] = json!("tmpfs");
            json["Source"] = json!("");
            json["Propagation"] = json!("");
        }
    }
    json
}
