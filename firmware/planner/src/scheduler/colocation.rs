//! Colocates services that can reach each other only on the same node.
//!
//! Colocation never makes a task wait for a node or leave its data. A service that cannot join its
//! group runs apart, and moves once it can.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    ClusterState, DesiredState, NodeId, NodeState, Service, ServiceId, ServiceMode, Slot, Task,
    TaskState, Timestamp, Volume,
};

use super::filter::{group_obstacle, inputs::finds_inputs};
use crate::{
    draft::Draft,
    orchestrator::{restart, update::is_in_progress},
    plan::Subject,
    rollout::is_equivalent,
    session_view::SessionView,
    sidecars::{self, Sidecars},
    view::{NodeInfo, View, host_ports},
    volumes::location::{Locator, Wait},
};

/// The label that lists a service's roles: `host`, `proxy` and `backend`.
const COLOCATE_LABEL: &str = "bramble.colocate";
const SLOT: Slot = Slot::Replica(1);

/// The pairs of services that belong on one node, the most important first.
#[derive(Debug)]
pub(crate) struct Links<'a>(Vec<Link<'a>>);

#[derive(Debug)]
struct Link<'a> {
    service: &'a Service,
    peer: &'a Service,
    is_proxy: bool,
}

/// The groups of one plan.
#[derive(Debug)]
pub(crate) struct Colocation<'a>(Vec<Group<'a>>);

/// Linked services that can share a node.
#[derive(Debug, Default)]
struct Group<'a> {
    services: Vec<&'a Service>,
    /// The nodes that can run all of them.
    nodes: BTreeSet<NodeId>,
    apart_from_backups: Vec<BTreeSet<NodeId>>,
    /// Set while the data of a member is being located.
    wait: Option<Wait>,
    /// The best of `nodes`; `None` for a single service.
    home: Option<NodeId>,
}

/// Describes each service that cannot run with a peer, if either of them is selected.
pub fn separations(
    state: &ClusterState,
    now: Timestamp,
    is_selected: impl Fn(&Service) -> bool,
) -> BTreeMap<String, String> {
    let (links, sessions, mut found) = (Links::of(state), SessionView::default(), BTreeMap::new());
    if links.0.is_empty() {
        return found;
    }
    let view = View::new(state, &sessions, &BTreeMap::new(), now);
    let colocation = links.resolve(&view, &Sidecars::of(state));
    for Link { service, peer, is_proxy } in links.0 {
        let [Some(own), Some(other)] = [service, peer].map(|it| colocation.index(it)) else {
            continue;
        };
        let [here, hostname] = [own, other].map(|index| {
            let nodes = colocation.0[index].nodes.iter().filter_map(|node| view.node(*node));
            Vec::from_iter(nodes.map(NodeInfo::name)).join(" or ")
        });
        // A service that cannot run at all has its own explanation.
        let is_apart = own != other && !here.is_empty() && !hostname.is_empty();
        if !is_apart || !(is_selected(service) || is_selected(peer)) {
            continue;
        }
        let (effect, alternative) = match is_proxy {
            true => ("Traefik's Docker provider will not find it", ", or use the Swarm provider"),
            false => ("they will not reach each other on the host network", ""),
        };
        let text = format!(
            "can run on {here}, but not together with {} on {hostname}, so {effect}: align their \
             constraints, ports and reservations, or run `bramble volume move`{alternative}",
            peer.spec.name
        );
        found.entry(service.spec.name.clone()).or_insert(text);
    }
    found
}

/// The replicated volumes of the services that share the host network with any of these.
pub(crate) fn peer_volumes<'a>(state: &'a ClusterState, services: &[&Service]) -> Vec<&'a Volume> {
    let hosts = services.iter().filter(|it| has_role(it, "host"));
    let stacks = BTreeSet::from_iter(hosts.map(|it| it.spec.stack()));
    let is_peer = |it: &&Service| has_role(it, "host") && stacks.contains(&it.spec.stack());
    let volumes = state.volumes().replicated().map(|(volume, _)| volume);
    volumes
        .filter(|it| !stacks.is_empty() && state.services_using(it).iter().any(is_peer))
        .collect()
}

