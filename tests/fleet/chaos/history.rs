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
pub(super) struct DesiredState {
    pub replicas: u64,
    /// The mark of the last change that replaces its containers.
    pub revision: u64,
}

/// A service as a node reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ObservedService {
    pub id: String,
    pub version: u64,
    pub marks: Vec<u64>,
    pub desired: DesiredState,
}

/// Services by name.
pub(super) type Services = BTreeMap<String, ObservedService>;

/// The effect of a change, if applied.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Change {
    pub replicas: Option<u64>,
    pub is_revision: bool,
}

#[derive(Debug)]
struct ServiceHistory {
    id: String,
    first: DesiredState,
    created: Outcome,
    removed: Option<Outcome>,
    changes: BTreeMap<u64, (Change, Outcome)>,
}

/// The clients' combined history.
#[derive(Debug, Default)]
pub(super) struct History {
    services: BTreeMap<String, ServiceHistory>,
    last: u64,
    /// The counts of acknowledged, refused and unknown outcomes.
    pub outcome_counts: [u64; 3],
}

/// Guarantees that every later read must satisfy.
#[derive(Debug)]
pub(super) struct Guarantees {
    acknowledged: Vec<(String, Vec<u64>)>,
    removed: Vec<String>,
}

impl History {
    fn count(&mut self, outcome: Outcome) {
        self.outcome_counts[outcome as usize] += 1;
    }

    pub(super) fn begin_creation(&mut self, replicas: u64) -> String {
        self.last += 1;
        let name = format!("chaos-{}", self.last);
        let first = DesiredState { replicas, revision: 0 };
        let (id, created) = (String::new(), Outcome::Unknown);
        let record = ServiceHistory { id, first, created, removed: None, changes: BTreeMap::new() };
        self.services.insert(name.clone(), record);
        name
    }

    pub(super) fn end_creation(&mut self, name: &str, id: &str, outcome: Outcome) {
        self.count(outcome);
        if let Some(record) = self.services.get_mut(name) {
            (record.id, record.created) = (id.to_owned(), outcome);
        }
    }

    pub(super) fn begin_removal(&mut self, name: &str) {
        if let Some(record) = self.services.get_mut(name) {
            record.removed = Some(Outcome::Unknown);
        }
    }

    pub(super) fn end_removal(&mut self, name: &str, outcome: Outcome) {
        self.count(outcome);
        if let Some(record) = self.services.get_mut(name) {
            record.removed = Some(outcome);
        }
    }

    pub(super) fn begin_change(&mut self, name: &str, change: Change) -> u64 {
        self.last += 1;
        if let Some(record) = self.services.get_mut(name) {
            record.changes.insert(self.last, (change, Outcome::Unknown));
        }
        self.last
    }

    pub(super) fn end_change(&mut self, name: &str, mark: u64, outcome: Outcome) {
        self.count(outcome);
        let record = self.services.get_mut(name);
        if let Some((_, recorded)) = record.and_then(|record| record.changes.get_mut(&mark)) {
            *recorded = outcome;
        }
    }

    /// The name, ID and number of attempted changes of each service that is known to exist.
    pub(super) fn present(&self) -> Vec<(String, String, usize)> {
        let present = self.services.iter().filter(|(_, record)| record.is_present());
        present.map(|(name, it)| (name.clone(), it.id.clone(), it.changes.len())).collect()
    }

    pub(super) fn guarantees(&self) -> Guarantees {
        let present = self.services.iter().filter(|(_, record)| record.is_present());
        let acknowledged =
            present.map(|(name, record)| (name.clone(), record.acknowledged().collect()));
        let is_removed = |record: &ServiceHistory| record.removed == Some(Outcome::Acknowledged);
        let removed = self.services.iter().filter(|(_, record)| is_removed(record));
        let removed = removed.map(|(name, _)| name.clone()).collect();
        Guarantees { acknowledged: acknowledged.collect(), removed }
    }

    /// Checks the converged state while writers are paused, and resolves unknown outcomes.
    pub(super) fn reconcile(&mut self, services: &Services) -> Vec<String> {
        let mut violations = self.guarantees().violations(services);
        for (name, observed) in services {
            let Some(record) = self.services.get_mut(name) else {
                violations.push(format!("{name} was never created"));
                continue;
            };
            if record.created == Outcome::Refused {
                violations.push(format!("{name} was refused, but exists"));
            }
            if record.removed == Some(Outcome::Refused) {
                violations.push(format!("the removal of {name} was refused"));
            }
            (record.id, record.created, record.removed) =
                (observed.id.clone(), Outcome::Acknowledged, None);
            violations.extend(record.reconcile(name, observed));
        }
        self.services.retain(|name, _| services.contains_key(name));
        violations
    }
}

impl ServiceHistory {
    fn is_present(&self) -> bool {
        self.created == Outcome::Acknowledged && self.removed.is_none()
    }

    fn acknowledged(&self) -> impl Iterator<Item = u64> {
        let acknowledged =
            self.changes.iter().filter(|(_, (_, outcome))| *outcome == Outcome::Acknowledged);
        acknowledged.map(|(mark, _)| *mark)
    }

