//! Devices and privileges of a service. Most have no Swarm field and are encoded as labels.

use bramble_api_types::privileges::Privileges;
use serde_json::Value;

use super::tree::items;

/// Returns the generated labels for a service, and warns about unsupported settings.
pub(super) fn labels(
    name: &str,
    service: &Value,
    warnings: &mut Vec<String>,
) -> Vec<(&'static str, String)> {
    let mut all = Vec::new();
    let devices: Vec<String> = items(&service["devices"]).map(device).collect();
    if !devices.is_empty() {
        all.push(("bramble.devices", devices.join(" ")));
    }
    if service["privileged"] == true {
        all.push(("bramble.privileged", "true".to_owned()));
    }
    for (key, label) in [("pid", "bramble.pid"), ("ipc", "bramble.ipc")] {
        match service[key].as_str() {
            Some("host") => all.push((label, "host".to_owned())),
            None | Some("" | "private" | "shareable") => {}
            Some(other) => warnings.push(format!(
                "services.{name}.{key}: `{other}` is ignored: stacks support only `host`"
            )),
        }
    }
    all
}

/// A device as the label names it: `SOURCE[:TARGET]:ACCESS`.
fn device(device: &Value) -> String {
    let text = |key: &str| device[key].as_str().unwrap_or_default();
    let (source, target) = (text("source"), text("target"));
    let access = if text("permissions").is_empty() { "rwm" } else { text("permissions") };
    if target.is_empty() || target == source {
        format!("{source}:{access}")
    } else {
        format!("{source}:{target}:{access}")
    }
}

/// Translates `security_opt` to Swarm's privileges.
pub(super) fn security(name: &str, service: &Value, warnings: &mut Vec<String>) -> Privileges {
    let mut privileges = Privileges::default();
    for option in items(&service["security_opt"]) {
        let option = option.as_str().unwrap_or_default();
        match option.split_once(['=', ':']).unwrap_or((option, "")) {
            ("no-new-privileges", value) => privileges.no_new_privileges = value != "false",
            ("seccomp", "unconfined") => privileges.seccomp.mode = "unconfined".to_owned(),
            // Nodes have no AppArmor or SELinux labels.
            ("apparmor" | "label", _) => {}
            _ => warnings.push(format!(
                "services.{name}.security_opt: `{option}` is not supported and is ignored"
            )),
        }
    }
    privileges
}
