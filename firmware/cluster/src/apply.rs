//! Applies log entries, which is the only way to change a [`ClusterState`].

mod acme;
mod attached_containers;
mod authority;
mod clock;
mod conflicts;
mod credentials;
mod disks;
mod displaced;
mod images;
mod ingress;
mod intent;
mod networks;
mod node_names;
mod nodes;
mod notifications;
mod offsite;
mod operations;
mod os_rollout;
mod prefetch;
mod protection;
mod registry_logins;
mod restore;
mod rollback;
mod secrets_and_configs;
mod services;
mod stacks;
mod tasks;
mod update;
mod volumes;

use std::sync::Arc;

use crate::{
    Applied, Cluster, ClusterSpec, ClusterState, Command, Entry, JoinSecrets, Kind, NodeAdmission,
    Outcome, PasswordHash, Rejection, Timestamp, Version, limits, rejection::check_version,
    validate,
};

/// The time and version of the entry being applied.
#[derive(Debug, Clone, Copy)]
struct Stamp {
    at: Timestamp,
    version: Version,
}

impl ClusterState {
    /// Applies an entry's commands in order, each with its own outcome.
    ///
    /// The version counts entries, so it advances even if every command is rejected.
    pub fn apply(&mut self, entry: &Entry) -> Vec<Outcome> {
        self.version = Version(self.version.0.saturating_add(1));
        let stamp = Stamp { at: entry.at, version: self.version };
        let outcomes = entry.commands.iter().enumerate().map(|(index, command)| {
            if index < limits::COMMANDS {
                self.apply_command(command, stamp)
            } else {
                Err(Rejection::over_limit("commands in one log entry", limits::COMMANDS))
            }
        });
        outcomes.collect()
    }

    #[expect(clippy::too_many_lines, reason = "dispatches every command")]
    fn apply_command(&mut self, command: &Command, stamp: Stamp) -> Outcome {
        self.check_admissible(command)?;
        match command {
            Command::Bootstrap { cluster, node } => self.bootstrap(cluster, node, stamp),
            Command::AdmitNode(admission) => self.admit_node(admission, stamp),
            Command::AdmitNamedNode(admission, name) => {
                self.admit_named_node(admission, name, stamp)
            }
            Command::RenameNode(id, name) => self.rename_node(*id, name, stamp),
            Command::UpdateNode { id, version, spec } => {
                self.update_node(*id, *version, spec, stamp)
            }
            Command::RemoveNode { id, is_forced } => self.remove_node(*id, *is_forced, stamp),
            Command::DescribeNode { id, description } => {
                self.describe_node(*id, description, stamp)
            }
            Command::SetNodeState { id, version, state, message } => {
                self.set_node_state(*id, *version, (*state, message), stamp)
            }
            Command::SetNodeRole { id, role } => self.set_node_role(*id, *role, stamp),
            Command::CreateService { id, spec } => {
                self.enforce_routes(*id, spec)?;
                self.create_service(*id, spec, stamp)
            }
            Command::UpdateService { id, version, spec } => {
                self.enforce_routes(*id, spec)?;
                self.update_service(*id, *version, spec, stamp)
            }
            Command::RollbackService { id, version, message, reason } => {
                self.rollback_service(*id, *version, message, *reason, stamp)
            }
            Command::RemoveService { id } => self.remove_service(*id, stamp),
            Command::SetUpdateStatus { id, version, status } => {
                self.set_update_status(*id, *version, status, stamp)
            }
            Command::CreateTask(new) => self.create_task(new, stamp),
            Command::AssignTask { id, version, node, addresses } => {
                self.assign_task(*id, *version, (*node, addresses), stamp)
            }
            Command::ExplainTask { id, version, error, reason } => {
                self.explain_task(*id, *version, error, *reason, stamp)
            }
            Command::SetDesiredState { id, desired } => {
                self.set_desired_state(*id, *desired, stamp)
            }
            Command::RemoveTask { id } => self.remove_task(*id),
            Command::ReportTasks { node, reports } => self.report_tasks(*node, reports, stamp),
            Command::OrphanTask { id, message } => self.orphan_task(*id, message, stamp),
            Command::ReportImages { node, images } => self.report_images(*node, images),
            Command::UpdateCluster { version, spec } => self.update_cluster(*version, spec, stamp),
            Command::RotateJoinSecrets { secrets } => self.rotate_join_secrets(secrets, stamp),
            Command::ActivateAfterUpdate { id } => self.activate_after_update(*id, stamp),
            Command::AddCredential(credential) => self.add_credential(credential, stamp),
            Command::RemoveCredential { id } => self.remove_credential(*id),
            Command::SetAdminPassword { password, is_unauthenticated } => {
                self.set_admin_password(password, *is_unauthenticated, stamp)
            }
            Command::SwapAdminPassword(expected, password) => {
                if self.admin_password() != expected.as_deref() {
                    return Err(Rejection::invalid("admin password", "a password is already set"));
                }
                self.set_admin_password(password, false, stamp)
            }
            Command::CreateNetwork { id, spec } => {
                validate::name("name", &spec.name)?;
                self.create_network(*id, spec, stamp)
            }
            Command::RemoveNetwork { id } => self.remove_network(*id),
            Command::SetSubnets { id, version, subnets } => {
                self.set_subnets(*id, *version, subnets, stamp)
            }
            Command::SetEndpoint { id, endpoint } => self.set_endpoint(*id, endpoint),
            Command::NumberNode { id, number } => self.number_node(*id, *number, stamp),
            Command::CreateSecretOrConfig { id, spec } => {
                self.create_secret_or_config(*id, spec, stamp)
            }
            Command::UpdateSecretOrConfig { id, version, spec } => {
                self.update_secret_or_config(*id, *version, spec, stamp)
            }
            Command::RemoveSecretOrConfig { id } => self.remove_secret_or_config(*id),
            Command::MarkNodeLeft { id } => self.mark_node_left(*id, stamp),
            Command::MoveVolumes { names, from, to, planned_at } => {
                self.move_volumes(names, (*from, *to), *planned_at, stamp)
            }
            Command::PutAttachedContainer(attached) => self.put_attached_container(attached, stamp),
            Command::SettleAttachedContainer { id, version, addresses, error } => {
                self.settle_attached_container(*id, *version, (addresses, error), stamp)
            }
            Command::RemoveAttachedContainer { id } => self.remove_attached_container(*id),
            Command::ReplaceAuthority { version, authority, digest, successor } => {
                self.replace_authority(*version, (authority, *digest, successor), stamp)
            }
            Command::DistrustAuthorities { digest } => self.distrust_authorities(*digest, stamp),
            Command::SetUnlockKey { key } => self.set_unlock_key(key.as_ref(), stamp),
            Command::Prefetch { node, command } => self.apply_prefetch(*node, command),
            Command::Restore { id, step } => self.apply_restore(*id, step, stamp),
            Command::Volume(command) => self.apply_volume(command, stamp),
            Command::Operation(command) => self.apply_operation(command, stamp),
            Command::Offsite(command) => self.apply_offsite(command, stamp),
            Command::Ingress(command) => self.apply_ingress(command, stamp),
            Command::Acme(command) => self.apply_acme(command, stamp),
            Command::OsRollout(command) => self.apply_os_rollout(command, stamp),
            Command::SetRevisionOutcome { name, version, outcome } => {
                self.set_revision_outcome(name, *version, outcome)
            }
            Command::DeployStack(deployment) => self.deploy_stack(deployment, stamp),
            Command::Protection(command) => self.apply_protection(command, stamp),
            Command::Notification(command) => self.apply_notification(command),
            Command::RenumberNetwork(id, subnets) => self.renumber_network(*id, subnets, stamp),
            Command::ConflictTable => Ok(Applied::Unchanged),
            Command::Disk(command) => self.apply_disk(command, stamp),
            Command::SetUpdateSettings(name, settings) => self.set_update_settings(name, settings),
            Command::SetRegistryLogin { registry, credentials, replaces } => {
                self.set_registry_login(registry, credentials, replaces, stamp)
            }
            Command::RemoveRegistryLogin(registry) => Ok(self.remove_registry_login(registry)),
            Command::StepClock { from, to, running_since } => {
                Ok(self.step_clock((*from, *to), *running_since, stamp))
            }
            Command::SetStackOwner { name, owner } => self.set_stack_owner(name, *owner),
            Command::SetServiceStopped { id, is_stopped } => {
                self.set_service_stopped(*id, *is_stopped, stamp)
            }
            Command::SetSlotStopped { id, slot, is_stopped } => {
                self.set_slot_stopped(*id, *slot, *is_stopped, stamp)
            }
            Command::SetStackStopped { name, is_stopped } => {
                self.set_stack_stopped(name, *is_stopped, stamp)
            }
        }
    }

