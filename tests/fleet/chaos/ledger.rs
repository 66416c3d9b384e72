//! Records responses and checks the cluster against them. Each change appends a unique mark to a
//! service label by compare-and-swap, which exposes lost, duplicated and reordered writes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

/// The label that stores the marks.
const LABEL: &str = "marks";
/// The number of marks that fit in a label of 4,096 bytes.
pub(super) const MARKS_MAX: usize = 550;

/// A change's outcome as seen by its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Acknowledged,
    /// The change must not have been applied.
    Refused,
    /// The change may or may not have been applied.
    Unknown,
}

/// A service's desired state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Wanted {
    pub replicas: u64,
    /// The mark of the last change that replaces its containers.
    pub revision: u64,
}

/// A service as a node reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Seen {
    pub id: String,
    pub version: u64,
    pub marks: Vec<u64>,
    pub wanted: Wanted,
}

/// Services by name.
pub(super) type Services = BTreeMap<String, Seen>;

/// The effect of a change, if applied.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Change {
    pub replicas: Option<u64>,
    pub is_revision: bool,
}

#[derive(Debug)]
struct Known {
    id: String,
    first: Wanted,
    created: Outcome,
    removed: Option<Outcome>,
    changes: BTreeMap<u64, (Change, Outcome)>,
}

/// The clients' combined history.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    services: BTreeMap<String, Known>,
    last: u64,
    /// The counts of acknowledged, refused and unknown outcomes.
    pub told: [u64; 3],
}

/// Guarantees that every later read must satisfy.
#[derive(Debug)]
pub(super) struct Guarantees {
    made: Vec<(String, Vec<u64>)>,
    removed: Vec<String>,
}

impl Ledger {
    fn count(&mut self, outcome: Outcome) {
        self.told[outcome as usize] += 1;
    }

    pub(super) fn begin_creation(&mut self, replicas: u64) -> String {
        self.last += 1;
        let name = format!("chaos-{}", self.last);
        let first = Wanted { replicas, revision: 0 };
        let (id, created) = (String::new(), Outcome::Unknown);
        let known = Known { id, first, created, removed: None, changes: BTreeMap::new() };
        self.services.insert(name.clone(), known);
        name
    }

    pub(super) fn end_creation(&mut self, name: &str, id: &str, outcome: Outcome) {
        self.count(outcome);
        if let Some(known) = self.services.get_mut(name) {
            (known.id, known.created) = (id.to_owned(), outcome);
        }
    }

    pub(super) fn begin_removal(&mut self, name: &str) {
        if let Some(known) = self.services.get_mut(name) {
            known.removed = Some(Outcome::Unknown);
        }
    }

    pub(super) fn end_removal(&mut self, name: &str, outcome: Outcome) {
        self.count(outcome);
        if let Some(known) = self.services.get_mut(name) {
            known.removed = Some(outcome);
        }
    }

    pub(super) fn begin_change(&mut self, name: &str, change: Change) -> u64 {
        self.last += 1;
        if let Some(known) = self.services.get_mut(name) {
            known.changes.insert(self.last, (change, Outcome::Unknown));
        }
        self.last
    }

    pub(super) fn end_change(&mut self, name: &str, mark: u64, outcome: Outcome) {
        self.count(outcome);
        let known = self.services.get_mut(name);
        if let Some((_, noted)) = known.and_then(|known| known.changes.get_mut(&mark)) {
            *noted = outcome;
        }
    }

    /// The name, ID and number of attempted changes of each service that is known to exist.
    pub(super) fn present(&self) -> Vec<(String, String, usize)> {
        let present = self.services.iter().filter(|(_, known)| known.is_present());
        present.map(|(name, it)| (name.clone(), it.id.clone(), it.changes.len())).collect()
    }