impl<'a> Links<'a> {
    pub(crate) fn of(state: &'a ClusterState) -> Self {
        let all = state.services().values().map(|service| &**service);
        let mut labelled =
            Vec::from_iter(all.filter(|it| it.spec.labels.contains_key(COLOCATE_LABEL)));
        // A new service must not draw a group away from an older one.
        labelled.sort_by_key(|service| (service.created_at, &service.spec.name));
        let [hosts, proxies, backends] = ["host", "proxy", "backend"].map(|role| {
            let services = labelled.iter().copied().filter(|it| has_role(it, role));
            let owners = services.map(|it| state.network_owner(&it.spec.task).unwrap_or(it));
            Vec::from_iter(owners.filter(|it| {
                let is_idle = it.spec.mode == ServiceMode::Replicated { replicas: 0 };
                !(is_idle || it.is_stopped || it.spec.has_copy_per_node())
            }))
        });
        let mut links = Vec::new();
        for (services, is_proxy) in [(&hosts, false), (&proxies, true)] {
            for (index, &service) in services.iter().enumerate() {
                let peers =
                    services[..index].iter().filter(|it| it.spec.stack() == service.spec.stack());
                links.extend(peers.map(|&peer| Link { service, peer, is_proxy }));
            }
        }
        for service in backends {
            let nearest = proxies.iter().min_by_key(|proxy| {
                let (ours, others) = (&service.spec.task.networks, &proxy.spec.task.networks);
                let is_connected =
                    ours.iter().any(|one| others.iter().any(|it| it.target == one.target));
                (proxy.spec.stack() != service.spec.stack(), !is_connected)
            });
            links.extend(nearest.map(|&peer| Link { service, peer, is_proxy: true }));
        }
        Self(links)
    }

    pub(crate) fn members(&self) -> BTreeMap<ServiceId, &'a Service> {
        self.0.iter().flat_map(|link| [link.service, link.peer]).map(|it| (it.id, it)).collect()
    }

    /// Joins the groups of each link, unless no node could run the result.
    pub(crate) fn resolve(&self, view: &View<'_>, sidecars: &Sidecars<'_>) -> Colocation<'a> {
        let singles = self.members().into_values().map(|it| Group::single(view, sidecars, it));
        let mut groups = Colocation(singles.collect());
        for link in &self.0 {
            if let [Some(one), Some(other)] = [link.service, link.peer].map(|it| groups.index(it))
                && one != other
                && let Some(joined) = groups.0[one].join(view, &groups.0[other])
            {
                groups.0[one] = joined;
                groups.0.swap_remove(other);
            }
        }
        for group in groups.0.iter_mut().filter(|group| group.services.len() > 1) {
            group.home = group.best_node(view);
        }
        groups
    }
}

impl Colocation<'_> {
    /// The node of a service's group, and the wait after which it may change.
    pub(crate) fn home(&self, service: &Service) -> (Option<NodeId>, Option<Wait>) {
        let group = self.index(service).map(|index| &self.0[index]);
        group.map(|group| (group.home, group.wait.clone())).unwrap_or_default()
    }

    /// Stops the tasks that run apart from their group and can be replaced beside it.
    pub(crate) fn reunite(&self, view: &View<'_>, draft: &mut Draft<'_>) {
        for group in self.0.iter().filter(|group| group.wait.is_none()) {
            let home = group.home.and_then(|node| view.node(node));
            let Some(home) = home.filter(|node| node.accepts_tasks()) else { continue };
            for service in &group.services {
                if let [task] = Vec::from_iter(claims(view.state, service))[..]
                    && view
                        .node_of(task)
                        .is_some_and(|it| it.id != home.id && it.state == NodeState::Ready)
                    && (TaskState::Starting..=TaskState::Running).contains(&task.status.state)
                    && is_movable(service, task)
                {
                    let (name, host) = (&service.spec.name, home.name());
                    let text = format!("{name} follows its colocated services to {host}");
                    draft.reason(Subject::Task(task.id), text);
                    draft.withdraw(task);
                }
            }
        }
    }

    fn index(&self, service: &Service) -> Option<usize> {
        self.0.iter().position(|group| group.services.iter().any(|it| it.id == service.id))
    }
}

