//! Finds the databases that a deployment would start on files which they may not find or open, and
//! those that its rollback would not restore.

use std::{collections::BTreeSet, path::Path};

use bramble_cluster::{
    ClusterState, ServiceSpec, StackDeployment,
    database::{Hazard, Server},
};

use crate::volumes::changes::data_of;

/// A service whose data gets another image or environment.
#[derive(Debug)]
pub struct Succession<'a> {
    /// The service as it runs.
    pub old: &'a ServiceSpec,
    /// Its new definition, or the added service that takes its place.
    pub new: &'a ServiceSpec,
    /// The paths at which `old` mounts the data that both write.
    targets: Vec<String>,
}

/// The services of a deployment whose images must be compared.
pub fn successions<'a>(
    state: &'a ClusterState,
    deployment: &'a StackDeployment,
) -> Vec<Succession<'a>> {
    let mut found = Vec::new();
    for service in state.services_of(&deployment.name) {
        let old = &service.spec;
        let is_dropped = deployment.services.iter().all(|(id, _)| *id != service.id);
        for (id, new) in &deployment.services {
            let is_successor = *id == service.id || (is_dropped && state.service(*id).is_none());
            let is_changed = old.task.container.image != new.task.container.image
                || old.task.container.environment != new.task.container.environment;
            if !is_successor || !is_changed {
                continue;
            }
            let kept = data_of(state, *id, new);
            let mut shared = data_of(state, service.id, old);
            shared.retain(|(_, data)| {
                kept.iter().any(|(_, other)| other.name == data.name && !other.mount.is_read_only)
            });
            let targets = Vec::from_iter(shared.iter().map(|(_, data)| data.mount.target.clone()));
            if !targets.is_empty() {
                found.push(Succession { old, new, targets });
            }
        }
    }
    found
}

/// Warns of each database outside a stack that shares a network with one of its applications. An
/// update that `is_rolling` cannot ask before its rollback, so its advice differs.
pub fn external_warnings(state: &ClusterState, stack: &str, is_rolling: bool) -> Vec<String> {
    let is_database =
        |spec: &ServiceSpec| Server::named(&spec.task.container.image.name).is_database();
    let clients = state.services_of(stack).filter(|service| !is_database(&service.spec));
    let joined = BTreeSet::from_iter(clients.flat_map(|service| networks(state, &service.spec)));
    let remedy = if is_rolling {
        "`bramble stack deploy` to avoid the automatic rollback"
    } else {
        "--manual-rollback"
    };
    let mut warnings = Vec::new();
    for service in state.services().values() {
        let spec = &service.spec;
        if spec.stack() != Some(stack)
            && is_database(spec)
            && !networks(state, spec).is_disjoint(&joined)
        {
            let name = &spec.name;
            warnings.push(format!(
                "database {name} is outside the stack, so a rollback does not restore it: if the stack uses it, back it up first and use {remedy}"
            ));
        }
    }
    warnings
}

/// The names of the networks that a service is attached to.
fn networks(state: &ClusterState, spec: &ServiceSpec) -> BTreeSet<String> {
    let attached = spec.task.networks.iter().filter_map(|used| state.network(&used.target));
    attached.map(|network| network.spec.name.clone()).collect()
}

impl Succession<'_> {
    /// The risk and a safe next step. `has_configs` says that both images could be read.
    pub fn warning(&self, old: &Server, new: &Server, has_configs: bool) -> Option<String> {
        // A backup job often runs the server's image, and keeps only its dumps.
        if old.data_directory().is_some_and(|directory| !self.keeps(Path::new(directory))) {
            return None;
        }
        let name = &self.new.name;
        if !has_configs && old.image != new.image && (old.is_database() || new.is_database()) {
            return Some(format!(
                "{name}: failed to read the database's version and directory from its images: try again when their nodes or registries are reachable"
            ));
        }
        Some(match old.hazard(new)? {
            Hazard::Version { from, to } => format!(
                "{name}: {to} may not open the files of {from}: keep this service's image, add a service with the new image and a new volume, load a dump into it, and then point the application at it"
            ),
            Hazard::Directory { from, to } => format!(
                "{name}: PGDATA moves to {to}, so the database may start empty: set PGDATA={from} in the service's environment, and update with that Compose file"
            ),
        })
    }

    fn keeps(&self, directory: &Path) -> bool {
        let mut targets = self.targets.iter().map(Path::new);
        targets.any(|target| directory.starts_with(target) || target.starts_with(directory))
    }
}
