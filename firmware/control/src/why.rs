//! Explains the state of a stack, a service, a task, a node, a volume or a route.

mod permissions;
mod resources;

use std::sync::Arc;

use bramble_api_types::{
    ingress::Route,
    json::rfc3339,
    replication::{Replication, ReplicationState},
    service::STACK_LABEL,
    why::{Decision, Fact, Why, WhyKind},
};
use bramble_cluster::{ClusterState, Node, Service, Task, Volume, counted};
use bramble_planner::{
    Subject, health, separations,
    why::{self, Explanation},
};
use futures_util::FutureExt;

use crate::{
    Control, ControlError,
    backups::protection,
    health::conditions,
    ingress, leader, lookup,
    volumes::{listing, replication, status},
};

/// How many of the latest decisions are shown.
const MAX_DECISIONS: usize = 12;
/// The length of an ID in listings.
const SHORT_ID_LENGTH: usize = 12;

/// Explains the stack, service, task, node, volume or route with this name.
pub async fn explain(control: &Control, name: &str) -> Result<Why, ControlError> {
    let (state, now) = (control.cluster.state(), (control.cluster.now)());
    let target = Target::find(control, &state, name)?;
    let volumes = status::select(control, &state, |it| target.involves(&state, it)).await;
    let (subjects, mut why) = match target {
        Target::Volume(it) => {
            (Vec::new(), of_volume(replication::inspect(control, &it.copy.id.to_string()).await?))
        }
        Target::PlainVolumes(all) => {
            let explanation = resources::plain_volumes(&control.node.network_map(), name, &all);
            (Vec::new(), of_object(WhyKind::Volume, all[0].copy.id.to_string(), explanation))
        }
        Target::Route(route, service) => {
            let explanation = resources::route(*route, why::why_service(&state, now, service));
            (
                vec![Subject::Service(service.id)],
                of_object(WhyKind::Route, name.to_owned(), explanation),
            )
        }
        Target::Stack(services) => (
            services.iter().map(|it| Subject::Service(it.id)).collect::<Vec<_>>(),
            of_stack(name, services.iter().map(|it| why::why_service(&state, now, it)).collect()),
        ),
        Target::Service(it) => (
            vec![Subject::Service(it.id)],
            of_object(WhyKind::Service, it.id.to_string(), why::why_service(&state, now, it)),
        ),
        Target::Task(it) => (
            vec![Subject::Task(it.id)],
            of_object(WhyKind::Task, it.id.to_string(), why::why_task(&state, now, it)),
        ),
        Target::Node(it) => (
            vec![Subject::Node(it.id)],
            of_object(WhyKind::Node, it.id.to_string(), why::why_node(&state, now, it)),
        ),
    };
    why.facts.extend(permissions::facts(control, &state, &subjects).boxed().await);
    let separated = separations(&state, now, |it| subjects.contains(&Subject::Service(it.id)));
    why.facts.extend(separated.into_iter().map(|(about, text)| Fact { about, text }));
    why.facts.extend(volumes.into_iter().map(|it| Fact { about: it.name, text: it.message }));
    let decisions = (control.cluster.decisions)();
    let mut decisions: Vec<Decision> = decisions
        .into_iter()
        .filter(|decision| subjects.iter().any(|subject| decision.concerns(*subject, &state)))
        .map(|it| Decision { at: rfc3339(it.at), text: it.reason.text })
        .collect();
    decisions.drain(..decisions.len().saturating_sub(MAX_DECISIONS));
    why.decisions = decisions;
    why.problems = conditions(control, &state);
    why.problems.retain(|problem| {
        problem.subjects().any(|it| it.id == why.id || it.stack.as_ref() == Some(&why.id))
    });
    Ok(with_quorum(control, why))
}

