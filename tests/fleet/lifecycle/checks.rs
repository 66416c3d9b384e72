//! What is checked after every step. The test waits for tasks and responses, but never for correct
//! data: the first complete listing counts.

use std::{collections::BTreeMap, time::Duration};

use serde_json::Value;

use super::{
    model::DATABASE,
    stack::{Revision, Stack},
    world::{Effect, World, text},
};
use crate::http::request;

const ENDED: [&str; 5] = ["complete", "shutdown", "failed", "rejected", "orphaned"];

impl World {
    pub(super) fn check(&mut self, effect: &Effect) {
        assert!(
            self.running_operation().is_none(),
            "the command exited before its operation ended"
        );
        let found = self.deployed();
        let matches = |stack: Stack| found == (stack.services(), stack.is_stopped());
        let (is_done, is_undone) =
            (matches(effect.stack), effect.may_be_undone && matches(self.stack));
        assert!(is_done || is_undone, "the stack is {found:?}, expected {:?}", effect.stack);
        if is_done {
            self.stack = effect.stack;
        }
        self.wait_for_tasks();
        let data = self.stack.serving().map(|_| {
            self.lab().wait("the application accepts an upload", || {
                let is_acknowledged = self.client.upload();
                self.assert_one_server();
                is_acknowledged
            });
            self.until("the application lists its photos", || self.client.list())
        });
        self.audit();
        self.model.advance(self.client.acknowledged());
        let outcome = self.model.outcome(data.clone());
        if is_done {
            self.model.rewind(&effect.rewinds, &effect.switch, is_undone);
        }
        self.model.observe(data);
        if let Some(overwrite) = &effect.overwrite {
            if !is_undone || outcome.has_changed() {
                self.check_displaced(overwrite, &outcome, &effect.switch);
            } else if let Some(entry) = &overwrite.source {
                self.check_kept(entry);
            }
        }
        self.review_stored_backups();
    }

    /// Waits until the cluster has recovered from a fault and ended the work that it interrupted.
    pub(super) fn wait_until_idle(&self) {
        self.lab().wait_until_ready();
        // Once this has committed, so has any change that a killed client had submitted.
        let change = format!("bramble node update --label-add step={} board1", self.step_number());
        self.lab().wait("a change commits", || self.site.project.shell(&change).status.success());
        self.lab().wait("operations end", || {
            let Some(operation) = self.running_operation() else { return true };
            // The rollback of data that another stack writes needs the owner's consent.
            if self.has_other_writer() && operation["Question"].is_string() {
                self.site.project.shell(&format!("bramble operation cancel {}", operation["ID"]));
            }
            false
        });
        self.lab().wait("every node responds", || {
            self.get("/bramble/backups/files")["Warnings"].as_array().is_some_and(Vec::is_empty)
        });
        self.lab().wait("all volumes are ready", || {
            self.list("/bramble/volumes?all=1").iter().all(|volume| {
                let status = text(&volume["Status"]);
                !["creating", "moving", "unreachable"].contains(&status.as_str())
            })
        });
    }

    /// Waits within a step until the application is back.
    pub(super) fn wait_for_application(&self) {
        self.wait_for_tasks();
        let before = self.client.acknowledged();
        let is_back = || self.stack.serving().is_none() || self.client.acknowledged() > before;
        self.lab().wait("the application accepts an upload", is_back);
    }

    /// The tasks that have not ended.
    pub(super) fn live_tasks(&self) -> Vec<Value> {
        let mut tasks = self.list("/tasks");
        tasks.retain(|task| !ENDED.contains(&text(&task["Status"]["State"]).as_str()));
        tasks
    }

    /// Waits until each service that should run has one task of its edition, and no other task runs.
    fn wait_for_tasks(&self) {
        let mut expected = Vec::from_iter(self.stack.services().into_values().map(Some));
        expected.retain(|_| !self.stack.is_stopped());
        expected.extend(self.gallery.as_ref().map(|_| Some(Revision::FIRST.edition)));
        expected.sort_unstable();
        self.lab().wait("the stack's tasks converge", || {
            let running_edition = |task: &Value| {
                (task["Status"]["State"] == "running" && task["DesiredState"] == "running")
                    .then(|| edition(&task["Spec"]))
            };
            let mut found = Vec::from_iter(self.live_tasks().iter().map(running_edition));
            found.sort_unstable();
            found == expected
        });
    }

    /// The edition of each service, and whether the stack is stopped.
    fn deployed(&self) -> (BTreeMap<String, usize>, bool) {
        let mut services = self.list("/services");
        services.retain(|service| service["Spec"]["Name"] != "gallery_viewer");
        let specs = services.iter().map(|service| &service["Spec"]);
        let editions = specs.map(|spec| (text(&spec["Name"]), edition(&spec["TaskTemplate"])));
        let is_stopped = self.list("/bramble/stacks").iter().any(|stack| stack["Stopped"] == true);
        (editions.collect(), is_stopped)
    }

    pub(super) fn running_operation(&self) -> Option<Value> {
        let socket = self.lab().socket(self.site.project.node);
        let response = self.until("the list of operations", || {
            let response =
                request(&socket, "GET", "/bramble/operations", None, Duration::from_secs(5));
            // `--binary` can name a release without operations.
            response.filter(|response| matches!(response.status, 200 | 404))
        });
        let operations = (response.status == 200).then(|| response.body.as_array().unwrap())?;
        operations.iter().find(|operation| operation["State"] == "running").cloned()
    }

    /// The database's entrypoint leaves a file if it finds its volume locked.
    fn assert_one_server(&self) {
        let directory = self.until("the database's directory", || {
            self.volume(DATABASE).map(|placed| placed.directory).filter(|path| path.is_dir())
        });
        assert!(!directory.join("two-servers").exists(), "two servers ran on the same data");
    }
}

fn edition(task_spec: &Value) -> usize {
    let mut variables = task_spec["ContainerSpec"]["Env"].as_array().unwrap().iter();
    variables.find_map(|pair| pair.as_str()?.strip_prefix("EDITION=")?.parse().ok()).unwrap()
}