    pub(super) fn promises(&self) -> Guarantees {
        let present = self.services.iter().filter(|(_, known)| known.is_present());
        let made = present.map(|(name, known)| (name.clone(), known.acknowledged().collect()));
        let is_removed = |known: &Known| known.removed == Some(Outcome::Acknowledged);
        let removed = self.services.iter().filter(|(_, known)| is_removed(known));
        let removed = removed.map(|(name, _)| name.clone()).collect();
        Guarantees { made: made.collect(), removed }
    }

    /// Checks the converged state while writers are paused, and resolves unknown outcomes.
    pub(super) fn settle(&mut self, services: &Services) -> Vec<String> {
        let mut complaints = self.promises().broken_by(services);
        for (name, seen) in services {
            let Some(known) = self.services.get_mut(name) else {
                complaints.push(format!("{name} was made by nobody"));
                continue;
            };
            if known.created == Outcome::Refused {
                complaints.push(format!("{name} was refused, and is there"));
            }
            if known.removed == Some(Outcome::Refused) {
                complaints.push(format!("the removal of {name} was refused"));
            }
            (known.id, known.created, known.removed) =
                (seen.id.clone(), Outcome::Acknowledged, None);
            complaints.extend(known.settle(name, seen));
        }
        self.services.retain(|name, _| services.contains_key(name));
        complaints
    }
}

impl Known {
    fn is_present(&self) -> bool {
        self.created == Outcome::Acknowledged && self.removed.is_none()
    }

    fn acknowledged(&self) -> impl Iterator<Item = u64> {
        let made = self.changes.iter().filter(|(_, (_, told))| *told == Outcome::Acknowledged);
        made.map(|(mark, _)| *mark)
    }

    fn settle(&mut self, name: &str, seen: &Seen) -> Vec<String> {
        let mut complaints = Vec::new();
        let distinct: BTreeSet<u64> = seen.marks.iter().copied().collect();
        if distinct.len() != seen.marks.len() {
            complaints.push(format!("{name}: a change was made twice: {:?}", seen.marks));
        }
        let mut wanted = self.first;
        for mark in &seen.marks {
            let Some((change, told)) = self.changes.get_mut(mark) else {
                complaints.push(format!("{name}: nobody asked for change {mark}"));
                continue;
            };
            if *told == Outcome::Refused {
                complaints.push(format!("{name}: change {mark} was refused, and is made"));
            }
            *told = Outcome::Acknowledged;
            wanted.replicas = change.replicas.unwrap_or(wanted.replicas);
            wanted.revision = if change.is_revision { *mark } else { wanted.revision };
        }
        if wanted != seen.wanted {
            complaints.push(format!("{name} is {:?} instead of {wanted:?}", seen.wanted));
        }
        complaints
    }
}

impl Guarantees {
    /// Excludes services whose removal has started in the meantime.
    pub(super) fn still_good(mut self, ledger: &Ledger) -> Self {
        let is_present = |name: &String| ledger.services.get(name).is_some_and(Known::is_present);
        self.made.retain(|(name, _)| is_present(name));
        self
    }

    pub(super) fn broken_by(&self, services: &Services) -> Vec<String> {
        let mut complaints = Vec::new();
        for (name, marks) in &self.made {
            let Some(seen) = services.get(name) else {
                complaints.push(format!("{name} is missing"));
                continue;
            };
            let lost: Vec<&u64> = marks.iter().filter(|mark| !seen.marks.contains(mark)).collect();
            if !lost.is_empty() {
                complaints.push(format!("{name} lacks the changes {lost:?}"));
            }
        }
        let back = self.removed.iter().filter(|name| services.contains_key(*name));
        complaints.extend(back.map(|name| format!("{name} was removed, and is there")));
        complaints
    }
}

/// Parses the services in a node's response.
pub(super) fn services(answer: &Value) -> Option<Services> {
    answer.as_array()?.iter().map(service).collect()
}