/// Describes the backups of the volumes of the object with this name. It reads the backup targets,
/// so it is not suitable for polling.
pub async fn backup_facts(control: &Arc<Control>, name: &str) -> Result<Vec<Fact>, ControlError> {
    let (state, map) = (control.cluster.state(), control.node.network_map());
    let target = Target::find(control, &state, name)?;
    let records = state.volumes().all().values().filter(|volume| match target {
        Target::Volume(subject) => subject.copy.id == volume.copy.id,
        _ => !volume.is_superseded && target.involves(&state, volume),
    });
    let mut volumes: Vec<_> = records.map(|record| listing::recorded(&map, record)).collect();
    volumes.sort_by(|one, other| one.name.cmp(&other.name));
    protection::assess(control, &mut volumes).await;
    let mut facts = Vec::new();
    for volume in volumes {
        let backup = volume.surviving_backup.map(|backup| {
            format!(
                "can be restored from its backup of {} in {}",
                backup.created_at, backup.location
            )
        });
        let risk = volume.backup_risk.map(|risk| format!("is at risk: {risk}"));
        let texts = backup.into_iter().chain(risk);
        facts.extend(texts.map(|text| Fact { about: volume.name.clone(), text }));
    }
    Ok(facts)
}

/// Lists all problems of the cluster.
pub async fn explain_cluster(control: &Control) -> Why {
    let state = control.cluster.state();
    let mut problems = health::of_cluster(&state, (control.cluster.now)());
    for volume in status::select(control, &state, |it| state.redundancy_gap(it).is_some()).await {
        let object = volume.id.parse().ok().map(health::Object::Volume);
        if let Some(problem) = problems.iter_mut().find(|it| Some(it.object) == object) {
            problem.text = volume.message;
        }
    }
    let causes = conditions(control, &state);
    let answer = match causes.len() {
        0 if !problems.is_empty() => "Some services or nodes are still starting.".to_owned(),
        0 => "The cluster is healthy.".to_owned(),
        count => format!("The cluster has {}.", counted(count, "problem")),
    };
    let is_fine = problems.is_empty() && causes.is_empty();
    let facts =
        problems.into_iter().map(|it| why::Fact { about: it.name, text: it.text }).collect();
    let id = state.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default();
    let explanation = Explanation { name: "cluster".to_owned(), answer, is_fine, facts };
    with_quorum(control, Why { problems: causes, ..of_object(WhyKind::Cluster, id, explanation) })
}

/// A lost quorum overrides any other explanation.
fn with_quorum(control: &Control, mut why: Why) -> Why {
    if let Err(lost) = leader::require_quorum(control) {
        why.is_fine = false;
        why.answer = format!("The cluster has no leader. Last known state: {}", why.answer);
        why.facts.insert(0, Fact { about: "cluster".to_owned(), text: lost.to_string() });
    }
    why
}

