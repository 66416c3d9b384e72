//! An archive of a cluster's disks and settings, with what the release that wrote them reported.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};

use super::{
    release::stopped_lab,
    workload::{journal, running_task},
};
use crate::lab::{Lab, all_output};

const REPORT: &str = "report.json";

/// API routes, and the fields of their objects that an upgrade must not change.
const KEPT: &[(&str, &[&str])] = &[
    ("/swarm", &["/ID", "/CreatedAt", "/JoinTokens", "/Spec/Orchestration"]),
    (
        "/nodes",
        &[
            "/ID",
            "/CreatedAt",
            "/Spec/Labels",
            "/Spec/Availability",
            "/Description/Hostname",
            "/Description/Engine/Labels/shelf",
        ],
    ),
    (
        "/services",
        &[
            "/ID",
            "/CreatedAt",
            "/Spec/Name",
            "/Spec/Labels",
            "/Spec/Mode",
            "/Spec/EndpointSpec",
            "/Spec/UpdateConfig",
            "/Spec/TaskTemplate/ContainerSpec",
            "/Spec/TaskTemplate/Placement",
            "/Spec/TaskTemplate/Resources",
            "/PreviousSpec/TaskTemplate/ContainerSpec",
        ],
    ),
    ("/images/json", &["/Id", "/RepoTags"]),
];

/// A fixture on the disks of a lab.
pub(super) struct Fixture {
    pub(super) lab: Lab,
    report: Value,
}

impl Fixture {
    /// Cuts the lab's power and archives it in `$BRAMBLE_FIXTURES_OUT`.
    pub(super) fn save(lab: &Lab, name: &str) {
        let mut report = json!({});
        for (route, _) in KEPT {
            report[route] = lab.get(1, route).unwrap();
        }
        for service in report["/services"].as_array().unwrap().clone() {
            let name = service["Spec"]["Name"].as_str().unwrap();
            report["running"][name] = running_task(lab, name).unwrap_or_default()["ID"].take();
        }
        fs::write(lab.directory().join(REPORT), report.to_string()).unwrap();
        let out = std::env::var_os("BRAMBLE_FIXTURES_OUT").expect("use tests/run fixtures");
        let mut command = tar(lab, Path::new(&out), name);
        command.args(["--create", "--sparse", "--sort=name", "-I", "zstd -19", REPORT]);
        for node in 1..=lab.nodes {
            lab.kill(node);
            command.args([format!("{node}/bramble.toml"), format!("{node}/data")]);
        }
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", all_output(&output));
    }

    /// Unpacks a committed fixture. The nodes are still powered off.
    pub(super) fn unpack(name: &str, nodes: u8) -> Self {
        let lab = stopped_lab(nodes);
        let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fixtures");
        let output = tar(&lab, &directory, name).arg("--extract").output().unwrap();
        assert!(output.status.success(), "{}", all_output(&output));
        let report =
            serde_json::from_slice(&fs::read(lab.directory().join(REPORT)).unwrap()).unwrap();
        Self { lab, report }
    }

    /// Cuts the power of all nodes and starts them on this build.
    pub(super) fn start(&self) {
        (1..=self.lab.nodes).for_each(|node| self.lab.kill(node));
        (1..=self.lab.nodes).for_each(|node| self.lab.start(node));
        self.lab.wait_until_ready();
    }

    /// Checks that the cluster has the objects that the earlier release reported, and no others.
    pub(super) fn assert_same_objects(&self) {
        for (route, fields) in KEPT {
            let mut now = None;
            self.lab.wait(route, || {
                now = self.lab.get(1, route);
                now.is_some()
            });
            assert_eq!(select(&now.unwrap(), fields), select(&self.report[route], fields));
        }
    }

    /// Checks that a service runs on the data of its last task under the earlier release.
    pub(super) fn assert_has_data(&self, service: &str) {
        let writer = self.report["running"][service].as_str().unwrap();
        let journal = journal(&self.lab, service);
        assert!(journal.contains(writer), "{service} lost the data of task {writer}: {journal}");
    }
}

fn tar(lab: &Lab, directory: &Path, name: &str) -> Command {
    let mut command = Command::new("tar");
    command.args(["--numeric-owner", "--xattrs", "--xattrs-include=*", "--file"]);
    command.arg(directory.join(format!("{name}.tar.zst"))).arg("-C").arg(lab.directory());
    command
}

fn select(response: &Value, fields: &[&str]) -> Vec<String> {
    let objects = response.as_array().map_or_else(|| vec![response.clone()], Clone::clone);
    let row = |object: &Value| json!(Vec::from_iter(fields.iter().map(|it| object.pointer(it))));
    let mut rows: Vec<_> = objects.iter().map(|object| row(object).to_string()).collect();
    rows.sort();
    rows
}
