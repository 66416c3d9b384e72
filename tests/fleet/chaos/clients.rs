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

use super::ledger::{
    Change, Ledger, MARKS_MAX, Outcome, Services, Wanted, services, specification,
};
use crate::{
    http::{Response, ask},
    lab::Lab,
};

/// The number of concurrent writers.
pub(super) const WRITERS: u64 = 4;
/// Request timeout.
const TIMEOUT: Duration = Duration::from_secs(20);
const READ_EVERY: Duration = Duration::from_millis(250);
const SERVICES_MIN: usize = 3;
const SERVICES_MAX: usize = 12;
const REPLICAS_MAX: u64 = 6;

/// State shared by the clients.
pub(super) struct Clients {
    sockets: Vec<PathBuf>,
    ledger: Mutex<Ledger>,
    complaints: Mutex<Vec<String>>,
    /// Writers hold this shared; an exclusive lock pauses them.
    pub(super) writing: RwLock<()>,
    pub(super) is_over: AtomicBool,
    pub(super) reads: AtomicU64,
}

impl Clients {
    pub(super) fn new(lab: &Lab) -> Self {
        Self {
            sockets: (1..=lab.nodes).map(|node| lab.socket(node)).collect(),
            ledger: Mutex::default(),
            complaints: Mutex::default(),
            writing: RwLock::default(),
            is_over: AtomicBool::new(false),
            reads: AtomicU64::new(0),
        }
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn complain(&self, complaints: impl IntoIterator<Item = String>) {
        let mut all = self.complaints.lock().unwrap_or_else(PoisonError::into_inner);
        for complaint in complaints {
            println!("FOUND: {complaint}");
            all.push(complaint);
        }
    }

    pub(super) fn complaints(&self) -> Vec<String> {
        self.complaints.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn is_running(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    /// Writes through random nodes.
    pub(super) fn write(&self, mut random: Random) {
        while self.is_running() {
            let writing = self.writing.read().unwrap_or_else(PoisonError::into_inner);
            let socket = random.pick(&self.sockets);
            let present = self.ledger().present();
            let full = present.iter().find(|(_, _, marks)| *marks >= MARKS_MAX);
            match random.between(0, 99) {
                _ if present.len() < SERVICES_MIN => self.create(&socket, &mut random),
                0..6 if present.len() < SERVICES_MAX => self.create(&socket, &mut random),
                dice => match full.cloned().unwrap_or_else(|| random.pick(&present)) {
                    (name, id, marks) if marks >= MARKS_MAX || dice < 10 => {
                        self.remove(&socket, &name, &id);
                    }
                    (name, id, _) => self.change(&socket, &name, &id, &mut random),
                },
            }
            drop(writing);
            sleep(Duration::from_millis(random.between(20, 200)));
        }
    }

    fn create(&self, socket: &Path, random: &mut Random) {
        let replicas = random.between(1, REPLICAS_MAX - 1);
        let name = self.ledger().begin_creation(replicas);
        let body = specification(&name, &[], Wanted { replicas, revision: 0 });
        let answer = ask(socket, "POST", "/services/create", Some(&body), TIMEOUT);
        let id = answer.as_ref().and_then(|answer| answer.body["ID"].as_str()).unwrap_or_default();
        self.ledger().end_creation(&name, id, outcome(answer.as_ref()));
    }

    fn remove(&self, socket: &Path, name: &str, id: &str) {
        self.ledger().begin_removal(name);
        let answer = ask(socket, "DELETE", &format!("/services/{id}"), None, TIMEOUT);
        self.ledger().end_removal(name, outcome(answer.as_ref()));
    }

    /// Removes all services. Writers must be paused.
    pub(super) fn remove_all(&self) {
        let present = self.ledger().present();
        for (name, id, _) in present {
            self.remove(&self.sockets[0], &name, &id);
        }
    }

    fn change(&self, socket: &Path, name: &str, id: &str, random: &mut Random) {
        let found = ask(socket, "GET", &format!("/services/{id}"), None, TIMEOUT);
        let Some(found) = found.filter(|found| found.status == 200) else { return };
        let found = services(&Value::Array(vec![found.body])).unwrap_or_default();
        let Some(seen) = found.get(name) else { return };
        let change = match random.between(0, 99) {
            0..20 => Change { replicas: Some(random.between(0, REPLICAS_MAX)), is_revision: false },
            20..28 => Change { replicas: None, is_revision: true },
            _ => Change::default(),
        };
        let mark = self.ledger().begin_change(name, change);
        let wanted = Wanted {
            replicas: change.replicas.unwrap_or(seen.wanted.replicas),
            revision: if change.is_revision { mark } else { seen.wanted.revision },
        };
        let body = specification(name, &[&seen.marks[..], &[mark]].concat(), wanted);
        let path = format!("/services/{id}/update?version={}", seen.version);
        let answer = ask(socket, "POST", &path, Some(&body), TIMEOUT);
        self.ledger().end_change(name, mark, outcome(answer.as_ref()));
    }

    /// Reads from one node. Responses not marked stale must be monotonic and include every write
    /// acknowledged before the request.
    pub(super) fn read(&self, node: u8) {
        let mut last = Services::new();
        while self.is_running() {
            sleep(READ_EVERY);
            let promises = self.ledger().promises();
            let asked = Instant::now();
            let socket = &self.sockets[usize::from(node) - 1];
            let Some(answer) = ask(socket, "GET", "/services", None, TIMEOUT) else { continue };
            if answer.status != 200 || answer.is_old {
                continue;
            }
            self.reads.fetch_add(1, Ordering::Relaxed);
            let now = services(&answer.body).expect("only the test's services");
            let took = asked.elapsed().as_secs_f64();
            let promises = promises.still_good(&self.ledger());
            let complaints = promises.broken_by(&now).into_iter().chain(goes_back(&last, &now));
            self.complain(complaints.map(|it| format!("board {node} said in {took:.2} s: {it}")));
            last = now;
        }
    }
}

fn goes_back(last: &Services, now: &Services) -> Vec<String> {
    let by_id: BTreeMap<&str, _> = now.values().map(|seen| (seen.id.as_str(), seen)).collect();
    let complaint = |(name, last): (&String, &super::ledger::Seen)| {
        let seen = by_id.get(last.id.as_str())?;
        let is_behind = seen.version < last.version || !seen.marks.starts_with(&last.marks);
        is_behind.then(|| format!("{name} went from {last:?} to {seen:?}"))
    };
    last.iter().filter_map(complaint).collect()
}

fn outcome(answer: Option<&Response>) -> Outcome {
    match answer.map(|answer| answer.status) {
        Some(200..300) => Outcome::Acknowledged,
        Some(400..500) => Outcome::Refused,
        _ => Outcome::Unknown,
    }
}
