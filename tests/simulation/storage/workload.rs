//! Operator requests in a world with tracked volumes: deploy, remove, move, restore and discard.

use std::sync::Arc;

use bramble_cluster::{
    Availability, ClusterState, Command, Labels, Mount, MountKind, Node, NodeSpec, STACK_LABEL,
    ServiceId, ServiceMode, ServiceSpec, StackDeployment, TaskSpec, UpdateConfig, UpdateOrder,
    Version, Volume, VolumeCommand, VolumeId,
};
use bramble_planner::volumes::{best_node_for, plan_move};

use crate::{
    behaviour::Behaviour, invariants::data_is_handed_over, operator::node_command, world::World,
};

const SERVICES: [(&str, &[&str]); 5] = [
    ("db", &["pgdata"]),
    ("app", &["uploads"]),
    ("worker", &["cache", "uploads"]),
    ("replicas", &["shard"]),
    ("global", &["metrics"]),
];

impl World {
    pub(crate) fn operate_volumes(&mut self) {
        let Some(state) = self.leader().map(|(.., state)| state.clone()) else { return };
        if self.options.renames_services && self.random.percent(50) {
            let deployment = self.hand_over(&state);
            return self.request(Command::DeployStack(Box::new(deployment)));
        }
        let volumes = Vec::from_iter(state.volumes().all().values());
        let volume = (!volumes.is_empty()).then(|| self.random.pick(&volumes));
        let node = self.random.pick(&Vec::from_iter(state.nodes().values()));
        let command = match (self.random.between(0, 9), volume) {
            (0..5, Some(volume)) if state.volume_outage(volume).is_some() => {
                self.recover(&state, volume)
            }
            (0..5, Some(volume)) => start_move(&state, volume, node),
            (5, _) => node_command(&state, &mut self.random),
            _ => Some(self.deploy(&state)),
        };
        command.into_iter().for_each(|command| self.request(command));
    }

    /// Follows the advice in the tasks' errors, after which every service must run.
    pub(crate) fn clean_up_volumes(&mut self) {
        let Some(state) = self.leader().map(|(.., state)| state.clone()) else { return };
        for node in state.nodes().values().filter(|it| it.spec.availability != Availability::Active)
        {
            let (id, spec) = (node.id, NodeSpec::default());
            self.request(Command::UpdateNode { id, version: Version(0), spec });
        }
        for volume in state.volumes().all().values() {
            if state.volume_outage(volume).is_some() {
                let command = self.abandon(volume, VolumeCommand::Discard { id: volume.copy.id });
                self.request(command);
            } else if volume.users.is_empty() && volume.is_usable() {
                self.delete_unused(volume);
            }
        }
        self.choose_among_copies(&state);
        let used = |name| state.volumes().named(name).find(|volume| !volume.users.is_empty());
        if let (Some(cache), Some(uploads)) = (used("cache"), used("uploads"))
            && let Some(to) = state.node(uploads.node)
            && let Some(command) = start_move(&state, cache, to)
        {
            self.request(command);
        }
    }

    fn choose_among_copies(&mut self, state: &ClusterState) {
        let errors = state.tasks().values().map(|task| &task.status.error);
        for name in errors.filter_map(|it| it.split_once("volume use ")?.1.split(' ').next()) {
            let mut copies = state.volumes().named(name).filter(|it| !it.users.is_empty());
            if let (Some(chosen), Some(other)) = (copies.next(), copies.next()) {
                let command =
                    VolumeCommand::Use { id: chosen.copy.id, replaces: Some(other.copy.id) };
                let command = self.abandon(other, command);
                self.request(command);
            }
        }
    }

    fn delete_unused(&mut self, volume: &Volume) {
        let Some(node_index) = self.index_of(volume.node) else { return };
        let (node, name) = (&self.nodes[node_index], &volume.copy.name);
        let mounts = |(id, container): (&bramble_cluster::TaskId, &crate::node::Container)| {
            node.is_live(*id) && container.spec.local_volumes().any(|it| it == name)
        };
        if node.disk.holds(&volume.copy) && !node.containers.iter().any(mounts) {
            self.nodes[node_index].disk.0.remove(name);
            self.checkers.history.destroyed.insert(volume.copy.id);
        }
    }