/// The object to explain.
enum Target<'a> {
    Stack(Vec<&'a Service>),
    Service(&'a Service),
    Task(&'a Task),
    Node(&'a Node),
    Volume(&'a Volume),
    /// Never empty.
    PlainVolumes(Vec<&'a Volume>),
    Route(Box<Route>, &'a Service),
}

impl<'a> Target<'a> {
    /// Whether a volume belongs among the facts.
    fn involves(&self, state: &ClusterState, volume: &Volume) -> bool {
        let is_user =
            |service: &Service| state.services_using(volume).iter().any(|it| it.id == service.id);
        match self {
            Self::Stack(services) => services.iter().copied().any(is_user),
            Self::Service(service) => is_user(service),
            Self::Task(task) => state.volumes().of_task(task).any(|(_, it)| it == Some(volume)),
            Self::Node(node) => volume.nodes().any(|it| it == node.id),
            Self::PlainVolumes(all) => all.iter().any(|it| it.copy.id == volume.copy.id),
            Self::Volume(_) | Self::Route(..) => false,
        }
    }

    /// Services take precedence, because a node can also be named by its ID.
    fn find(control: &Control, state: &'a ClusterState, name: &str) -> Result<Self, ControlError> {
        let is_unknown = |error: &ControlError| matches!(error, ControlError::NotFound { .. });
        if let Some(service) = state.service_by_name(name) {
            return Ok(Self::Service(service));
        }
        if name.contains('.')
            && let Ok(task) = lookup::task(state, name)
        {
            return Ok(Self::Task(task));
        }
        let services = stack_services(state, name);
        let is_hostname = state.nodes().values().any(|node| node.description.hostname == name);
        if !services.is_empty() && !is_hostname {
            return Ok(Self::Stack(services));
        }
        if let Some(volume) = state.volumes().replicated_named(name).filter(|_| !is_hostname) {
            return Ok(Self::Volume(volume));
        }
        if let Some(service) = state.service_by_container_name(name).filter(|_| !is_hostname) {
            return Ok(Self::Service(service));
        }
        let volumes = Vec::from_iter(state.volumes().named(name));
        if !volumes.is_empty() && !is_hostname {
            return Ok(Self::PlainVolumes(volumes));
        }
        let is_named = |it: &Route| {
            it.host.eq_ignore_ascii_case(name)
                || it.url.trim_end_matches('/') == name.trim_end_matches('/')
        };
        if !is_hostname
            && let Some(route) = ingress::status(control).routes.into_iter().find(is_named)
            && let Some(service) = state.service_by_name(&route.service)
        {
            return Ok(Self::Route(Box::new(route), service));
        }
        match lookup::node(state, name) {
            Err(error) if is_unknown(&error) => {}
            found => return found.map(|node| Self::Node(node)),
        }
        match lookup::service(state, name) {
            Err(error) if is_unknown(&error) => {}
            found => return found.map(|service| Self::Service(service)),
        }
        // The name of a task's container ends with its ID. A slot number must not match as a prefix.
        let id = name.rsplit('.').next().filter(|id| id.len() >= SHORT_ID_LENGTH).unwrap_or(name);
        match lookup::task(state, id) {
            Err(error) if is_unknown(&error) => Err(ControlError::NotFound {
                kind: "stack, service, task, node, volume or route",
                name: name.to_owned(),
            }),
            found => found.map(|task| Self::Task(task)),
        }
    }
}

/// The services of a stack, sorted by name.
fn stack_services<'a>(state: &'a ClusterState, stack: &str) -> Vec<&'a Service> {
    let mut services: Vec<&Service> = state.services().values().map(AsRef::as_ref).collect();
    services.retain(|service| service.spec.labels.get(STACK_LABEL).is_some_and(|it| it == stack));
    services.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));
    services
}

fn of_object(kind: WhyKind, id: String, explanation: Explanation) -> Why {
    let Explanation { name, answer, is_fine, facts } = explanation;
    let facts = facts.into_iter().map(|it| Fact { about: it.about, text: it.text }).collect();
    Why { kind, id, name, answer, is_fine, facts, ..Why::default() }
}

fn of_volume(volume: Replication) -> Why {
    let Replication { id, name, state, message, copies, error, .. } = volume;
    let mut facts = Vec::new();
    for copy in copies {
        let role = if copy.is_primary { "primary" } else { "secondary" };
        let sync = if copy.is_in_sync { "in sync" } else { "not in sync" };
        let reach = if copy.is_reachable { "" } else { " and unreachable" };
        let cause = if copy.error.is_empty() { String::new() } else { format!(": {}", copy.error) };
        facts.push(why::Fact {
            about: copy.hostname,
            text: format!("has the {role} copy, which is {sync}{reach}{cause}"),
        });
    }
    if !error.is_empty() {
        facts.push(why::Fact {
            about: name.clone(),
            text: format!("could not be converted or grown: {error}"),
        });
    }
    let (answer, is_fine) =
        (format!("Volume {name} {message}."), state == ReplicationState::Healthy);
    of_object(WhyKind::Volume, id, Explanation { name, answer, is_fine, facts })
}

/// Summarizes the services of a stack. Those that need attention come first, with their facts.
fn of_stack(name: &str, mut services: Vec<Explanation>) -> Why {
    services.sort_by_key(|service| service.is_fine);
    let (healthy, all) = (services.iter().filter(|it| it.is_fine).count(), services.len());
    let mut facts = Vec::new();
    for Explanation { name, answer, is_fine, facts: details } in services {
        let text = answer.strip_prefix(&format!("{name} ")).unwrap_or(&answer).to_owned();
        facts.push(Fact { about: name, text });
        if !is_fine {
            facts.extend(details.into_iter().map(|it| Fact { about: it.about, text: it.text }));
        }
    }
    Why {
        kind: WhyKind::Stack,
        id: name.to_owned(),
        name: name.to_owned(),
        answer: format!("Stack {name} has {healthy} of {all} services in the desired state."),
        is_fine: healthy == all,
        facts,
        ..Why::default()
    }
}
