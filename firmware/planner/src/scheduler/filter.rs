//! Filters the nodes that can run a task, with a human-readable reason for each rejection.

pub(crate) mod inputs;

use std::{collections::BTreeMap, ops::Range};

use bramble_cluster::{
    Availability, ClusterState, Constraint, ConstraintOperator, Node, NodeState, Platform,
    PortProtocol, Resources, Role, Service, Slot, TaskSpec, UpdateOrder, VOLUME_LABEL, counted,
};

use super::task_counts::TaskCounts;
use crate::{
    grouping::label,
    view::{NodeInfo, View, host_ports, index_of},
};

/// Why a node cannot run a task. Explanations list the reasons in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Refusal<'a> {
    Down,
    NotReady,
    Leaving,
    Drained,
    Paused,
    /// The constraint with this index is not met.
    Constraint(usize),
    Platform,
    /// The task stores data, and the node runs from memory.
    Diskless,
    /// It does not have the device with this index.
    Device(usize),
    /// It has not mounted this disk or share.
    Disk(&'a str),
    /// It lacks the content of this read-only bind source.
    Input(&'a str),
    /// It cannot join one of the task's encrypted networks.
    Encryption,
    /// The slot's last task still uses its local volume there.
    Volume,
    Memory,
    Cpu,
    TooMany,
    Port(u16, PortProtocol),
}

/// A task to be scheduled.
#[derive(Debug)]
pub(crate) struct Demand<'a> {
    pub(super) service: &'a Service,
    pub(super) spec: &'a TaskSpec,
    pub(super) slot: Slot,
    /// The nodes of the slot's live tasks, if a filter depends on them.
    pub(super) occupied: Vec<usize>,
}

impl<'a> Demand<'a> {
    pub(crate) fn new(
        view: &View<'_>,
        service: &'a Service,
        spec: &'a TaskSpec,
        slot: Slot,
        counts: &TaskCounts,
    ) -> Self {
        let mut occupied = Vec::new();
        if spec.placement.max_replicas_per_node != 0 || spec.writes_data() {
            let alive = view.state.tasks_in(service.id, slot).filter(|task| task.is_alive());
            occupied.extend(alive.filter_map(|task| index_of(&view.nodes, task.node?)));
            occupied.extend(counts.added_in(slot));
        }
        Self { service, spec, slot, occupied }
    }