    fn bootstrap(&mut self, cluster: &Cluster, node: &NodeAdmission, stamp: Stamp) -> Outcome {
        if self.cluster.is_some() {
            return Err(Rejection::AlreadyBootstrapped);
        }
        validate::cluster_spec(&cluster.spec)?;
        self.admit_node(node, stamp)?;
        self.set_node_role(node.id, crate::Role::Manager, stamp)?;
        self.cluster = Some(Arc::new(Cluster {
            bootstrap_node: node.id,
            version: stamp.version,
            created_at: stamp.at,
            updated_at: stamp.at,
            ..cluster.clone()
        }));
        Ok(Applied::Done)
    }

    fn update_cluster(&mut self, version: Version, spec: &ClusterSpec, stamp: Stamp) -> Outcome {
        let cluster = self.cluster.as_mut().ok_or_else(no_cluster)?;
        check_version(Kind::Cluster, cluster.id, version, cluster.version)?;
        validate::cluster_spec(spec)?;
        if cluster.spec == *spec {
            return Ok(Applied::Unchanged);
        }
        let cluster = Arc::make_mut(cluster);
        cluster.spec = spec.clone();
        cluster.version = stamp.version;
        cluster.updated_at = stamp.at;
        Ok(Applied::Done)
    }

    fn rotate_join_secrets(&mut self, secrets: &JoinSecrets, stamp: Stamp) -> Outcome {
        let cluster = Arc::make_mut(self.cluster.as_mut().ok_or_else(no_cluster)?);
        cluster.join_secrets = secrets.clone();
        cluster.version = stamp.version;
        cluster.updated_at = stamp.at;
        Ok(Applied::Done)
    }

    fn set_admin_password(
        &mut self,
        password: &PasswordHash,
        is_unauthenticated: bool,
        stamp: Stamp,
    ) -> Outcome {
        if self.cluster.is_none() {
            return Err(no_cluster());
        }
        if is_unauthenticated && !self.is_first_visit(stamp.at) {
            let reason = match self.admin_password {
                Some(_) => "a password is already set",
                None => "it can be set without signing in only during the cluster's first hour",
            };
            return Err(Rejection::invalid("admin password", reason));
        }
        self.admin_password = Some(password.clone());
        Ok(Applied::Done)
    }
}

fn no_cluster() -> Rejection {
    Rejection::not_found(Kind::Cluster, "(not initialized)")
}

#[cfg(test)]
mod tests;
