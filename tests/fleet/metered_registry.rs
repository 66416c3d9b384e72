//! A registry on the lab's LAN that counts its requests, and fails in the ways of the public ones.

use std::{
    fs,
    path::PathBuf,
    process::{Child, Command},
};

use serde_json::{Value, json};

use crate::{
    computer::Computer,
    downloads::{REGISTRY, allow_registry},
    lab::all_output,
    project::Project,
};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fleet/metered_registry/server.py");

/// The registry is unreachable once this is dropped.
pub(crate) struct MeteredRegistry {
    directory: PathBuf,
    server: Child,
}

impl MeteredRegistry {
    pub(crate) fn start(project: &Project) -> Self {
        let directory = project.lab.directory().join("registry");
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("tags"), "").unwrap();
        fs::write(directory.join("faults"), "{}").unwrap();
        let mut python = Computer::attach(&project.lab).command("python3");
        let server = python.arg(SERVER).arg(&directory).args(["serve", REGISTRY]).spawn().unwrap();
        let registry = Self { directory, server };
        allow_registry(&project.lab);
        project
            .lab
            .wait("the registry responds", || project.reaches(1, &format!("{REGISTRY}/v2/")));
        registry
    }

    /// Publishes `NAME:TAG` with the options of `server.py publish`, and returns its digest.
    pub(crate) fn publish(&self, arguments: &str) -> String {
        let mut python = Command::new("python3");
        python.arg(SERVER).arg(&self.directory).arg("publish").args(arguments.split_whitespace());
        let output = python.output().unwrap();
        assert!(output.status.success(), "{}", all_output(&output));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Deletes a manifest, as a publisher's cleanup does.
    pub(crate) fn delete(&self, digest: &str) {
        fs::remove_file(self.directory.join(digest)).unwrap();
    }

    /// Replaces the faults. `server.py` lists them.
    pub(crate) fn fail(&self, faults: &Value) {
        let new = self.directory.join("faults.new");
        fs::write(&new, faults.to_string()).unwrap();
        fs::rename(new, self.directory.join("faults")).unwrap();
    }

    pub(crate) fn recover(&self) {
        self.fail(&json!({}));
    }

    /// The requests during an action, each as its method and path.
    pub(crate) fn requests_of(&self, action: impl FnOnce()) -> Vec<String> {
        let read = || fs::read_to_string(self.directory.join("requests")).unwrap();
        let before = read().lines().count();
        action();
        read().lines().skip(before).map(str::to_owned).collect()
    }

    /// The requests of an action that Docker Hub would count as pulls.
    pub(crate) fn manifest_downloads(&self, action: impl FnOnce()) -> usize {
        let requests = self.requests_of(action);
        requests
            .iter()
            .filter(|line| line.starts_with("GET") && line.contains("/manifests/"))
            .count()
    }
}

impl Drop for MeteredRegistry {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}