    /// The candidate nodes: all of them, or a global slot's own node.
    pub(super) fn nodes(&self, nodes: &[NodeInfo<'_>]) -> Range<usize> {
        match self.slot {
            Slot::Node(node) => index_of(nodes, node).map_or(0..0, |index| index..index + 1),
            Slot::Replica(_) => 0..nodes.len(),
        }
    }

    /// Whether a node can run the task.
    pub(super) fn fits(&self, nodes: &[NodeInfo<'_>], index: usize, counts: &TaskCounts) -> bool {
        self.refusal(nodes, index, counts).is_none()
    }

    /// Why a node rejects the task (`it is drained`); `None` if it fits.
    pub(crate) fn rejection_reason(
        &self,
        nodes: &[NodeInfo<'_>],
        index: usize,
        counts: &TaskCounts,
    ) -> Option<String> {
        let refusal = self.refusal(nodes, index, counts)?;
        Some(describe(refusal, None, nodes[index].free(), self.spec))
    }

    /// Explains in one line why no node can run the task.
    pub(super) fn explain(&self, view: &View<'_>, counts: &TaskCounts) -> String {
        let nodes = &view.nodes;
        let mut refused: BTreeMap<Refusal<'_>, (usize, Resources)> = BTreeMap::new();
        for index in self.nodes(nodes) {
            let Some(refusal) = self.refusal(nodes, index, counts) else { continue };
            let (count, free) = refused.entry(refusal).or_default();
            *count += 1;
            free.memory_bytes = free.memory_bytes.max(nodes[index].free().memory_bytes);
            free.nano_cpus = free.nano_cpus.max(nodes[index].free().nano_cpus);
        }
        if refused.is_empty() {
            return "no suitable node: the cluster has no nodes".to_owned();
        }
        let parts: Vec<String> = refused
            .into_iter()
            .map(|(refusal, (count, free))| describe(refusal, Some(count), free, self.spec))
            .collect();
        format!("no suitable node: {}", parts.join(", "))
    }

    /// Why a node cannot run the task; `None` if it can. A task and its successor count as one.
    fn refusal<'b>(
        &self,
        nodes: &[NodeInfo<'b>],
        index: usize,
        counts: &TaskCounts,
    ) -> Option<Refusal<'b>> {
        let (node_info, service, spec) = (&nodes[index], self.service, self.spec);
        if matches!(self.slot, Slot::Node(node) if node != node_info.node.id) {
            return Some(Refusal::NotReady);
        }
        check_availability(node_info).or_else(|| check_host(node_info, spec)).or_else(|| {
            let free = node_info.free();
            let limit = spec.placement.max_replicas_per_node;
            let in_slot: u32 = self.occupied.iter().map(|it| u32::from(*it == index)).sum();
            let is_stop_first = service.spec.update.order == UpdateOrder::StopFirst;
            if lacks_encryption(node_info, spec) {
                Some(Refusal::Encryption)
            } else if let Some(path) = inputs::absent_input(node_info.cluster, spec, node_info.id)
                && inputs::needs_inputs(&service.spec)
            {
                Some(Refusal::Input(path))
            } else if is_stop_first && in_slot > 0 && spec.writes_data() {
                Some(Refusal::Volume)
            } else if spec.resources.reserved_memory_bytes > free.memory_bytes {
                Some(Refusal::Memory)
            } else if spec.resources.reserved_nano_cpus > free.nano_cpus {
                Some(Refusal::Cpu)
            } else if limit != 0 && counts.alive[index] - in_slot >= limit {
                Some(Refusal::TooMany)
            } else {
                let mut ports = host_ports(service);
                let taken = ports.find(|port| node_info.ports.contains(port));
                taken.map(|(port, protocol)| Refusal::Port(port, protocol))
            }
        })
    }
}

/// Whether a task would fit on a node once the service's old task there has stopped.
pub(crate) fn fits_in_place_of(node_info: &NodeInfo<'_>, spec: &TaskSpec, old: &TaskSpec) -> bool {
    let free = node_info.free();
    let (new, old) = (&spec.resources, &old.resources);
    check_availability(node_info).is_none()
        && can_host(node_info, spec)
        && !lacks_encryption(node_info, spec)
        && new.reserved_memory_bytes <= free.memory_bytes.saturating_add(old.reserved_memory_bytes)
        && new.reserved_nano_cpus <= free.nano_cpus.saturating_add(old.reserved_nano_cpus)
}

/// Why services that share data could not all start on a node. The placement, failover and handover
/// of replicated volumes share this test, and therefore their rehearsals.
pub(crate) fn group_obstacle(node: &NodeInfo<'_>, services: &[&Service]) -> Option<String> {
    if node.node.spec.availability == Availability::Drain {
        return Some("it is drained".to_owned());
    }
    let (state, mut free) = (node.cluster, node.free());
    for service in services {
        let (name, spec) = (&service.spec.name, &*service.spec.task);
        let own = || state.tasks_on(node.id).filter(|task| task.service == service.id);
        // A task that is already there has its reservation and its ports.
        let is_new = !service.is_stopped && !own().any(|task| task.is_alive());
        let needs = &spec.resources;
        let shortage = if !is_new {
            None
        } else if needs.reserved_memory_bytes > free.memory_bytes {
            Some(Refusal::Memory)
        } else if needs.reserved_nano_cpus > free.nano_cpus {
            Some(Refusal::Cpu)
        } else {
            let taken = host_ports(service).find(|port| node.ports.contains(port));
            taken.map(|(port, protocol)| Refusal::Port(port, protocol))
        };
        let encryption = lacks_encryption(node, spec).then_some(Refusal::Encryption);
        if let Some(refusal) = check_host(node, spec).or(encryption).or(shortage) {
            return Some(format!(
                "{name} cannot run there: {}",
                describe(refusal, None, free, spec)
            ));
        }
        let is_idle = service.is_stopped || service.spec.mode.is_job();
        if node.node.is_full() && !is_idle && !own().any(|task| state.runs(task)) {
            return Some("its disk is full".to_owned());
        }
        if is_new {
            free.memory_bytes -= needs.reserved_memory_bytes;
            free.nano_cpus -= needs.reserved_nano_cpus;
        }
    }
    None
}

/// Whether a task names an encrypted network and the node's kernel has no WireGuard.
pub(crate) fn lacks_encryption(node_info: &NodeInfo<'_>, spec: &TaskSpec) -> bool {
    let mut named = spec.networks.iter().filter_map(|it| node_info.cluster.network(&it.target));
    node_info.node.description.tunnel_key.is_none() && named.any(|it| it.spec.is_encrypted())
}

fn check_availability(node_info: &NodeInfo<'_>) -> Option<Refusal<'static>> {
    match node_info.state {
        NodeState::Down => return Some(Refusal::Down),
        NodeState::Unknown => return Some(Refusal::NotReady),
        NodeState::Ready => {}
    }
    match node_info.node.spec.availability {
        Availability::Drain => Some(Refusal::Drained),
        Availability::Pause => Some(Refusal::Paused),
        Availability::Active => node_info.is_leaving.then_some(Refusal::Leaving),
    }
}

fn check_host<'a>(node_info: &NodeInfo<'a>, spec: &TaskSpec) -> Option<Refusal<'a>> {
    let unmounted = || node_info.cluster.unmounted_disk(node_info.node, spec);
    check_requirements(node_info.node, spec).or_else(|| unmounted().map(|name| Refusal::Disk(name)))
}

/// Why no node could run a task even if all were ready and idle.
pub fn unplaceable(state: &ClusterState, spec: &TaskSpec) -> Option<String> {
    let mut refused = BTreeMap::<_, usize>::new();
    let mut largest = Resources::default();
    for node in state.task_nodes().filter(|node| !node.has_left) {
        let (total, needs) = (node.description.resources, &spec.resources);
        largest.memory_bytes = largest.memory_bytes.max(total.memory_bytes);
        largest.nano_cpus = largest.nano_cpus.max(total.nano_cpus);
        let memory = (needs.reserved_memory_bytes > total.memory_bytes).then_some(Refusal::Memory);
        let cpu = (needs.reserved_nano_cpus > total.nano_cpus).then_some(Refusal::Cpu);
        let disk = state.unmounted_disk(node, spec).map(|name| Refusal::Disk(name));
        *refused.entry(check_requirements(node, spec).or(disk).or(memory).or(cpu)?).or_default() +=
            1;
    }
    let clauses =
        refused.into_iter().map(|(refusal, count)| describe(refusal, Some(count), largest, spec));
    Some(format!("no node can run it: {}", Vec::from_iter(clauses).join(", ")))
}

/// Whether a node [`meets`] a task's requirements and has mounted its disks. Disks come and go, so
/// only `meets` may decide which node's files a path refers to.
pub(crate) fn can_host(node_info: &NodeInfo<'_>, spec: &TaskSpec) -> bool {
    check_host(node_info, spec).is_none()
}

fn check_requirements(node: &Node, spec: &TaskSpec) -> Option<Refusal<'static>> {
    let placement = &spec.placement;
    let unmet = placement.constraints.iter().position(|constraint| !satisfies(node, constraint));
    if let Some(index) = unmet {
        return Some(Refusal::Constraint(index));
    }
    let matches_platform = placement.platforms.is_empty()
        || placement.platforms.iter().any(|platform| is_platform(node, platform));
    if !matches_platform {
        return Some(Refusal::Platform);
    }
    if !node.has_disk() && spec.writes_data() {
        return Some(Refusal::Diskless);
    }
    let mut devices = spec.container.privileges.devices.iter();
    let missing =
        devices.position(|device| !device.source.is_present_in(&node.description.devices));
    missing.map(Refusal::Device)
}

