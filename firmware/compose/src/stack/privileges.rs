//! Devices and privileges of a service. Swarm has no words for most of them: labels say them.

use serde_json::{Value, json};

/// What a service's labels say beside what its file says there. What has no meaning becomes a warning.
pub(super) fn labels(
    name: &str,
    service: &Value,
    warnings: &mut Vec<String>,
) -> Vec<(&'static str, String)> {
    let mut all = Vec::new();
    let devices = service["devices"].as_array().into_iter().flatten().map(device);
    let devices: Vec<String> = devices.collect();
    if !devices.is_empty() {
        all.push(("bramble.devices", devices.join(" ")));
    }
    if service["privileged"] == json!(true) {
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

/// `security_opt` in the words of Swarm's specification.
pub(super) fn security(name: &str, service: &Value, warnings: &mut Vec<String>) -> Value {
    let mut privileges = json!({});
    for option in service["security_opt"].as_array().into_iter().flatten() {
        let option = option.as_str().unwrap_or_default();
        match option.split_once(['=', ':']).unwrap_or((option, "")) {
            ("no-new-privileges", value) => {
                privileges["NoNewPrivileges"] = (value != "false").into();
            }
            ("seccomp", "unconfined") => privileges["Seccomp"] = json!({"Mode": "unconfined"}),
            // No board has such labels.
            ("apparmor" | "label", _) => {}
            _ => warnings.push(format!(
                "services.{name}.security_opt: `{option}` is not supported and is ignored"
            )),
        }
    }
    privileges
}