    fn recover(&mut self, state: &ClusterState, lost: &Volume) -> Option<Command> {
        let (id, name) = (lost.copy.id, &lost.copy.name);
        let is_restored =
            |it: &&Volume| it.users.is_empty() && !it.is_superseded && it.copy.id != id;
        if let Some(restored) = state.volumes().named(name).find(is_restored) {
            let command = VolumeCommand::Use { id: restored.copy.id, replaces: Some(id) };
            return Some(self.abandon(lost, command));
        }
        if self.random.percent(30) {
            return Some(self.abandon(lost, VolumeCommand::Discard { id }));
        }
        let node_index = self.index_of(best_node_for(state, lost)?)?;
        self.nodes[node_index].disk.create(name, VolumeId::from_random(self.random.id()));
        None
    }

    fn abandon(&mut self, volume: &Volume, command: VolumeCommand) -> Command {
        if !self.options.ignores_consent {
            self.checkers.history.abandoned.insert(volume.copy.id);
        }
        Command::Volume(command)
    }

    /// Gives a volume to a service. Its previous user is removed, or stays without the mount.
    fn hand_over(&mut self, state: &ClusterState) -> StackDeployment {
        let (names, stack) = (["bank_a", "bank_b", "bank_c"], "bank".to_owned());
        let owner = self.random.pick(&names);
        let mut deployment = StackDeployment {
            name: stack,
            planned_at: state.version(),
            ..StackDeployment::default()
        };
        for name in names {
            let existing = state.service_by_name(name).map(|service| service.id);
            if name != owner && self.random.percent(50) {
                deployment.removed_services.extend(existing);
                continue;
            }
            let volumes = Vec::from_iter((name == owner).then_some(data_is_handed_over::VOLUME));
            let mut spec = self.stateful(name, ServiceMode::Replicated { replicas: 1 }, &volumes);
            spec.labels.insert(STACK_LABEL.to_owned(), deployment.name.clone());
            if name == owner {
                spec.update.order = UpdateOrder::StartFirst;
            }
            let id = existing.unwrap_or_else(|| ServiceId::from_random(self.random.id()));
            self.behaviours.insert(id, Behaviour::random(&mut self.random));
            deployment.services.push((id, spec));
        }
        deployment
    }

    fn stateful(&self, name: &str, mode: ServiceMode, volumes: &[&str]) -> ServiceSpec {
        let mut task = TaskSpec { force_update: self.now, ..TaskSpec::default() };
        task.container.image.name = "docker.io/library/whoami:latest".into();
        task.container.mounts = volumes.iter().map(|name| mount(name)).collect();
        let update = UpdateConfig { parallelism: 0, ..UpdateConfig::default() };
        ServiceSpec {
            name: name.to_owned(),
            labels: Labels::new(),
            mode,
            task: Arc::new(task),
            rollback: update.clone(),
            update,
            endpoint: Default::default(),
            registry_login: Default::default(),
        }
    }

    fn deploy(&mut self, state: &ClusterState) -> Command {
        let (name, volumes) = self.random.pick(&SERVICES);
        let mode = match name {
            "global" => ServiceMode::Global,
            "replicas" => ServiceMode::Replicated { replicas: self.random.pick(&[0, 1, 2, 3]) },
            _ => ServiceMode::Replicated { replicas: self.random.pick(&[0, 1, 1, 1, 1]) },
        };
        let spec = Box::new(self.stateful(name, mode, volumes));
        match state.service_by_name(name).map(|service| service.id) {
            Some(id) if self.random.percent(30) => Command::RemoveService { id },
            Some(id) => Command::UpdateService { id, version: Version(0), spec },
            None => {
                let id = ServiceId::from_random(self.random.id());
                self.behaviours.insert(id, Behaviour::random(&mut self.random));
                Command::CreateService { id, spec }
            }
        }
    }
}

fn start_move(state: &ClusterState, volume: &Volume, to: &Node) -> Option<Command> {
    let ids = plan_move(state, volume, to).ok()?.iter().map(|it| it.copy.id).collect();
    Some(Command::Volume(VolumeCommand::StartMigration { ids, to: to.id }))
}

fn mount(name: &str) -> Mount {
    let (labels, options) = (Labels::new(), Labels::new());
    let kind = MountKind::Volume { name: name.to_owned(), labels, no_copy: false, options };
    Mount { kind, target: format!("/{name}"), is_read_only: false }
}