/// Whether a node meets a task's constraints, platforms and device requirements.
pub fn meets(node: &Node, spec: &TaskSpec) -> bool {
    check_requirements(node, spec).is_none()
}

fn satisfies(node: &Node, constraint: &Constraint) -> bool {
    let value = constraint.value.as_str();
    let description = &node.description;
    // Comparisons are case-insensitive, as in Swarm.
    let is_equal = match constraint.attribute.as_str() {
        "node.id" => node.id.to_string().eq_ignore_ascii_case(value),
        "node.hostname" => node.has_name(value),
        "node.role" => role(node.role).eq_ignore_ascii_case(value),
        "node.platform.os" => description.platform.os.eq_ignore_ascii_case(value),
        "node.platform.arch" => architecture(&description.platform.architecture)
            .eq_ignore_ascii_case(architecture(value)),
        attribute => label(node, attribute).is_some_and(|label| label.eq_ignore_ascii_case(value)),
    };
    is_equal == (constraint.operator == ConstraintOperator::Equal)
}

const fn role(role: Role) -> &'static str {
    match role {
        Role::Manager => "manager",
        Role::Worker => "worker",
    }
}

fn is_platform(node: &Node, required: &Platform) -> bool {
    let actual = &node.description.platform;
    let is_os = required.os.is_empty() || required.os == actual.os;
    let is_architecture = required.architecture.is_empty()
        || architecture(&required.architecture) == architecture(&actual.architecture);
    is_os && is_architecture
}

/// Normalizes an architecture name, because kernels and images use different ones.
fn architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "armv7l" | "armv6l" | "armhf" => "arm",
        _ => name,
    }
}

