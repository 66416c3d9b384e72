//! Runs the nodes of a lab on a chosen release.

use std::{fs, path::PathBuf, process::Command};

use crate::lab::{Lab, all_output, binary};

/// The `bramble` binary of one release.
pub(super) struct Release(PathBuf);

impl Release {
    pub(super) fn current() -> Self {
        Self(binary())
    }

    /// The release that introduced a storage format.
    pub(super) fn of_format(format: u8) -> Self {
        let variable = format!("BRAMBLE_FORMAT_{format}_BINARY");
        let path = std::env::var_os(&variable);
        Self(path.unwrap_or_else(|| panic!("{variable} is not set: use tests/run")).into())
    }

    /// A new cluster. Its first node bootstraps it, and the first three are its managers.
    pub(super) fn cluster(&self, nodes: u8) -> Lab {
        let lab = stopped_lab(nodes);
        for node in 1..=nodes {
            let settings = format!(
                "[board]\nhostname = \"board{node}\"\ninterfaces = [\"eth0\"]\n\
                 labels = {{ shelf = \"top\" }}\n\n[cluster]\nkey = \"{}\"\n",
                "ab".repeat(32)
            );
            fs::write(lab.directory().join(format!("{node}/bramble.toml")), settings).unwrap();
            self.restart(&lab, node);
            lab.wait("the node joins", || {
                let Some(nodes) = lab.get(node, "/nodes") else { return false };
                let nodes = nodes.as_array().unwrap();
                let managers = nodes.iter().filter(|it| it["ManagerStatus"].is_object()).count();
                nodes.len() == usize::from(node) && (node < 3 || managers == 3)
            });
        }
        lab.wait_until_ready();
        lab
    }

    /// Cuts a node's power and starts it on this release.
    pub(super) fn restart(&self, lab: &Lab, node: u8) {
        lab.kill(node);
        self.run(lab, &format!("lab --dir {} start {node}", lab.directory().display()));
        // The `lab start` of earlier releases does not bring the link back up.
        lab.heal(node);
    }

    /// Runs this release's CLI against the first node.
    pub(super) fn run(&self, lab: &Lab, line: &str) -> String {
        let mut command = Command::new(&self.0);
        command.args(line.split_whitespace()).env("DOCKER_HOST", lab.docker_host(1));
        let output = command.output().unwrap();
        assert!(output.status.success(), "bramble {line}: {}", all_output(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

/// An isolated lab whose nodes are powered off and have empty disks.
pub(super) fn stopped_lab(nodes: u8) -> Lab {
    let lab = Lab::standalone(nodes);
    (1..=nodes).for_each(|node| lab.wipe(node));
    lab
}

pub(super) fn data_directory(lab: &Lab, node: u8) -> PathBuf {
    lab.directory().join(format!("{node}/data"))
}
