//! Restores a cluster backup. It is installed in a copy of the state, so it is atomic.

use std::{mem, sync::Arc};

use super::{Stamp, no_cluster};
use crate::{
    Applied, ClusterContent, ClusterSpec, ClusterState, Network, NodeId, Outcome, Rejection,
    RestoreStep, Service, Stack, Version, Volume, VolumeCommand, limits, restore::RestoreState,
    snapshot::stored_task::Origins, table::Table,
};

/// Leaves room for all later entries.
const VERSION_MAX: Version = Version(1 << 52);
/// The maximum number of objects that a rejection lists.
const MAX_LISTED_OBJECTS: usize = 5;

impl ClusterState {
    /// Whether a volume came from a cluster backup and its data has not been restored.
    pub fn awaits_restore(&self, volume: &Volume) -> bool {
        self.member(volume.node).is_none()
            && self.restore.as_ref().is_some_and(|it| it.former_nodes.contains(&volume.node))
    }

    pub(super) fn apply_restore(&mut self, id: u64, step: &RestoreStep, stamp: Stamp) -> Outcome {
        let own = self.restore.as_ref().filter(|restore| restore.id == Some(id));
        let staged = own.map(|restore| restore.parts.len() as u64);
        match step {
            RestoreStep::Begin(version) => {
                self.check_blank()?;
                if *version > VERSION_MAX {
                    return Err(Rejection::invalid("backup", "its version is out of range"));
                }
                self.version = self.version.max(*version);
                self.reset_staging(Some(id));
            }
            RestoreStep::Stage(index, part) if staged == Some(*index) => {
                let limit = limits::VOLUMES + limits::TASKS;
                if *index >= limit as u64 {
                    return Err(Rejection::over_limit("objects in a backup", limit));
                }
                self.restore_mut().parts.push(ClusterContent::clone(part));
            }
            RestoreStep::Commit(count) if staged == Some(*count) => {
                self.check_blank()?;
                // `Begin` may have advanced the version within this entry.
                *self = self.restored(Stamp { version: self.version, ..stamp })?;
            }
            RestoreStep::Cancel if staged.is_some() => drop(self.reset_staging(None)),
            RestoreStep::Cancel => return Ok(Applied::Unchanged),
            RestoreStep::Stage(..) | RestoreStep::Commit(_) => {
                return Err(Rejection::invalid(
                    "restore",
                    "it was interrupted, or replaced by another",
                ));
            }
        }
        Ok(Applied::Done)
    }

    /// Gives a node the restored labels of its hostname, once. Its own labels take precedence.
    pub(super) fn restore_labels(&mut self, id: NodeId, stamp: Stamp) -> Outcome {
        let waiting = self.member(id).zip(self.restore.as_ref()).and_then(|(node, restore)| {
            let hostname = &node.description.hostname;
            Some((hostname.clone(), restore.node_labels.get(hostname)?.clone()))
        });
        if let Some((hostname, mut labels)) = waiting {
            self.restore_mut().node_labels.remove(&hostname);
            self.change_node(id, stamp, |node| {
                labels.append(&mut node.spec.labels);
                (node.spec.labels, node.spec_changed) = (labels, stamp.version);
                true
            })?;
        }
        Ok(Applied::Done)
    }

    fn restore_mut(&mut self) -> &mut RestoreState {
        Arc::make_mut(self.restore.get_or_insert_default())
    }

    /// Returns the parts that were staged.
    fn reset_staging(&mut self, id: Option<u64>) -> Vec<ClusterContent> {
        let restore = self.restore_mut();
        restore.id = id;
        mem::take(&mut restore.parts)
    }

    /// Fails unless a cluster backup could be installed.
    pub fn check_blank(&self) -> Result<(), Rejection> {
        self.cluster().ok_or_else(no_cluster)?;
        let services = self.services().values().map(|it| format!("service {}", it.spec.name));
        let objects = self
            .secrets_and_configs()
            .values()
            .map(|it| format!("{} {}", it.spec.kind.kind(), it.spec.name));
        let networks = self.networks().values().filter(|it| !it.spec.is_ingress);
        let networks = networks.map(|it| format!("network {}", it.spec.name));
        let content: Vec<_> =
            services.chain(objects).chain(networks).take(MAX_LISTED_OBJECTS).collect();
        let reason = if !content.is_empty() {
            format!(
                "the cluster is not empty ({}): use blank nodes, or remove its content",
                content.join(", ")
            )
        } else if self.tasks.values().any(|task| task.is_alive()) {
            "tasks of removed services are still stopping: try again shortly".to_owned()
        } else {
            return Ok(());
        };
        Err(Rejection::invalid("restore", reason))
    }