    fn reconcile(&mut self, name: &str, observed: &ObservedService) -> Vec<String> {
        let mut violations = Vec::new();
        let distinct: BTreeSet<u64> = observed.marks.iter().copied().collect();
        if distinct.len() != observed.marks.len() {
            violations.push(format!("{name}: a change was applied twice: {:?}", observed.marks));
        }
        let mut desired = self.first;
        for mark in &observed.marks {
            let Some((change, outcome)) = self.changes.get_mut(mark) else {
                violations.push(format!("{name}: no client requested change {mark}"));
                continue;
            };
            if *outcome == Outcome::Refused {
                violations.push(format!("{name}: change {mark} was refused, but was applied"));
            }
            *outcome = Outcome::Acknowledged;
            desired.replicas = change.replicas.unwrap_or(desired.replicas);
            desired.revision = if change.is_revision { *mark } else { desired.revision };
        }
        if desired != observed.desired {
            violations.push(format!("{name} is {:?} instead of {desired:?}", observed.desired));
        }
        violations
    }
}

impl Guarantees {
    /// Excludes services whose removal has started in the meantime.
    pub(super) fn without_removals(mut self, history: &History) -> Self {
        let is_present =
            |name: &String| history.services.get(name).is_some_and(ServiceHistory::is_present);
        self.acknowledged.retain(|(name, _)| is_present(name));
        self
    }

    pub(super) fn violations(&self, services: &Services) -> Vec<String> {
        let mut violations = Vec::new();
        for (name, marks) in &self.acknowledged {
            let Some(observed) = services.get(name) else {
                violations.push(format!("{name} is missing"));
                continue;
            };
            let lost: Vec<&u64> =
                marks.iter().filter(|mark| !observed.marks.contains(mark)).collect();
            if !lost.is_empty() {
                violations.push(format!("{name} lacks the changes {lost:?}"));
            }
        }
        let reappeared = self.removed.iter().filter(|name| services.contains_key(*name));
        violations.extend(reappeared.map(|name| format!("{name} was removed, but exists")));
        violations
    }
}

/// Parses the services in a node's response.
pub(super) fn services(response: &Value) -> Option<Services> {
    response.as_array()?.iter().map(service).collect()
}

fn service(response: &Value) -> Option<(String, ObservedService)> {
    let spec = &response["Spec"];
    let marks = spec["Labels"][LABEL].as_str()?.split_terminator(',');
    let environment = spec["TaskTemplate"]["ContainerSpec"]["Env"].as_array()?;
    let revision = environment.iter().find_map(|line| line.as_str()?.strip_prefix("REVISION="))?;
    let observed = ObservedService {
        id: response["ID"].as_str()?.to_owned(),
        version: response["Version"]["Index"].as_u64()?,
        marks: marks.map(|mark| mark.parse().ok()).collect::<Option<_>>()?,
        desired: DesiredState {
            replicas: spec["Mode"]["Replicated"]["Replicas"].as_u64()?,
            revision: revision.parse().ok()?,
        },
    };
    Some((spec["Name"].as_str()?.to_owned(), observed))
}

/// The spec of a service with these changes applied.
pub(super) fn specification(name: &str, marks: &[u64], desired: DesiredState) -> Value {
    let marks: String = marks.iter().map(|mark| format!("{mark},")).collect();
    json!({
        "Name": name,
        "Labels": {LABEL: marks},
        "Mode": {"Replicated": {"Replicas": desired.replicas}},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "busybox",
                "Command": ["sleep", "1000000"],
                "Env": [format!("SERVICE={name}"), format!("REVISION={}", desired.revision)],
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
        let desired = DesiredState { replicas, revision: 0 };
        let mut response = json!([{"ID": "x", "Version": {"Index": 7}}]);
        response[0]["Spec"] = specification("chaos-1", marks, desired);
        services(&response).expect("a valid service")
    }

    /// A history in which scaling a service from one replica to two had this outcome.
    fn history(outcome: Outcome) -> History {
        let mut history = History::default();
        let name = history.begin_creation(1);
        history.end_creation(&name, "x", Outcome::Acknowledged);
        let change = Change { replicas: Some(2), is_revision: false };
        let mark = history.begin_change(&name, change);
        assert_eq!((name.as_str(), mark), ("chaos-1", 2));
        history.end_change(&name, mark, outcome);
        history
    }

    #[tier::core]
    fn acknowledged_changes_must_appear_once_and_refused_ones_never() {
        let violations = |outcome, services| history(outcome).reconcile(&services).join("; ");
        assert_eq!(violations(Outcome::Acknowledged, seen(&[2], 2)), "");
        assert_eq!(violations(Outcome::Unknown, seen(&[2], 2)), "");
        assert_eq!(violations(Outcome::Unknown, seen(&[], 1)), "");
        let lost = violations(Outcome::Acknowledged, seen(&[], 1));
        assert_eq!(lost, "chaos-1 lacks the changes [2]");
        assert!(violations(Outcome::Acknowledged, seen(&[2, 2], 2)).contains("twice"));
        assert!(violations(Outcome::Refused, seen(&[2], 2)).contains("refused, but was applied"));
        assert!(violations(Outcome::Acknowledged, seen(&[2], 1)).contains("instead of"));
        assert_eq!(violations(Outcome::Unknown, Services::new()), "chaos-1 is missing");
    }

    #[tier::core]
    fn a_removed_service_must_not_reappear() {
        let mut history = history(Outcome::Acknowledged);
        history.begin_removal("chaos-1");
        assert!(
            history.guarantees().violations(&Services::new()).is_empty(),
            "the removal is pending"
        );
        history.end_removal("chaos-1", Outcome::Acknowledged);
        assert_eq!(history.reconcile(&seen(&[2], 2)), ["chaos-1 was removed, but exists"]);
    }
}