impl<'a> Group<'a> {
    /// Narrows the nodes as the scheduler does, or a task that is moved would not arrive.
    fn single(view: &View<'_>, sidecars: &Sidecars<'_>, service: &'a Service) -> Self {
        let (state, spec) = (view.state, &*service.spec.task);
        let usable = view.nodes.iter().filter(|node| {
            let is_on_node =
                claims(state, service).any(|it| it.node == Some(node.id) && it.is_alive());
            let can_stay = is_on_node && node.state != NodeState::Down && !node.is_leaving;
            (node.accepts_tasks() || can_stay)
                && group_obstacle(node, &[service]).is_none()
                && (can_stay || finds_inputs(state, service, node.id))
        });
        let nodes = usable.map(|node| node.id).collect();
        let mut group = Self { services: vec![service], nodes, ..Self::default() };
        if let Ok(Some(nodes)) =
            sidecars::nodes(view, (service, spec), sidecars.joining(service.id))
        {
            group.nodes = &group.nodes & &nodes;
        }
        let locator = Locator { state, volumes: &view.volumes, service, spec, slot: SLOT };
        match locator.locate(view.now) {
            Ok(location) => {
                group.nodes.retain(|node| location.required.iter().all(|it| it.0.contains(node)));
                location.preferred.iter().for_each(|nodes| group.prefer(nodes));
                group.apart_from_backups.extend(location.apart_from_backups);
            }
            Err(wait) => {
                group.anticipate(state, service);
                group.wait =
                    Some(wait).filter(|wait| matches!(wait, Wait::Brief(_) | Wait::Until(_)));
            }
        }
        let fixed = claims(state, service).filter(|it| it.is_alive() && !is_movable(service, it));
        group.prefer(&fixed.filter_map(|task| task.node).collect());
        group
    }

    /// Keeps the nodes on which a waiting service will probably find its data.
    fn anticipate(&mut self, state: &ClusterState, service: &Service) {
        if let Some(volume) = state.slot_volume(service, SLOT) {
            let next = state.volume_outage(volume).and_then(|_| state.failover_node(volume));
            self.nodes.retain(|node| *node == next.unwrap_or(volume.node));
        }
        for source in state.volumes().sources(service, &service.spec.task, SLOT) {
            let copies = state.volumes().named(&source.name);
            let filled =
                copies.filter(|it| !(it.is_superseded || it.copy.is_empty || it.copy.is_shared));
            self.prefer(&filled.map(|volume| volume.node).collect());
        }
    }

    fn prefer(&mut self, nodes: &BTreeSet<NodeId>) {
        if !self.nodes.is_disjoint(nodes) {
            self.nodes = &self.nodes & nodes;
        }
    }

    fn join(&self, view: &View<'_>, other: &Self) -> Option<Self> {
        let [ours, others] = [self, other]
            .map(|group| BTreeSet::from_iter(group.services.iter().flat_map(|it| host_ports(it))));
        let services = [&self.services[..], &other.services].concat();
        let mut nodes = &self.nodes & &other.nodes;
        nodes.retain(|node| {
            view.node(*node).is_some_and(|it| group_obstacle(it, &services).is_none())
        });
        (ours.is_disjoint(&others) && !nodes.is_empty()).then(|| Self {
            services,
            nodes,
            apart_from_backups: [&self.apart_from_backups[..], &other.apart_from_backups].concat(),
            wait: self.wait.clone().or_else(|| other.wait.clone()),
            home: None,
        })
    }

    /// The node that needs the fewest moves.
    fn best_node(&self, view: &View<'_>) -> Option<NodeId> {
        let best = self.nodes.iter().filter_map(|node| view.node(*node)).min_by_key(|node| {
            let tasks = self.services.iter().flat_map(|service| claims(view.state, service));
            let moves = tasks.filter(|task| task.node != Some(node.id)).count();
            let backups = self.apart_from_backups.iter().filter(|it| !it.contains(&node.id));
            (moves, backups.count(), node.load(node.tasks + 1))
        });
        best.map(|node| node.id)
    }
}

fn has_role(service: &Service, role: &str) -> bool {
    let roles = service.spec.labels.get(COLOCATE_LABEL);
    roles.is_some_and(|roles| roles.split(',').any(|it| it.trim() == role))
}

/// The tasks that run or will be restarted.
fn claims<'a>(state: &'a ClusterState, service: &Service) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_of(service.id).map(|task| &**task);
    tasks.filter(|task| {
        task.desired == DesiredState::Running
            && (!task.status.state.is_terminal() || restart::next_at(task).is_some())
    })
}

/// Whether a replacement on another node would be equivalent.
fn is_movable(service: &Service, task: &Task) -> bool {
    !(service.spec.mode.is_job() || service.is_suspended() || is_in_progress(service))
        && is_equivalent(&task.spec, &service.spec.task)
        && task.spec.local_volume().is_none()
}