fn service(answer: &Value) -> Option<(String, Seen)> {
    let spec = &answer["Spec"];
    let marks = spec["Labels"][LABEL].as_str()?.split_terminator(',');
    let environment = spec["TaskTemplate"]["ContainerSpec"]["Env"].as_array()?;
    let revision = environment.iter().find_map(|line| line.as_str()?.strip_prefix("REVISION="))?;
    let seen = Seen {
        id: answer["ID"].as_str()?.to_owned(),
        version: answer["Version"]["Index"].as_u64()?,
        marks: marks.map(|mark| mark.parse().ok()).collect::<Option<_>>()?,
        wanted: Wanted {
            replicas: spec["Mode"]["Replicated"]["Replicas"].as_u64()?,
            revision: revision.parse().ok()?,
        },
    };
    Some((spec["Name"].as_str()?.to_owned(), seen))
}

/// The spec of a service with these changes applied.
pub(super) fn specification(name: &str, marks: &[u64], wanted: Wanted) -> Value {
    let marks: String = marks.iter().map(|mark| format!("{mark},")).collect();
    json!({
        "Name": name,
        "Labels": {LABEL: marks},
        "Mode": {"Replicated": {"Replicas": wanted.replicas}},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "busybox",
                "Command": ["sleep", "1000000"],
                "Env": [format!("SERVICE={name}"), format!("REVISION={}", wanted.revision)],
                "StopGracePeriod": 500_000_000,
            },
            "Networks": [{"Target": "host"}],
        },
        "UpdateConfig": {"Parallelism": 2, "FailureAction": "continue", "Monitor": 0},
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(marks: &[u64], replicas: u64) -> Services {
        let wanted = Wanted { replicas, revision: 0 };
        let mut answer = json!([{"ID": "x", "Version": {"Index": 7}}]);
        answer[0]["Spec"] = specification("chaos-1", marks, wanted);
        services(&answer).expect("it is valid")
    }

    /// A ledger in which scaling a service from one replica to two had this outcome.
    fn ledger(outcome: Outcome) -> Ledger {
        let mut ledger = Ledger::default();
        let name = ledger.begin_creation(1);
        ledger.end_creation(&name, "x", Outcome::Acknowledged);
        let change = Change { replicas: Some(2), is_revision: false };
        let mark = ledger.begin_change(&name, change);
        assert_eq!((name.as_str(), mark), ("chaos-1", 2));
        ledger.end_change(&name, mark, outcome);
        ledger
    }

    #[test]
    fn acknowledged_changes_must_appear_once_and_refused_ones_never() {
        let complaints = |outcome, services| ledger(outcome).settle(&services).join("; ");
        assert_eq!(complaints(Outcome::Acknowledged, seen(&[2], 2)), "");
        assert_eq!(complaints(Outcome::Unknown, seen(&[2], 2)), "");
        assert_eq!(complaints(Outcome::Unknown, seen(&[], 1)), "");
        let lost = complaints(Outcome::Acknowledged, seen(&[], 1));
        assert_eq!(lost, "chaos-1 lacks the changes [2]");
        assert!(complaints(Outcome::Acknowledged, seen(&[2, 2], 2)).contains("twice"));
        assert!(complaints(Outcome::Refused, seen(&[2], 2)).contains("refused, and is made"));
        assert!(complaints(Outcome::Acknowledged, seen(&[2], 1)).contains("instead of"));
        assert_eq!(complaints(Outcome::Unknown, Services::new()), "chaos-1 is missing");
    }

    #[test]
    fn a_removed_service_must_not_reappear() {
        let mut ledger = ledger(Outcome::Acknowledged);
        ledger.begin_removal("chaos-1");
        assert!(ledger.promises().broken_by(&Services::new()).is_empty(), "it may be gone already");
        ledger.end_removal("chaos-1", Outcome::Acknowledged);
        assert_eq!(ledger.settle(&seen(&[2], 2)), ["chaos-1 was removed, and is there"]);
    }
}