/// Describes a rejection by `count` nodes, or by a single node named earlier.
fn describe(
    refusal: Refusal<'_>,
    count: Option<usize>,
    free: Resources,
    spec: &TaskSpec,
) -> String {
    let is_singular = count.is_none_or(|count| count == 1);
    let nodes = count.map_or_else(|| "this node".to_owned(), |count| counted(count, "node"));
    let at_most = if is_singular { "" } else { "at most " };
    let (subject, subject_is) = match count {
        Some(count) => (count.to_string(), count.to_string()),
        None => ("it".to_owned(), "it is".to_owned()),
    };
    match refusal {
        Refusal::Down => format!("{subject_is} down"),
        Refusal::NotReady => format!("{subject_is} not ready yet"),
        Refusal::Leaving => format!("{subject_is} leaving"),
        Refusal::Drained => format!("{subject_is} drained"),
        Refusal::Paused => format!("{subject_is} paused"),
        Refusal::Constraint(index) => match spec.placement.constraints.get(index) {
            Some(constraint) => format!("{subject} {}", unmet(constraint, is_singular)),
            None => format!("{subject_is} ineligible"),
        },
        Refusal::Platform => {
            let platforms: Vec<String> = spec.placement.platforms.iter().map(platform).collect();
            format!("{subject_is} not {}", platforms.join(" or "))
        }
        Refusal::Device(index) => match spec.container.privileges.devices.get(index) {
            Some(device) => format!("device {} is missing on {nodes}", device.source),
            None => format!("{subject_is} ineligible"),
        },
        Refusal::Disk(name) => format!("disk {name} is not mounted on {nodes}"),
        Refusal::Input(path) => format!(
            "{path} is missing or empty on {nodes} (copy the files there, or set the label \
             {VOLUME_LABEL}=leave)"
        ),
        Refusal::Encryption => {
            format!("its encrypted network needs WireGuard, which is missing on {nodes}")
        }
        Refusal::Diskless => format!("it stores data, and {nodes} cannot use the data partition"),
        Refusal::Volume => format!("its volume is still in use on {nodes}"),
        Refusal::Memory => format!(
            "insufficient memory on {nodes} (needs {}, {at_most}{} free)",
            bytes(spec.resources.reserved_memory_bytes),
            bytes(free.memory_bytes),
        ),
        Refusal::Cpu => format!(
            "insufficient CPU on {nodes} (needs {}, {at_most}{} free)",
            cores(spec.resources.reserved_nano_cpus),
            cores(free.nano_cpus),
        ),
        Refusal::TooMany => {
            let limit = spec.placement.max_replicas_per_node;
            format!("{subject_is} at the limit of {limit} per node")
        }
        Refusal::Port(port, protocol) => {
            format!("port {port}/{protocol} is in use on {nodes}")
        }
    }
}

/// Describes how a node fails a constraint.
fn unmet(constraint: &Constraint, is_singular: bool) -> String {
    let value = &constraint.value;
    let is_equality = constraint.operator == ConstraintOperator::Equal;
    let named = constraint
        .attribute
        .strip_prefix("node.labels.")
        .or_else(|| constraint.attribute.strip_prefix("engine.labels."));
    if let Some(name) = named {
        let verb = match (is_equality, is_singular) {
            (true, true) => "does not have",
            (true, false) => "do not have",
            (false, true) => "has",
            (false, false) => "have",
        };
        return format!("{verb} label {name}={value}");
    }
    let verb = match (is_equality, is_singular) {
        (true, true) => "is not",
        (true, false) => "are not",
        (false, true) => "is",
        (false, false) => "are",
    };
    let prefix = match constraint.attribute.as_str() {
        "node.hostname" => "named ",
        "node.id" => "node ",
        "node.role" => "of role ",
        _ => "",
    };
    format!("{verb} {prefix}{value}")
}

fn platform(platform: &Platform) -> String {
    match (platform.os.as_str(), platform.architecture.as_str()) {
        ("", name) | (name, "") => name.to_owned(),
        (os, architecture) => format!("{os}/{architecture}"),
    }
}

/// Formats bytes: `512 MiB`, `1.5 GiB`.
fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let unit = (1..UNITS.len()).rev().find(|unit| count >> (10 * unit) != 0).unwrap_or(0);
    let tenths = u128::from(count) * 10 / (1 << (10 * unit));
    decimal(tenths, 1, UNITS[unit])
}

/// Formats nano-CPUs: `1.5 cores`.
fn cores(billionths: u64) -> String {
    let hundredths = u128::from(billionths / 10_000_000);
    decimal(hundredths, 2, if hundredths == 100 { "core" } else { "cores" })
}

fn decimal(value: u128, precision: u32, unit: &str) -> String {
    let scale = 10u128.pow(precision);
    let (whole, part) = (value / scale, value % scale);
    if part == 0 {
        return format!("{whole} {unit}");
    }
    let width = usize::try_from(precision).unwrap_or(0);
    let digits = format!("{part:0width$}");
    format!("{whole}.{} {unit}", digits.trim_end_matches('0'))
}

#[cfg(test)]
mod tests;
