//! What a board finds on the way of a request, in words for the person who looks after it.

use std::{io, time::Duration};

use bramble_api_types::trace::{Finding, Step, Trace};
use bramble_cluster::{NetworkMap, PortConfig, PublishMode, TaskId};

use super::way::{Place, Way};

/// What was connected to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Tried {
    /// A task, at the port of its program; without one, only to see that it is there.
    Task {
        /// The task's id.
        id: String,
        /// The port in its container.
        port: Option<u16>,
    },
    /// A published port of this board.
    Board {
        /// The port.
        published: u16,
    },
}

/// The steps so far.
pub(super) struct Findings<'a> {
    board: &'a str,
    way: &'a Way,
    map: &'a NetworkMap,
    steps: Vec<Step>,
}

impl<'a> Findings<'a> {
    /// None yet. `map` is the one that the network of this `board` is made from.
    pub(super) fn new(board: &'a str, way: &'a Way, map: &'a NetworkMap) -> Self {
        Self { board, way, map, steps: Vec::new() }
    }

    /// All steps, and what they come to.
    pub(super) fn tell(mut self, tried: &[(Tried, io::Result<Duration>)]) -> Trace {
        match &self.way.stop {
            Some(stop) => self.add("service", Finding::Broken, stop.clone()),
            None => {
                self.service();
                self.names();
                self.tasks(tried);
                self.ports(tried);
            }
        }
        let is_broken = |step: &&Step| step.finding == Finding::Broken;
        let is_through = |step: &&Step| step.part == "task" && step.finding == Finding::Fine;
        let verdict = match self.steps.iter().find(is_broken) {
            None if self.way.is_on_boards => {
                format!(
                    "Requests for {} go directly to its nodes, bypassing the routing mesh.",
                    self.way.service
                )
            }
            None => format!("Requests for {} succeed.", self.way.service),
            Some(step) if self.steps.iter().any(|step| is_through(&step)) => {
                format!("Some requests fail: {}", step.text)
            }
            Some(step) => format!("Requests fail: {}", step.text),
        };
        let is_working = !self.steps.iter().any(|step| is_broken(&step));
        Trace { board: self.board.to_owned(), steps: self.steps, is_working, verdict }
    }

    fn add(&mut self, part: &str, finding: Finding, text: String) {
        self.steps.push(Step { part: part.to_owned(), finding, text, microseconds: None });
    }

    fn add_tried(&mut self, part: &str, took: Duration, text: String) {
        self.add(part, Finding::Fine, text);
        if let Some(step) = self.steps.last_mut() {
            step.microseconds = u64::try_from(took.as_micros()).ok();
        }
    }

    fn service(&mut self) {
        let Way { service, ports, .. } = self.way;
        if self.way.is_on_boards {
            let text = format!(
                "service {service} uses the host network: it is reachable at its nodes' \
                 addresses, on the ports it listens on"
            );
            return self.add("service", Finding::Fine, text);
        }
        if ports.is_empty() {
            let text = format!(
                "service {service} publishes no port: only containers on its networks reach it"
            );
            return self.add("service", Finding::Noted, text);
        }
        for port in ports {
            let PortConfig { published, target, protocol, .. } = port;
            let text = format!(
                "service {service} publishes port {published}/{protocol} to container port \
                 {target}"
            );
            self.add("service", Finding::Fine, text);
        }
    }

