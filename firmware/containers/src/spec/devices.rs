//! Exposes host devices in a container.

use std::{
    fs, io,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use nix::libc::{major, minor};
use oci_spec::runtime::{LinuxDevice, LinuxDeviceCgroup, LinuxDeviceType};

use super::SpecError;
use crate::{Device, Privileges};

/// Entries of `/dev` that are private to each container.
const PRIVATE_ENTRIES: [&str; 6] = ["pts", "shm", "mqueue", "console", "ptmx", "fd"];
/// The maximum directory depth and number of devices.
const MAX_DEPTH: usize = 4;
const MAX_DEVICES: usize = 4_096;

/// The container's device nodes and device cgroup rules.
pub(super) struct Devices {
    pub(super) nodes: Vec<LinuxDevice>,
    pub(super) rules: Vec<LinuxDeviceCgroup>,
}

pub(super) fn write(privileges: &Privileges) -> Result<Devices, SpecError> {
    let allows_all = privileges.is_privileged;
    let mut default = LinuxDeviceCgroup::default();
    default.set_allow(allows_all).set_access(Some("rwm".to_owned()));
    let mut devices = Devices { nodes: Vec::new(), rules: vec![default] };
    if allows_all {
        devices.add_directory(Path::new("/dev"), Path::new("/dev"), "rwm", MAX_DEPTH);
    }
    for (index, device) in privileges.devices.iter().enumerate() {
        devices.add(&format!("devices[{index}]"), device)?;
    }
    for (index, rule) in privileges.device_rules.iter().enumerate() {
        let field = format!("device_rules[{index}]");
        let rule = read_rule(rule).ok_or_else(|| {
            SpecError::new(
                field,
                format!("invalid device rule `{rule}`: expected a rule such as `c 189:* rwm`"),
            )
        })?;
        devices.rules.push(rule);
    }
    Ok(devices)
}

impl Devices {
    fn add(&mut self, field: &str, device: &Device) -> Result<(), SpecError> {
        let Device { source, target, access } = device;
        let is_known = |byte: u8| b"rwm".contains(&byte);
        if access.is_empty() || !access.bytes().all(is_known) {
            return Err(SpecError::new(
                field,
                format!(
                    "invalid device permissions `{access}`: expected a combination of r, w and m"
                ),
            ));
        }
        if !target.starts_with("/dev") {
            let reason = format!("{} is not under /dev", target.display());
            return Err(SpecError::new(field, reason));
        }
        let missing = |error: io::Error| {
            SpecError::new(
                field,
                format!("device {} not found on this node: {error}", source.display()),
            )
        };
        // Resolve links such as `/dev/serial/by-id/…` to the current device.
        let path = fs::canonicalize(source).map_err(missing)?;
        if path.is_dir() {
            self.add_directory(&path, target, access, MAX_DEPTH);
            return Ok(());
        }
        match node(&path, target, access).map_err(missing)? {
            Some((node, rule)) => {
                self.nodes.retain(|other| other.path() != node.path());
                self.nodes.push(node);
                self.rules.push(rule);
                Ok(())
            }
            None => Err(SpecError::new(field, format!("{} is not a device", source.display()))),
        }
    }

    /// Adds all devices in a directory, skipping any that disappear meanwhile.
    fn add_directory(&mut self, directory: &Path, target: &Path, access: &str, depth: usize) {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let (path, name) = (entry.path(), entry.file_name());
            let is_private =
                target == Path::new("/dev") && PRIVATE_ENTRIES.iter().any(|entry| name == *entry);
            if is_private || self.nodes.len() >= MAX_DEVICES {
                continue;
            }
            let inside: PathBuf = target.join(&name);
            match entry.file_type() {
                Ok(kind) if kind.is_dir() && depth > 0 => {
                    self.add_directory(&path, &inside, access, depth - 1);
                }
                Ok(_) => {
                    if let Ok(Some((node, rule))) = node(&path, &inside, access) {
                        self.nodes.push(node);
                        self.rules.push(rule);
                    }
                }
                Err(_) => {}
            }
        }
    }
}

/// A device node and its allow rule; `None` if the path is not a device.
fn node(
    path: &Path,
    target: &Path,
    access: &str,
) -> io::Result<Option<(LinuxDevice, LinuxDeviceCgroup)>> {
    let metadata = fs::symlink_metadata(path)?;
    let kind = match metadata.file_type() {
        kind if kind.is_char_device() => LinuxDeviceType::C,
        kind if kind.is_block_device() => LinuxDeviceType::B,
        _ => return Ok(None),
    };
    let (major, minor) = (major(metadata.rdev()), minor(metadata.rdev()));
    let mut node = LinuxDevice::default();
    node.set_path(target.to_owned()).set_typ(kind).set_major(major.into()).set_minor(minor.into());
    node.set_file_mode(Some(metadata.mode() & 0o777));
    node.set_uid(Some(metadata.uid())).set_gid(Some(metadata.gid()));
    let rule = allow(kind, Some(major), Some(minor), access);
    Ok(Some((node, rule)))
}

/// Parses a device cgroup rule such as `c 189:* rwm`.
fn read_rule(text: &str) -> Option<LinuxDeviceCgroup> {
    let mut fields = text.split_whitespace();
    let (kind, numbers, access) = (fields.next()?, fields.next()?, fields.next()?);
    let (major, minor) = numbers.split_once(':')?;
    let is_known = ["a", "b", "c"].contains(&kind) && access.bytes().all(|it| b"rwm".contains(&it));
    if !is_known || fields.next().is_some() {
        return None;
    }
    let number = |text: &str| if text == "*" { Some(None) } else { text.parse().ok().map(Some) };
    Some(allow(kind.parse().ok()?, number(major)?, number(minor)?, access))
}

/// A rule that allows access to devices. A missing number matches any.
fn allow(
    kind: LinuxDeviceType,
    major: Option<u32>,
    minor: Option<u32>,
    access: &str,
) -> LinuxDeviceCgroup {
    let mut rule = LinuxDeviceCgroup::default();
    rule.set_allow(true).set_typ(Some(kind)).set_access(Some(access.to_owned()));
    rule.set_major(major.map(i64::from)).set_minor(minor.map(i64::from));
    rule
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn device(source: &str, access: &str) -> Privileges {
        let device = Device { source: source.into(), target: source.into(), access: access.into() };
        Privileges { devices: vec![device], ..Privileges::default() }
    }

    #[test]
    fn a_device_gets_a_node_and_an_allow_rule() {
        let devices = write(&device("/dev/null", "rw")).unwrap();
        assert_eq!(devices.nodes[0].path(), Path::new("/dev/null"));
        let rule = json!({ "allow": true, "type": "c", "major": 1, "minor": 3, "access": "rw" });
        assert_eq!(json!(devices.rules), json!([{ "allow": false, "access": "rwm" }, rule]));
    }

    #[test]
    fn an_invalid_device_is_rejected_by_field() {
        for (path, access) in [("/dev/nothing", "rw"), ("/etc/passwd", "r"), ("/dev/null", "rx")] {
            let error = write(&device(path, access)).err().unwrap();
            assert_eq!(error.field, "devices[0]", "{path}");
        }
    }

    #[test]
    fn device_rules_are_parsed_in_cgroup_syntax() {
        let rule = json!({ "allow": true, "type": "c", "major": 189, "access": "rmw" });
        assert_eq!(json!(read_rule("c 189:* rmw")), rule);
        for text in ["", "c 189 rwm", "x 1:2 r", "c 1:2 q", "c 1:2 r more", "c one:2 r"] {
            assert_eq!(read_rule(text), None, "{text}");
        }
    }
}
