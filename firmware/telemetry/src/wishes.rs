//! What people want of the cluster by a message: which command it means, and what is refused.

use std::sync::Arc;

use bramble_cluster::{
    Availability, ClusterSpec, ClusterState, Command, NodeId, Service, ServiceId, ServiceMode,
    ServiceSpec, limits,
};

use crate::{offers::Offers, topics::Subject};

/// Bytes of a payload that can mean anything.
const PAYLOAD_MAX: usize = 16;
/// What a button says.
pub(crate) const PRESS: &str = "press";
/// What a switch says.
pub(crate) const ON: &str = "on";
/// See [`ON`].
pub(crate) const OFF: &str = "off";

/// What somebody wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// A change of the cluster, to be proposed as any other, and what it is in words.
    Change(Box<Command>, String),
    /// This board starts again.
    Reboot,
    /// A board gets the system that is offered.
    UpdateSystem(NodeId),
}

/// Why a message is not followed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("retained commands are ignored: publish without `retain`")]
    Retained,
    #[error("the payload must be {0}")]
    Payload(&'static str),
    #[error("no such service")]
    NoService,
    #[error("this node is not in a cluster")]
    NoCluster,
    #[error("no such node")]
    NoBoard,
    #[error("the service is {0} and cannot be scaled")]
    NotReplicated(&'static str),
    #[error("no newer version is available")]
    NoOffer,
    #[error("too many pending commands: try again later")]
    TooMany,
}

/// What a message about `subject` asks for; `None` if that is no command.
pub(crate) fn order(
    subject: Subject,
    payload: &[u8],
    is_retained: bool,
    state: &ClusterState,
    offers: &Offers,
) -> Option<Result<Order, Refusal>> {
    let read = || match is_retained {
        true => Err(Refusal::Retained),
        // A longer one means nothing, as an empty one does.
        false if payload.len() > PAYLOAD_MAX => Ok(&[][..]),
        false => Ok(payload),
    };
    Some(match subject {
        Subject::Reboot(_) => read().and_then(pressed).map(|()| Order::Reboot),
        Subject::Restart(_, id) => read().and_then(pressed).and_then(|()| restart(state, id)),
        Subject::Replicas(_, id) => read().and_then(number).and_then(|to| scale(state, id, to)),
        Subject::TakeTasks(_, id) => read().and_then(switched).and_then(|is| take(state, id, is)),
        Subject::Updates(_) => read().and_then(switched).and_then(|is| go_ahead(state, is)),
        Subject::UpdateImage(_, id) => {
            read().and_then(pressed).and_then(|()| renew(state, id, offers))
        }
        Subject::UpdateSystem(_, id) => read().and_then(pressed).and_then(|()| {
            offers.systems.get(&id).map(|_| Order::UpdateSystem(id)).ok_or(Refusal::NoOffer)
        }),
        Subject::HomeAssistant
        | Subject::Availability(_)
        | Subject::Member(..)
        | Subject::Service(..) => return None,
    })
}

fn pressed(payload: &[u8]) -> Result<(), Refusal> {
    if payload == PRESS.as_bytes() { Ok(()) } else { Err(Refusal::Payload("`press`")) }
}

fn switched(payload: &[u8]) -> Result<bool, Refusal> {
    match payload {
        _ if payload == ON.as_bytes() => Ok(true),
        _ if payload == OFF.as_bytes() => Ok(false),
        _ => Err(Refusal::Payload("`on` or `off`")),
    }
}

fn number(payload: &[u8]) -> Result<u32, Refusal> {
    let number = std::str::from_utf8(payload).ok().and_then(|text| text.parse().ok());
    let number = number.filter(|number| *number <= limits::REPLICAS);
    number.ok_or(Refusal::Payload("a number from 0 to 1000"))
}

fn restart(state: &ClusterState, id: ServiceId) -> Result<Order, Refusal> {
    let service = state.service(id).ok_or(Refusal::NoService)?;
    let mut spec = service.spec.clone();
    let task = Arc::make_mut(&mut spec.task);
    task.force_update = task.force_update.wrapping_add(1);
    Ok(update(service, spec, format!("restarting service {}", service.spec.name)))
}

/// No message says which image: whoever writes to the broker runs nothing of his own.
fn renew(state: &ClusterState, id: ServiceId, offers: &Offers) -> Result<Order, Refusal> {
    let service = state.service(id).ok_or(Refusal::NoService)?;
    let newest = offers.image_for(service).ok_or(Refusal::NoOffer)?;
    let mut spec = service.spec.clone();
    Arc::make_mut(&mut spec.task).container.image.digest = Some(newest);
    Ok(update(service, spec, format!("updating service {} to image {newest}", service.spec.name)))
}

fn scale(state: &ClusterState, id: ServiceId, to: u32) -> Result<Order, Refusal> {
    let service = state.service(id).ok_or(Refusal::NoService)?;
    let mut spec = service.spec.clone();
    match &mut spec.mode {
        ServiceMode::Replicated { replicas } => *replicas = to,
        other => return Err(Refusal::NotReplicated(other.name())),
    }
    Ok(update(service, spec, format!("scaling service {} to {to}", service.spec.name)))
}

fn update(service: &Service, spec: ServiceSpec, what: String) -> Order {
    let (id, version) = (service.id, service.version);
    Order::Change(Box::new(Command::UpdateService { id, version, spec: Box::new(spec) }), what)
}

fn go_ahead(state: &ClusterState, go_ahead: bool) -> Result<Order, Refusal> {
    let cluster = state.cluster().ok_or(Refusal::NoCluster)?;
    let spec = ClusterSpec { holds_updates: !go_ahead, ..cluster.spec.clone() };
    let what = if go_ahead { "updates are resumed" } else { "updates are on hold" };
    let command = Command::UpdateCluster { version: cluster.version, spec };
    Ok(Order::Change(Box::new(command), what.to_owned()))
}

fn take(state: &ClusterState, id: NodeId, takes_tasks: bool) -> Result<Order, Refusal> {
    let node = state.node(id).ok_or(Refusal::NoBoard)?;
    let mut spec = node.spec.clone();
    let name = &node.description.hostname;
    let what = match takes_tasks {
        true => format!("node {name} is active again"),
        false => format!("node {name} is drained"),
    };
    spec.availability = if takes_tasks { Availability::Active } else { Availability::Drain };
    Ok(Order::Change(Box::new(Command::UpdateNode { id, version: node.version, spec }), what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::{CLUSTER, applied, global, home, node, service};

    fn asked(subject: Subject, payload: &str) -> Result<Order, Refusal> {
        order(subject, payload.as_bytes(), false, &home(), &Offers::default())
            .expect("it is a command")
    }

    #[test]
    fn what_people_press_and_set_becomes_a_change_of_the_cluster() {
        let change = |subject, payload| match asked(subject, payload) {
            Ok(Order::Change(command, what)) => (applied(home(), *command), what),
            other => panic!("{other:?}"),
        };
        let (scaled, what) = change(Subject::Replicas(CLUSTER, service()), "5");
        assert_eq!(what, "scaling service web to 5");
        let web = scaled.service(service()).unwrap();
        assert_eq!(web.spec.mode, ServiceMode::Replicated { replicas: 5 });
        let (restarted, _) = change(Subject::Restart(CLUSTER, service()), PRESS);
        assert_eq!(restarted.service(service()).unwrap().spec.task.force_update, 1);
        let (drained, what) = change(Subject::TakeTasks(CLUSTER, node(2)), OFF);
        assert_eq!(what, "node pi-2 is drained");
        assert_eq!(drained.node(node(2)).unwrap().spec.availability, Availability::Drain);
        let (active, _) = change(Subject::TakeTasks(CLUSTER, node(2)), ON);
        assert_eq!(active.node(node(2)).unwrap().spec.availability, Availability::Active);
        let (held, _) = change(Subject::Updates(CLUSTER), OFF);
        assert!(held.cluster().unwrap().spec.holds_updates);
        assert_eq!(asked(Subject::Reboot(node(1)), PRESS), Ok(Order::Reboot));
    }

    #[test]
    fn what_is_not_known_exactly_is_refused() {
        let replicas = Subject::Replicas(CLUSTER, service());
        for payload in ["", "-1", "1001", "2.5", " 2", "2\n", "99999999999999999", "ON"] {
            assert!(matches!(asked(replicas, payload), Err(Refusal::Payload(_))), "{payload}");
        }
        for payload in ["", "PRESS", "press press press"] {
            assert!(matches!(asked(Subject::Reboot(node(1)), payload), Err(Refusal::Payload(_))));
        }
        let nobody = ServiceId::from_random(99);
        assert_eq!(asked(Subject::Restart(CLUSTER, nobody), PRESS), Err(Refusal::NoService));
        assert_eq!(asked(Subject::TakeTasks(CLUSTER, node(9)), ON), Err(Refusal::NoBoard));
        let global = Subject::Replicas(CLUSTER, global());
        assert_eq!(asked(global, "2"), Err(Refusal::NotReplicated("global")));
    }

    #[test]
    fn a_command_that_the_broker_kept_is_refused() {
        let kept =
            order(Subject::Reboot(node(1)), PRESS.as_bytes(), true, &home(), &Offers::default());
        assert_eq!(kept, Some(Err(Refusal::Retained)));
        assert_eq!(
            order(Subject::HomeAssistant, b"online", false, &home(), &Offers::default()),
            None
        );
    }
}
