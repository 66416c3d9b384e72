//! Runs the programs of Debian's `device-tree-compiler`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use crate::tools::{self, run};

/// The paths of `dtc`, `fdtoverlay` and `fdtput`.
#[derive(Debug)]
pub(super) struct Dtc {
    dtc: PathBuf,
    fdtoverlay: PathBuf,
    fdtput: PathBuf,
}

/// An enabled node that has a `compatible` property.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Device {
    pub(super) path: String,
    /// Most specific first.
    pub(super) compatible: Vec<String>,
}

impl Dtc {
    pub(super) fn find() -> Result<Self> {
        Ok(Self {
            dtc: tools::find("dtc")?,
            fdtoverlay: tools::find("fdtoverlay")?,
            fdtput: tools::find("fdtput")?,
        })
    }

    /// Compiles the source file at `path`.
    pub(super) fn compile(&self, path: &Path) -> Result<Vec<u8>> {
        run(Command::new(&self.dtc).args(["-q", "-I", "dts", "-O", "dtb"]).arg(path))
    }

    /// Applies `overlays` to `tree` in order and lists the enabled devices of the result. Fails if a
    /// `reg` property does not match the cell counts of its bus.
    pub(super) fn devices(&self, tree: &[u8], overlays: &[&[u8]]) -> Result<Vec<Device>> {
        let directory = tempfile::tempdir()?;
        let merged = directory.path().join("tree.dtb");
        fs::write(&merged, tree)?;
        if !overlays.is_empty() {
            let mut apply = Command::new(&self.fdtoverlay);
            apply.arg("-i").arg(&merged).arg("-o").arg(&merged);
            for (index, overlay) in overlays.iter().enumerate() {
                let path = directory.path().join(format!("{index}.dtbo"));
                fs::write(&path, overlay)?;
                if index + 1 == overlays.len() {
                    self.remove_labels(&path)?;
                }
                apply.arg(path);
            }
            run(&mut apply)?;
        }
        let arguments = ["-q", "-E", "reg_format", "-I", "dtb", "-O", "dts"];
        let source = run(Command::new(&self.dtc).args(arguments).arg(&merged))?;
        Ok(enabled_devices(&String::from_utf8_lossy(&source)))
    }

    /// Removes the labels of an overlay, which only later overlays need. Older versions of
    /// `fdtoverlay` fail on a label that names a fragment's target, as in Debian's `pi4-pwm`.
    fn remove_labels(&self, overlay: &Path) -> Result<()> {
        // Created first, because removing a missing node is an error.
        for options in ["-cp", "-r"] {
            run(Command::new(&self.fdtput).arg(options).arg(overlay).arg("/__symbols__"))?;
        }
        Ok(())
    }
}

/// Reads the output of `dtc`, which has one property per line, before the node's children.
fn enabled_devices(source: &str) -> Vec<Device> {
    let mut devices = Vec::new();
    let mut open: Vec<(Device, bool)> = Vec::new();
    for line in source.lines().map(str::trim) {
        if let Some(name) = line.strip_suffix(" {") {
            let (path, is_enabled) = match open.last() {
                Some((parent, is_enabled)) => (format!("{}/{name}", parent.path), *is_enabled),
                None => (String::new(), true),
            };
            open.push((Device { path, compatible: Vec::new() }, is_enabled));
        } else if line == "};" {
            // The root node describes the board, not a device.
            if let Some((device, true)) = open.pop()
                && !open.is_empty()
                && !device.compatible.is_empty()
            {
                devices.push(device);
            }
        } else if let Some((device, is_enabled)) = open.last_mut() {
            match line.trim_end_matches(';').split_once(" = ") {
                Some(("compatible", value)) => device.compatible = strings(value),
                Some(("status", value)) => *is_enabled &= matches!(value, "\"okay\"" | "\"ok\""),
                _ => {}
            }
        }
    }
    devices
}

/// Depending on its version, `dtc` prints a list as `"a\0b"` or as `"a", "b"`.
fn strings(value: &str) -> Vec<String> {
    value.trim_matches('"').replace("\", \"", "\\0").split("\\0").map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabled_nodes_and_their_children_are_not_devices() {
        let source = r#"/ {
            compatible = "board";
            off {
                compatible = "off";
                status = "disabled";
                child {
                    compatible = "child";
                    status = "okay";
                };
            };
            bus {
                old@1 {
                    compatible = "a,b\0c";
                };
                new@2 {
                    status = "okay";
                    compatible = "a,b", "c";
                };
            };
        };"#;
        let device = |path: &str| Device {
            path: path.to_owned(),
            compatible: vec!["a,b".to_owned(), "c".to_owned()],
        };
        assert_eq!(enabled_devices(source), [device("/bus/old@1"), device("/bus/new@2")]);
    }
}
