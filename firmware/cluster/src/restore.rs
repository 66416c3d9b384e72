//! The content of a cluster backup, and the commands that restore it.
//!
//! Content can exceed the size of a log entry. It is therefore staged in parts, which have no effect
//! until one command installs them all.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    ClientCredential, ClusterId, ClusterSpec, Image, Labels, Network, NodeId, PasswordHash,
    SecretOrConfig, Service, Stack, Timestamp, Version, Volume, acme::Acme,
    ingress::IngressSettings, snapshot::stored_task::StoredTask,
    state::registry_login::RegistryLogin,
};

/// The state at one log entry, without the cluster's members and keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterBackup {
    /// The cluster that it was taken from.
    pub cluster: ClusterId,
    /// The last entry that it includes.
    pub version: Version,
    /// When it was taken.
    pub taken_at: Timestamp,
    /// The objects that a restore installs.
    pub content: ClusterContent,
    /// The images that the nodes held.
    pub images: Vec<Image>,
    /// The sizes of the volumes that were replicated, by name. They are restored as plain volumes.
    pub replicated: BTreeMap<String, u64>,
}

/// The objects that a restore installs, or some of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterContent {
    /// The cluster's settings.
    pub settings: Option<ClusterSpec>,
    /// The admin password.
    pub password: Option<PasswordHash>,
    /// The client credentials.
    #[serde(rename = "accesses")]
    pub credentials: Vec<ClientCredential>,
    /// The networks.
    pub networks: Vec<Network>,
    /// The secrets and configs.
    #[serde(rename = "documents")]
    pub secrets_and_configs: Vec<SecretOrConfig>,
    /// The services.
    pub services: Vec<Service>,
    /// The stacks. A name that repeats adds later revisions.
    pub stacks: Vec<Stack>,
    /// The volumes. They stay assigned to their old nodes, which makes their services wait.
    pub volumes: Vec<Volume>,
    /// Node labels, by hostname.
    pub node_labels: BTreeMap<String, Labels>,
    /// The finished tasks of jobs, which keep them from running again.
    pub(crate) finished_tasks: Vec<StoredTask>,
    /// The ingress settings.
    pub(crate) ingress_settings: Option<Arc<IngressSettings>>,
    /// The ACME settings, account and certificates.
    pub(crate) acme: Option<Arc<Acme>>,
    /// The protection policies.
    pub(crate) protection: Option<Arc<crate::Protection>>,
    /// The disks and shares.
    pub(crate) disks: crate::DiskSpecs,
    /// The registry logins.
    pub(crate) registry_logins: Vec<RegistryLogin>,
    /// The notification channels.
    pub(crate) channels: BTreeMap<String, crate::notifications::Channel>,
}

/// A step of a restore. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Replaces any unfinished restore, and advances the state to the backup's version. Restored
    /// objects keep their versions, by which services refer to revisions of secrets.
    Begin(Version),
    /// Stages the part with this index.
    Stage(u64, Box<ClusterContent>),
    /// Installs the staged parts, if there are this many.
    Commit(u64),
    /// Discards the staged parts.
    Cancel,
}

/// A restore in progress, and what remains to do after one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestoreState {
    /// The restore in progress.
    pub(crate) id: Option<u64>,
    pub(crate) parts: Vec<ClusterContent>,
    /// The labels for hostnames that have not joined yet.
    pub(crate) node_labels: BTreeMap<String, Labels>,
    /// The nodes that held the backup's volumes.
    pub(crate) former_nodes: BTreeSet<NodeId>,
}

impl ClusterBackup {
    /// The steps that restore it. Each fits in a log entry.
    pub fn steps(&self) -> Vec<RestoreStep> {
        let parts = self.content.clone().split();
        let commit = RestoreStep::Commit(parts.len() as u64);
        let stages =
            (0..).zip(parts).map(|(index, part)| RestoreStep::Stage(index, Box::new(part)));
        [RestoreStep::Begin(self.version)].into_iter().chain(stages).chain([commit]).collect()
    }
}

impl ClusterContent {
    /// One part for each object or stack revision, with every object after those that it refers to.
    #[deny(unused_variables)]
    fn split(self) -> Vec<Self> {
        let Self {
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
        } = self;
        let empty = Self::default;
        let mut parts = vec![Self {
            settings,
            password,
            credentials,
            ingress_settings,
            protection,
            disks,
            ..empty()
        }];
        parts.extend(acme.map(|it| Self { acme: Some(it), ..empty() }));
        parts.extend(
            registry_logins.into_iter().map(|it| Self { registry_logins: vec![it], ..empty() }),
        );
        parts.extend(channels.into_iter().map(|it| Self { channels: [it].into(), ..empty() }));
        parts.extend(networks.into_iter().map(|it| Self { networks: vec![it], ..empty() }));
        parts.extend(
            secrets_and_configs
                .into_iter()
                .map(|it| Self { secrets_and_configs: vec![it], ..empty() }),
        );
        parts.extend(services.into_iter().map(|it| Self { services: vec![it], ..empty() }));
        for mut stack in stacks {
            for revision in std::mem::take(&mut stack.revisions) {
                let stack = Stack { revisions: vec![revision], ..stack.clone() };
                parts.push(Self { stacks: vec![stack], ..empty() });
            }
        }
        parts.extend(volumes.into_iter().map(|it| Self { volumes: vec![it], ..empty() }));
        parts
            .extend(node_labels.into_iter().map(|it| Self { node_labels: [it].into(), ..empty() }));
        parts.extend(
            finished_tasks.into_iter().map(|it| Self { finished_tasks: vec![it], ..empty() }),
        );
        parts
    }
}