    fn restored(&self, stamp: Stamp) -> Result<Self, Rejection> {
        let mut next = self.clone();
        // The backup has its own ingress network and its own bindings.
        next.networks = Table::default();
        for id in self.volumes.all().keys() {
            next.volumes.change(*id, stamp.version, |volume| volume.users.clear());
        }
        next.apply_volume(&VolumeCommand::Track, stamp)?;
        for part in next.reset_staging(None) {
            next.install(part, stamp)?;
        }
        for id in self.nodes.keys() {
            next.restore_labels(*id, stamp)?;
        }
        next.update_holds(stamp)?;
        Ok(next)
    }

    #[deny(unused_variables)]
    fn install(&mut self, part: ClusterContent, stamp: Stamp) -> Result<(), Rejection> {
        let ClusterContent {
            settings,
            password,
            credentials,
            networks,
            secrets_and_configs,
            services,
            stacks,
            volumes,
            node_labels,
            finished_tasks,
            ingress_settings,
            acme,
            protection,
            disks,
            registry_logins,
            channels,
        } = part;
        if let Some(settings) = settings {
            let own = &self.cluster().ok_or_else(no_cluster)?.spec;
            let (key, floating_ip) = (own.key, own.floating_ip.or(settings.floating_ip));
            // A cluster that counts as unused may dissolve into another.
            let mut spec =
                ClusterSpec { key, floating_ip, is_manually_initialized: true, ..settings };
            if spec.settings.0.is_empty() {
                spec.settings = own.settings.clone();
            }
            self.update_cluster(Version(0), &spec, stamp)?;
        }
        self.ingress_settings = ingress_settings.or_else(|| self.ingress_settings.take());
        self.restore_acme(acme);
        self.restore_protection(protection);
        Arc::make_mut(&mut self.disks).extend(disks);
        // The password and credentials of the person who restores must keep working.
        self.admin_password = self.admin_password.take().or(password);
        self.restore_channels(channels);
        for login in registry_logins {
            self.registry_logins.entry(login.registry.clone()).or_insert_with(|| Arc::new(login));
        }
        for credential in credentials {
            if self.credentials.check_new(credential.id, &credential.name).is_ok() {
                self.credentials.put(credential);
            }
        }
        for network in networks {
            self.install_network(network, stamp)?;
        }
        for object in secrets_and_configs {
            self.secrets_and_configs.check_new_of(
                object.spec.kind.kind(),
                object.id,
                &object.spec.name,
            )?;
            self.secrets_and_configs.put(object);
        }
        for service in services {
            self.install_service(service, stamp)?;
        }
        for stack in stacks {
            let earlier = self.stacks.get(&stack.name).map(|it| it.revisions.clone());
            let revisions = [earlier.unwrap_or_default(), stack.revisions].concat();
            self.stacks.insert(stack.name.clone(), Arc::new(Stack { revisions, ..stack }));
        }
        for volume in volumes {
            self.install_volume(volume, stamp)?;
        }
        self.restore_mut().node_labels.extend(node_labels);
        for task in finished_tasks {
            self.put_task(task.read(&mut Origins::new()));
        }
        Ok(())
    }

    /// Subnets that overlap the new LAN are allocated again, or refused if a user chose them.
    fn install_network(&mut self, network: Network, stamp: Stamp) -> Result<(), Rejection> {
        self.create_network(network.id, &network.spec, stamp).map_err(|error| {
            Rejection::invalid(format!("network {}", network.spec.name), error.to_string())
        })?;
        if self.set_subnets(network.id, Version(0), &network.subnets, stamp).is_ok() {
            self.networks.put(network);
        }
        Ok(())
    }

    fn install_service(&mut self, mut service: Service, stamp: Stamp) -> Result<(), Rejection> {
        self.services.check_new(service.id, &service.spec.name)?;
        service.endpoint.addresses.retain(|address| self.check_addresses(&[*address]).is_ok());
        self.index.replace_addresses(&[], &service.endpoint.addresses);
        self.services.put(service.clone());
        self.survey_after([None, Some(&service)], stamp);
        Ok(())
    }

    fn install_volume(&mut self, volume: Volume, stamp: Stamp) -> Result<(), Rejection> {
        // The old location of a volume must not make a member delete or trust its copy.
        if self.member(volume.node).is_some() {
            let reason = format!(
                "node {} belongs to the backup's cluster: use blank nodes",
                volume.hostname
            );
            return Err(Rejection::invalid("restore", reason));
        }
        let id = volume.copy.id;
        // A disk that survived may be in a new node already. A lower epoch is an outdated copy.
        if self.volumes.get(id).is_some_and(|found| found.copy.epoch >= volume.copy.epoch) {
            self.volumes.change(id, stamp.version, |found| found.users = volume.users);
            return Ok(());
        }
        self.restore_mut().former_nodes.insert(volume.node);
        self.volumes.put(Volume { version: stamp.version, ..volume });
        Ok(())
    }
}

#[cfg(test)]
mod tests;