    fn names(&mut self) {
        let Way { service, names, is_on_boards, .. } = self.way;
        if *is_on_boards {
            return;
        }
        let id = self.map.services.iter().find(|(_, name)| *name == service).map(|(id, _)| *id);
        let Some(id) = id else {
            let text = format!(
                "node {} has no record of service {service}: check its connection to the cluster",
                self.board
            );
            return self.add("name", Finding::Broken, text);
        };
        if names.is_empty() {
            let text = format!(
                "containers cannot resolve {service} by name: attach it to a network with `docker \
                 service update --network-add NETWORK {service}`"
            );
            return self.add("name", Finding::Noted, text);
        }
        let known = self.map.endpoints.get(&id);
        for (network, ip) in names {
            let Some(ip) = ip else {
                let text = format!("on network {network}, {service} resolves to each of its tasks");
                self.add("name", Finding::Fine, text);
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
                        self.board
                    ),
                ),
            };
            self.add("name", finding, text);
        }
    }

    fn tasks(&mut self, tried: &[(Tried, io::Result<Duration>)]) {
        let tasks = &self.way.tasks;
        if tasks.is_empty() {
            let text = format!(
                "service {0} has no tasks: is it scaled to 0 (`docker service scale {0}=1`), or \
                 does no node meet its constraints?",
                self.way.service
            );
            return self.add("task", Finding::Broken, text);
        }
        let is_any_serving = tasks.iter().any(|task| task.is_serving);
        for task in tasks {
            if !task.is_serving {
                let finding = if is_any_serving { Finding::Noted } else { Finding::Broken };
                let on = if task.board.is_empty() { "" } else { " on node " };
                let text =
                    format!("{}{on}{} is not running: {}", task.name, task.board, task.state);
                self.add("task", finding, text);
            } else if self.way.is_on_boards {
                let text = format!("{} runs on node {}", task.name, task.board);
                self.add("task", Finding::Fine, text);
            } else {
                self.task(task, tried);
            }
        }
    }

    fn task(&mut self, task: &Place, tried: &[(Tried, io::Result<Duration>)]) {
        let Place { name, board, .. } = task;
        let is_known = task.id.parse().is_ok_and(|id: TaskId| self.map.tasks.contains_key(&id));
        if !is_known {
            let text = format!("node {} has no record that {name} runs on {board}", self.board);
            return self.add("task", Finding::Broken, text);
        }
        let mut is_tried = false;
        for (what, outcome) in tried {
            let Tried::Task { id, port } = what else { continue };
            if *id != task.id {
                continue;
            }
            is_tried = true;
            let is_refused = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
            match (outcome, port) {
                (Ok(took), Some(port)) => {
                    let text = format!("node {board}: {name} accepts connections on port {port}");
                    self.add_tried("task", *took, text);
                }
                (Ok(_), None) => self.add("task", Finding::Fine, there(task)),
                (Err(error), None) if is_refused(error) => {
                    self.add("task", Finding::Fine, there(task));
                }
                (Err(error), Some(port)) if is_refused(error) => {
                    let text = format!(
                        "node {board}: {name} does not accept connections on port {port}: check \
                         that the program listens on that port, and not only on 127.0.0.1"
                    );
                    self.add("task", Finding::Broken, text);
                }
                (Err(error), _) => {
                    let text = unreachable(self.board, task, error);
                    self.add("task", Finding::Broken, text);
                }
            }
        }
        if !is_tried {
            let text = format!("{name} runs on node {board}; it was not probed");
            self.add("task", Finding::Noted, text);
        }
    }

    fn ports(&mut self, tried: &[(Tried, io::Result<Duration>)]) {
        let board = self.board;
        for port in self.way.ports.iter().filter(|_| !self.way.is_on_boards) {
            let PortConfig { published, protocol, .. } = port;
            let is_its = |(what, _): &&(Tried, io::Result<Duration>)| {
                Way::is_connected(port) && *what == Tried::Board { published: *published }
            };
            match tried.iter().find(is_its) {
                Some((_, Ok(took))) => {
                    let text = format!("node {board} responds on port {published}");
                    self.add_tried("port", *took, text);
                }
                Some((_, Err(error))) => {
                    let text = format!(
                        "node {board} does not respond on port {published}: {}",
                        reason(error)
                    );
                    self.add("port", Finding::Broken, text);
                }
                None if !Way::is_connected(port) => {
                    let text = format!(
                        "port {published}/{protocol} was not probed: only TCP ports can be tested"
                    );
                    self.add("port", Finding::Noted, text);
                }
                None if port.mode == PublishMode::Host => {
                    let text = format!(
                        "port {published} is reachable only on nodes that run a task of {} \
                         (`mode=host`); node {board} runs none",
                        self.way.service
                    );
                    self.add("port", Finding::Noted, text);
                }
                None => {}
            }
        }
    }
}

fn there(task: &Place) -> String {
    format!("node {}: {} is reachable", task.board, task.name)
}

fn unreachable(from: &str, task: &Place, error: &io::Error) -> String {
    let Place { name, board, .. } = task;
    let reason = reason(error);
    if from == board {
        return format!("node {board}: {name} does not respond: {reason}");
    }
    format!(
        "node {from} cannot reach {name} on node {board}: {reason}; check that UDP port 7420 is \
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
