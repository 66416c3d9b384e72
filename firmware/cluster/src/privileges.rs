//! Extra privileges of service containers.

use serde::{Deserialize, Serialize};

use crate::{DEVICES_LABEL, DeviceUse, Labels, Rejection};

/// The label for privileged mode: `true`.
const PRIVILEGED_LABEL: &str = "bramble.privileged";
/// The label for the host PID namespace: `host`.
const PID_MODE_LABEL: &str = "bramble.pid";
/// The label for the host IPC namespace: `host`.
const IPC_MODE_LABEL: &str = "bramble.ipc";

/// The container's extra privileges.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskPrivileges {
    /// Its devices, which constrain placement.
    pub devices: Vec<DeviceUse>,
    /// Privileged mode: all capabilities and devices, no seccomp filter, no masked paths.
    pub is_privileged: bool,
    /// Whether the seccomp filter is disabled.
    pub is_unconfined: bool,
    /// Whether `no_new_privs` is set, which blocks setuid programs such as `sudo`.
    pub has_no_new_privileges: bool,
    /// Whether it uses the host PID namespace.
    pub shares_processes: bool,
    /// Whether it uses the host IPC namespace.
    pub shares_memory: bool,
}

impl TaskPrivileges {
    /// Reads devices and privileges from service labels, because Swarm's spec has no fields for
    /// them.
    pub fn read_labels(&mut self, labels: &Labels) -> Result<(), Rejection> {
        let parse_flag = |label: &str, enabled: &str, disabled: &str| match labels.get(label) {
            None => Ok(false),
            Some(value) if value == enabled => Ok(true),
            Some(value) if value == disabled || value.is_empty() => Ok(false),
            Some(value) => Err(Rejection::invalid(
                label,
                format!("unknown value `{value}`: expected {enabled}"),
            )),
        };
        self.is_privileged = parse_flag(PRIVILEGED_LABEL, "true", "false")?;
        self.shares_processes = parse_flag(PID_MODE_LABEL, "host", "private")?;
        self.shares_memory = parse_flag(IPC_MODE_LABEL, "host", "private")?;
        let devices = labels.get(DEVICES_LABEL).map(String::as_str).unwrap_or_default();
        let devices = devices.split_ascii_whitespace().map(str::parse::<DeviceUse>);
        let devices = devices.collect::<Result<_, _>>();
        self.devices =
            devices.map_err(|error| Rejection::invalid(DEVICES_LABEL, error.to_string()))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(label: &str, value: &str) -> Result<TaskPrivileges, Rejection> {
        let mut privileges = TaskPrivileges::default();
        privileges.read_labels(&Labels::from([(label.to_owned(), value.to_owned())]))?;
        Ok(privileges)
    }

    #[test]
    fn labels_set_privileges_that_swarm_lacks() {
        assert!(read(PRIVILEGED_LABEL, "true").expect("a valid label").is_privileged);
        assert!(!read(PRIVILEGED_LABEL, "false").expect("a valid label").is_privileged);
        assert!(read(PID_MODE_LABEL, "host").expect("a valid label").shares_processes);
        assert!(read(IPC_MODE_LABEL, "host").expect("a valid label").shares_memory);
        let devices =
            read(DEVICES_LABEL, "usb:1a86:7523:/dev/zigbee  /dev/gpiomem").expect("a valid label");
        assert_eq!(devices.devices.len(), 2);
        assert!(read("another", "true").expect("a valid label") == TaskPrivileges::default());
    }

    #[test]
    fn errors_name_the_invalid_label() {
        let error = read(PID_MODE_LABEL, "service:web").expect_err("invalid mode").to_string();
        assert!(error.contains("bramble.pid") && error.contains("host"), "{error}");
        let error = read(DEVICES_LABEL, "ttyUSB0").expect_err("invalid device").to_string();
        assert!(error.contains("bramble.devices") && error.contains("ttyUSB0"), "{error}");
    }
}
