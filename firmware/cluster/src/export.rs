//! Selects the part of the state that a cluster backup holds.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    ClusterBackup, ClusterContent, ClusterSpec, ClusterState, Command, DRAINED_LABEL, Entry,
    Labels, Objects, Protection, SELF_TEST_LABEL, Service, ServiceMode, Task, Timestamp, Volume,
    VolumeCommand, VolumeState, snapshot::stored_task::StoredTask,
};

impl ClusterState {
    /// A backup of this state; `None` before the cluster exists.
    pub fn backup(&self, taken_at: Timestamp) -> Option<ClusterBackup> {
        let cluster = self.cluster()?;
        let mut state = self.clone();
        // A cluster with older nodes has data too, although it does not track volumes yet.
        if !state.volumes.is_tracked() {
            state.apply(&Entry {
                at: taken_at,
                commands: vec![Command::Volume(VolumeCommand::Track)],
            });
        }
        let content = state.content();
        let (version, images) = (state.version, copies(&state.images));
        let replicated = state.volumes.replicated().filter(|(it, _)| !it.is_superseded);
        let replicated =
            replicated.map(|(volume, it)| (volume.copy.name.clone(), it.size)).collect();
        Some(ClusterBackup { cluster: cluster.id, version, taken_at, content, images, replicated })
    }

    #[deny(unused_variables)]
    fn content(&self) -> ClusterContent {
        let Self {
            cluster,
            services,
            credentials,
            admin_password,
            networks,
            secrets_and_configs,
            volumes,
            stacks,
            ingress_settings,
            acme,
            protection,
            disks,
            registry_logins,
            notifications,
            // Saved beside the content.
            version: _,
            images: _,
            // Only node labels and the finished tasks of jobs are saved.
            nodes: _,
            restore: _,
            tasks: _,
            // These concern the old nodes.
            removed_nodes: _,
            attached_containers: _,
            os_rollout: _,
            operations: _,
            clock_steps: _,
            // A restored cluster must not write to the repository of one that may still run.
            offsite: _,
            // Derived.
            index: _,
            last_origin: _,
        } = self;
        let services = copies(services.all()).into_iter();
        let volumes = volumes.all().values();
        ClusterContent {
            settings: cluster
                .as_ref()
                .map(|cluster| ClusterSpec { key: None, ..cluster.spec.clone() }),
            password: admin_password.clone(),
            credentials: copies(credentials.all()),
            networks: copies(networks.all()),
            secrets_and_configs: copies(secrets_and_configs.all()),
            services: services
                .map(|service| Service {
                    prefetches: BTreeMap::new(),
                    is_held: false,
                    is_gated: false,
                    late_mounts: None,
                    ..service
                })
                .collect(),
            stacks: copies(stacks),
            volumes: volumes.filter_map(|volume| self.volume_definition(volume)).collect(),
            node_labels: self.labels_by_hostname(),
            finished_tasks: self.finished_job_tasks(),
            ingress_settings: ingress_settings.clone(),
            acme: acme.clone(),
            disks: crate::DiskSpecs::clone(disks),
            registry_logins: copies(registry_logins),
            channels: notifications.iter().flat_map(|it| it.channels.clone()).collect(),
            // Chosen targets and imports concern the old nodes.
            protection: protection.as_ref().map(|own| {
                let (default, stacks) = (own.default.clone(), own.stacks.clone());
                Arc::new(Protection { default, stacks, ..Protection::default() })
            }),
        }
    }

    /// A volume without its operations in progress; `None` if there is nothing to wait for.
    fn volume_definition(&self, volume: &Volume) -> Option<Volume> {
        let Volume { mut copy, version, node, hostname, users, mut last_epoch, .. } =
            volume.clone();
        if volume.replication.is_some() {
            // A surviving disk's copy with this ID may be stale, or an empty mount point.
            last_epoch = last_epoch.saturating_add(1);
            copy.epoch = last_epoch;
        }
        let is_needed = if copy.is_shared {
            // A service that mounts a share only by name would get an empty local volume.
            self.volumes.survey.names.contains(&copy.name)
        } else {
            !copy.is_empty || !users.is_empty()
        };
        let is_needed = is_needed && volume.awaited_path().is_none();
        let state = VolumeState::Ready;
        (is_needed && !volume.is_new() && !volume.is_superseded).then(|| Volume {
            copy,
            version,
            node,
            hostname,
            state,
            users,
            last_epoch,
            ..Volume::default()
        })
    }

    /// The node labels by hostname. If members share a hostname, the last to join wins.
    fn labels_by_hostname(&self) -> BTreeMap<String, Labels> {
        let mut all = self.restore.as_ref().map(|it| it.node_labels.clone()).unwrap_or_default();
        let mut members: Vec<_> = self.nodes.values().filter(|node| !node.has_left).collect();
        members.sort_by_key(|node| node.created_at);
        for node in members {
            let mut labels = node.spec.labels.clone();
            labels.remove(DRAINED_LABEL);
            labels.remove(SELF_TEST_LABEL);
            all.insert(node.description.hostname.clone(), labels);
        }
        all.retain(|_, labels| !labels.is_empty());
        all
    }

    fn finished_job_tasks(&self) -> Vec<StoredTask> {
        let is_job = |it: &&Arc<Service>| matches!(it.spec.mode, ServiceMode::ReplicatedJob { .. });
        let tasks = self.services().values().filter(is_job).flat_map(|job| self.tasks_of(job.id));
        let finished = tasks.filter(|task| task.status.state.is_terminal());
        finished.map(|task: &Arc<Task>| StoredTask::of(task, Arc::clone(&task.spec))).collect()
    }
}

impl ClusterBackup {
    /// Its applications, images and volumes as a state to query. It has no nodes and takes no commands.
    pub fn into_view(self) -> ClusterState {
        let (mut state, content) = (ClusterState::default(), self.content);
        content.networks.into_iter().for_each(|network| state.networks.put(network));
        content
            .secrets_and_configs
            .into_iter()
            .for_each(|object| state.secrets_and_configs.put(object));
        content.services.into_iter().for_each(|service| state.services.put(service));
        content.volumes.into_iter().for_each(|volume| state.volumes.put(volume));
        let stacks = content.stacks.into_iter();
        state.stacks = stacks.map(|stack| (stack.name.clone(), Arc::new(stack))).collect();
        state.images =
            self.images.into_iter().map(|image| (image.digest, Arc::new(image))).collect();
        state
    }
}

fn copies<Id: Ord, T: Clone>(objects: &Objects<Id, T>) -> Vec<T> {
    objects.values().map(|object| T::clone(object)).collect()
}
