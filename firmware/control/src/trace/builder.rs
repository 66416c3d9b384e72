//! Describes the results of a trace for the user.

use std::{io, time::Duration};

use bramble_api_types::trace::{Finding, PathPart, Step, Trace};
use bramble_cluster::{NetworkMap, PortConfig, PublishMode, TaskId};

use super::route::{Backend, Route};

/// The target of a test connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Probe {
    /// A task. Without a port, only its reachability is tested.
    Task {
        /// The task's ID.
        id: String,
        /// The port in its container.
        port: Option<u16>,
    },
    /// A published port of this node.
    Published {
        /// The port.
        published: u16,
    },
}

/// The steps so far.
pub(super) struct TraceBuilder<'a> {
    hostname: &'a str,
    route: &'a Route,
    map: &'a NetworkMap,
    steps: Vec<Step>,
}

impl<'a> TraceBuilder<'a> {
    /// `map` is the network map of the node `hostname`.
    pub(super) fn new(hostname: &'a str, route: &'a Route, map: &'a NetworkMap) -> Self {
        Self { hostname, route, map, steps: Vec::new() }
    }

    /// All steps, and the verdict.
    pub(super) fn finish(
        mut self,
        probed: &[(Probe, io::Result<Duration>)],
        firewall: Vec<(Finding, String)>,
    ) -> Trace {
        match &self.route.stop {
            Some(stop) => self.add(PathPart::Service, Finding::Broken, stop.clone()),
            None => {
                self.service();
                self.names();
                self.tasks(probed);
                self.ports(probed);
                for (finding, text) in firewall {
                    self.add(PathPart::Firewall, finding, text);
                }
            }
        }
        let is_broken = |step: &&Step| step.finding == Finding::Broken;
        let is_task_reached =
            |step: &&Step| step.part == PathPart::Task && step.finding == Finding::Fine;
        let verdict = match self.steps.iter().find(is_broken) {
            None if self.route.has_host_network => {
                format!(
                    "Requests for {} go directly to its nodes, bypassing the routing mesh.",
                    self.route.service
                )
            }
            None => format!("Requests for {} succeed.", self.route.service),
            Some(step) if self.steps.iter().any(|step| is_task_reached(&step)) => {
                format!("Some requests fail: {}", step.text)
            }
            Some(step) => format!("Requests fail: {}", step.text),
        };
        let is_working = !self.steps.iter().any(|step| is_broken(&step));
        Trace { board: self.hostname.to_owned(), steps: self.steps, is_working, verdict }
    }

    fn add(&mut self, part: PathPart, finding: Finding, text: String) {
        self.steps.push(Step { part, finding, text, microseconds: None });
    }

    fn add_timed(&mut self, part: PathPart, took: Duration, text: String) {
        self.add(part, Finding::Fine, text);
        if let Some(step) = self.steps.last_mut() {
            step.microseconds = u64::try_from(took.as_micros()).ok();
        }
    }

    fn service(&mut self) {
        let Route { service, ports, .. } = self.route;
        if self.route.has_host_network {
            let text = format!(
                "service {service} uses the host network: it is reachable at its nodes' \
                 addresses, on the ports it listens on"
            );
            return self.add(PathPart::Service, Finding::Fine, text);
        }
        if ports.is_empty() {
            let text = format!(
                "service {service} publishes no port: only containers on its networks reach it"
            );
            return self.add(PathPart::Service, Finding::Noted, text);
        }
        for port in ports {
            let PortConfig { published, target, protocol, .. } = port;
            let text = format!(
                "service {service} publishes port {published}/{protocol} to container port \
                 {target}"
            );
            self.add(PathPart::Service, Finding::Fine, text);
        }
    }

    fn names(&mut self) {
        let Route { service, names, has_host_network, .. } = self.route;
        if *has_host_network {
            return;
        }
        let id = self.map.services.iter().find(|(_, name)| *name == service).map(|(id, _)| *id);
        let Some(id) = id else {
            let text = format!(
                "node {} has no record of service {service}: check its connection to the cluster",
                self.hostname
            );
            return self.add(PathPart::Name, Finding::Broken, text);
        };
        if names.is_empty() {
            let text = format!(
                "containers cannot resolve {service} by name: attach it to a network with `docker \
                 service update --network-add NETWORK {service}`"
            );
            return self.add(PathPart::Name, Finding::Noted, text);
        }
        let known = self.map.endpoints.get(&id);
        for (network, ip) in names {
            let Some(ip) = ip else {
                let text = format!("on network {network}, {service} resolves to each of its tasks");
                self.add(PathPart::Name, Finding::Fine, text);
                continue;
            };
            let is_known =
                known.is_some_and(|it| it.addresses.iter().any(|address| address.ip == *ip));
            let (finding, text) = match is_known {
                true => {
                    (Finding::Fine, format!("on network {network}, {service} resolves to {ip}"))
                }
                false => (
                    Finding::Broken,
                    format!(
                        "node {} has no DNS record that resolves {service} to {ip} on network \
                         {network}",
                        self.hostname
                    ),
                ),
            };
            self.add(PathPart::Name, finding, text);
        }
    }

