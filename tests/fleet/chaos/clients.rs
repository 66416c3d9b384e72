//! Concurrent writers, and one reader per node.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{
        Mutex, MutexGuard, PoisonError, RwLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::sleep,
    time::{Duration, Instant},
};

use bramble_simulation::Random;
use serde_json::Value;

use super::history::{
    Change, DesiredState, History, MARKS_MAX, Outcome, Services, services, specification,
};
use crate::{
    http::{Response, request},
    lab::Lab,
};

/// The number of concurrent writers.
pub(super) const WRITERS: u64 = 4;
/// Request timeout.
const TIMEOUT: Duration = Duration::from_secs(20);
const READ_INTERVAL: Duration = Duration::from_millis(250);
const SERVICES_MIN: usize = 3;
const SERVICES_MAX: usize = 12;
const REPLICAS_MAX: u64 = 6;

/// State shared by the clients.
pub(super) struct Clients {
    sockets: Vec<PathBuf>,
    history: Mutex<History>,
    violations: Mutex<Vec<String>>,
    /// Writers hold this shared; an exclusive lock pauses them.
    pub(super) write_lock: RwLock<()>,
    pub(super) should_stop: AtomicBool,
    pub(super) reads: AtomicU64,
}

impl Clients {
    pub(super) fn new(lab: &Lab) -> Self {
        Self {
            sockets: (1..=lab.nodes).map(|node| lab.socket(node)).collect(),
            history: Mutex::default(),
            violations: Mutex::default(),
            write_lock: RwLock::default(),
            should_stop: AtomicBool::new(false),
            reads: AtomicU64::new(0),
        }
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn report(&self, violations: impl IntoIterator<Item = String>) {
        let mut all = self.violations.lock().unwrap_or_else(PoisonError::into_inner);
        for violation in violations {
            println!("FOUND: {violation}");
            all.push(violation);
        }
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.violations.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn is_running(&self) -> bool {
        !self.should_stop.load(Ordering::Relaxed)
    }

    /// Writes through random nodes.
    pub(super) fn write(&self, mut random: Random) {
        while self.is_running() {
            let guard = self.write_lock.read().unwrap_or_else(PoisonError::into_inner);
            let socket = random.pick(&self.sockets);
            let present = self.history().present();
            let full = present.iter().find(|(_, _, marks)| *marks >= MARKS_MAX);
            match random.between(0, 99) {
                _ if present.len() < SERVICES_MIN => self.create(&socket, &mut random),
                0..6 if present.len() < SERVICES_MAX => self.create(&socket, &mut random),
                roll => match full.cloned().unwrap_or_else(|| random.pick(&present)) {
                    (name, id, marks) if marks >= MARKS_MAX || roll < 10 => {
                        self.remove(&socket, &name, &id);
                    }
                    (name, id, _) => self.change(&socket, &name, &id, &mut random),
                },
            }
            drop(guard);
            sleep(Duration::from_millis(random.between(20, 200)));
        }
    }

    fn create(&self, socket: &Path, random: &mut Random) {
        let replicas = random.between(1, REPLICAS_MAX - 1);
        let name = self.history().begin_creation(replicas);
        let body = specification(&name, &[], DesiredState { replicas, revision: 0 });
        let response = request(socket, "POST", "/services/create", Some(&body), TIMEOUT);
        let id =
            response.as_ref().and_then(|response| response.body["ID"].as_str()).unwrap_or_default();
        self.history().end_creation(&name, id, outcome(response.as_ref()));
    }

    fn remove(&self, socket: &Path, name: &str, id: &str) {
        self.history().begin_removal(name);
        let response = request(socket, "DELETE", &format!("/services/{id}"), None, TIMEOUT);
        self.history().end_removal(name, outcome(response.as_ref()));
    }

    /// Removes all services. Writers must be paused.
    pub(super) fn remove_all(&self) {
        let present = self.history().present();
        for (name, id, _) in present {
            self.remove(&self.sockets[0], &name, &id);
        }
    }

    fn change(&self, socket: &Path, name: &str, id: &str, random: &mut Random) {
        let found = request(socket, "GET", &format!("/services/{id}"), None, TIMEOUT);
        let Some(found) = found.filter(|found| found.status == 200) else { return };
        let found = services(&Value::Array(vec![found.body])).unwrap_or_default();
        let Some(observed) = found.get(name) else { return };
        let change = match random.between(0, 99) {
            0..20 => Change { replicas: Some(random.between(0, REPLICAS_MAX)), is_revision: false },
            20..28 => Change { replicas: None, is_revision: true },
            _ => Change::default(),
        };
        let mark = self.history().begin_change(name, change);
        let desired = DesiredState {
            replicas: change.replicas.unwrap_or(observed.desired.replicas),
            revision: if change.is_revision { mark } else { observed.desired.revision },
        };
        let body = specification(name, &[&observed.marks[..], &[mark]].concat(), desired);
        let path = format!("/services/{id}/update?version={}", observed.version);
        let response = request(socket, "POST", &path, Some(&body), TIMEOUT);
        self.history().end_change(name, mark, outcome(response.as_ref()));
    }

    /// Reads from one node. Responses not marked stale must be monotonic and include every write
    /// acknowledged before the request.
    pub(super) fn read(&self, node: u8) {
        let mut last = Services::new();
        while self.is_running() {
            sleep(READ_INTERVAL);
            let guarantees = self.history().guarantees();
            let started = Instant::now();
            let socket = &self.sockets[usize::from(node) - 1];
            let Some(response) = request(socket, "GET", "/services", None, TIMEOUT) else {
                continue;
            };
            if response.status != 200 || response.is_stale {
                continue;
            }
            self.reads.fetch_add(1, Ordering::Relaxed);
            let now = services(&response.body).expect("only the test's services");
            let elapsed = started.elapsed().as_secs_f64();
            let guarantees = guarantees.without_removals(&self.history());
            let violations =
                guarantees.violations(&now).into_iter().chain(regressions(&last, &now));
            self.report(
                violations.map(|it| format!("node {node} responded in {elapsed:.2} s: {it}")),
            );
            last = now;
        }
    }
}

fn regressions(last: &Services, now: &Services) -> Vec<String> {
    let by_id: BTreeMap<&str, _> =
        now.values().map(|observed| (observed.id.as_str(), observed)).collect();
    let violation = |(name, last): (&String, &super::history::ObservedService)| {
        let observed = by_id.get(last.id.as_str())?;
        let is_behind = observed.version < last.version || !observed.marks.starts_with(&last.marks);
        is_behind.then(|| format!("{name} went from {last:?} to {observed:?}"))
    };
    last.iter().filter_map(violation).collect()
}

fn outcome(response: Option<&Response>) -> Outcome {
    match response.map(|response| response.status) {
        Some(200..300) => Outcome::Acknowledged,
        Some(400..500) => Outcome::Refused,
        _ => Outcome::Unknown,
    }
}