    fn tasks(&mut self, probed: &[(Probe, io::Result<Duration>)]) {
        let tasks = &self.route.tasks;
        if tasks.is_empty() {
            let text = format!(
                "service {0} has no tasks: is it scaled to 0 (`docker service scale {0}=1`), or \
                 does no node meet its constraints?",
                self.route.service
            );
            return self.add(PathPart::Task, Finding::Broken, text);
        }
        let is_any_serving = tasks.iter().any(|task| task.is_serving);
        for task in tasks {
            if !task.is_serving {
                let finding = if is_any_serving { Finding::Noted } else { Finding::Broken };
                let on = if task.hostname.is_empty() { "" } else { " on node " };
                let text =
                    format!("{}{on}{} is not running: {}", task.name, task.hostname, task.state);
                self.add(PathPart::Task, finding, text);
            } else if self.route.has_host_network {
                let text = format!("{} runs on node {}", task.name, task.hostname);
                self.add(PathPart::Task, Finding::Fine, text);
            } else {
                self.task(task, probed);
            }
        }
    }

    fn task(&mut self, task: &Backend, probed: &[(Probe, io::Result<Duration>)]) {
        let Backend { name, hostname, .. } = task;
        let is_known = task.id.parse().is_ok_and(|id: TaskId| self.map.tasks.contains_key(&id));
        if !is_known {
            let text =
                format!("node {} has no record that {name} runs on {hostname}", self.hostname);
            return self.add(PathPart::Task, Finding::Broken, text);
        }
        let mut is_probed = false;
        for (probe, outcome) in probed {
            let Probe::Task { id, port } = probe else { continue };
            if *id != task.id {
                continue;
            }
            is_probed = true;
            let is_refused = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
            match (outcome, port) {
                (Ok(took), Some(port)) => {
                    let text =
                        format!("node {hostname}: {name} accepts connections on port {port}");
                    self.add_timed(PathPart::Task, *took, text);
                }
                (Ok(_), None) => self.add(PathPart::Task, Finding::Fine, reachable(task)),
                (Err(error), None) if is_refused(error) => {
                    self.add(PathPart::Task, Finding::Fine, reachable(task));
                }
                (Err(error), Some(port)) if is_refused(error) => {
                    let text = format!(
                        "node {hostname}: {name} does not accept connections on port {port}: check \
                         that the program listens on that port, and not only on 127.0.0.1"
                    );
                    self.add(PathPart::Task, Finding::Broken, text);
                }
                (Err(error), _) => {
                    let text = unreachable(self.hostname, task, error);
                    self.add(PathPart::Task, Finding::Broken, text);
                }
            }
        }
        if !is_probed {
            let text = format!("{name} runs on node {hostname}; it was not probed");
            self.add(PathPart::Task, Finding::Noted, text);
        }
    }

    fn ports(&mut self, probed: &[(Probe, io::Result<Duration>)]) {
        let hostname = self.hostname;
        for port in self.route.ports.iter().filter(|_| !self.route.has_host_network) {
            let PortConfig { published, protocol, .. } = port;
            let is_this_port = |(probe, _): &&(Probe, io::Result<Duration>)| {
                Route::can_probe(port) && *probe == Probe::Published { published: *published }
            };
            match probed.iter().find(is_this_port) {
                Some((_, Ok(took))) => {
                    let text = format!("node {hostname} responds on port {published}");
                    self.add_timed(PathPart::Port, *took, text);
                }
                Some((_, Err(error))) => {
                    let text = format!(
                        "node {hostname} does not respond on port {published}: {}",
                        reason(error)
                    );
                    self.add(PathPart::Port, Finding::Broken, text);
                }
                None if !Route::can_probe(port) => {
                    let text = format!(
                        "port {published}/{protocol} was not probed: only TCP ports can be tested"
                    );
                    self.add(PathPart::Port, Finding::Noted, text);
                }
                None if port.mode == PublishMode::Host => {
                    let text = format!(
                        "port {published} is reachable only on nodes that run a task of {} \
                         (`mode=host`); node {hostname} runs none",
                        self.route.service
                    );
                    self.add(PathPart::Port, Finding::Noted, text);
                }
                None => {}
            }
        }
    }
}

fn reachable(task: &Backend) -> String {
    format!("node {}: {} is reachable", task.hostname, task.name)
}

fn unreachable(from: &str, task: &Backend, error: &io::Error) -> String {
    let Backend { name, hostname, .. } = task;
    let reason = reason(error);
    if from == hostname {
        return format!("node {hostname}: {name} does not respond: {reason}");
    }
    format!(
        "node {from} cannot reach {name} on node {hostname}: {reason}; check that UDP port 7420 is \
         open between them"
    )
}

fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::TimedOut => "the connection timed out".to_owned(),
        io::ErrorKind::ConnectionRefused => "the connection was refused".to_owned(),
        _ => error.to_string(),
    }
}
