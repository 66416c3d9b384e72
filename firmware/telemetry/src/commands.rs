//! MQTT commands: parsing a message, and running it through `bramble_control`.

use std::sync::Arc;

use bramble_cluster::{Availability, NodeId, ServiceId, chain, limits};
use bramble_control::{
    Control, ControlError, lookup, nodes, operating_system::Power, services::edit,
    stacks::updates::offered, swarm,
};
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

use crate::{events::node_name, offers::Offers, topics::Subject};

/// The size limit of a payload.
const PAYLOAD_MAX: usize = 16;
/// The payload of a button.
pub(crate) const PRESS: &str = "press";
/// The payloads of a switch.
pub(crate) const ON: &str = "on";
/// See [`ON`].
pub(crate) const OFF: &str = "off";

/// A valid command. None names an image or a file, so write access to the broker cannot be used to
/// run arbitrary code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Command {
    Reboot,
    Restart(ServiceId),
    Scale(ServiceId, u32),
    UpdateImage(ServiceId),
    SetActive(NodeId, bool),
    UpdateOs(NodeId),
    HoldUpdates(bool),
}

/// Why a message is not accepted as a command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CommandError {
    #[error("retained commands are ignored: publish without `retain`")]
    Retained,
    #[error("the payload must be {0}")]
    Payload(&'static str),
    #[error("too many pending commands: try again later")]
    QueueFull,
}

/// Parses a message; `None` if `subject` is not a command topic.
pub(crate) fn parse(
    subject: Subject,
    payload: &[u8],
    is_retained: bool,
) -> Option<Result<Command, CommandError>> {
    let text = std::str::from_utf8(payload).ok().filter(|text| text.len() <= PAYLOAD_MAX);
    let button = |command| match text {
        Some(PRESS) => Ok(command),
        _ => Err(CommandError::Payload("`press`")),
    };
    let switch = match text {
        Some(ON) => Ok(true),
        Some(OFF) => Ok(false),
        _ => Err(CommandError::Payload("`on` or `off`")),
    };
    let command = match subject {
        Subject::Reboot(_) => button(Command::Reboot),
        Subject::Restart(_, id) => button(Command::Restart(id)),
        Subject::UpdateImage(_, id) => button(Command::UpdateImage(id)),
        Subject::UpdateSystem(_, id) => button(Command::UpdateOs(id)),
        Subject::TakeTasks(_, id) => switch.map(|is_on| Command::SetActive(id, is_on)),
        Subject::Updates(_) => switch.map(|is_on| Command::HoldUpdates(!is_on)),
        Subject::Replicas(_, id) => match text.map(str::parse) {
            Some(Ok(replicas)) if replicas <= limits::REPLICAS => Ok(Command::Scale(id, replicas)),
            _ => Err(CommandError::Payload("a number from 0 to 1000")),
        },
        Subject::HomeAssistant
        | Subject::Availability(_)
        | Subject::Member(..)
        | Subject::Volume(..)
        | Subject::Service(..) => return None,
    };
    Some(if is_retained { Err(CommandError::Retained) } else { command })
}

/// Runs the commands of `queue` one at a time.
pub(crate) async fn run(
    control: &Arc<Control>,
    offers: &watch::Sender<Offers>,
    mut queue: mpsc::Receiver<Command>,
) -> ! {
    while let Some(command) = queue.recv().await {
        match execute(control, offers, command).await {
            Ok(result) => info!("MQTT command: {result}"),
            Err(error) => warn!(?command, reason = chain(&error), "MQTT command rejected"),
        }
    }
    std::future::pending().await
}

/// Returns a description of the result for the log.
async fn execute(
    control: &Arc<Control>,
    offers: &watch::Sender<Offers>,
    command: Command,
) -> Result<String, ControlError> {
    let state = control.cluster.state();
    let service = |id: ServiceId| lookup::service(&state, &id.to_string());
    let no_offer = || ControlError::Missing("no newer version is available".to_owned());
    Ok(match command {
        Command::Reboot => {
            control.system.shut_down(Power::Reboot)?;
            "rebooting this node".to_owned()
        }
        Command::Restart(id) => {
            let service = service(id)?;
            edit::restart(control, service).await?;
            format!("restarting service {}", service.spec.name)
        }
        Command::Scale(id, replicas) => {
            let service = service(id)?;
            edit::scale(control, service, replicas).await?;
            let result = format!("scaling service {} to {replicas}", service.spec.name);
            match edit::stopped_warning(service) {
                Some(warning) => format!("{result}; {warning}"),
                None => result,
            }
        }
        Command::UpdateImage(id) => {
            let service = service(id)?;
            let newest = offers.borrow().image_for(service).ok_or_else(no_offer)?;
            let result = Box::pin(offered::install(control, service, newest)).await;
            offers.send_modify(|offers| {
                offers.refusals.remove(&id);
                if let Err(error) = &result {
                    offers.refusals.insert(id, format!("Not installed: {error}"));
                }
            });
            format!("updating service {} to image {}", service.spec.name, result?)
        }
        Command::SetActive(id, is_active) => {
            let (availability, result) = match is_active {
                true => (Availability::Active, "active again"),
                false => (Availability::Drain, "drained"),
            };
            nodes::set_availability(control, &id.to_string(), availability).await?;
            format!("node {} is {result}", node_name(&state, Some(id)))
        }
        Command::UpdateOs(id) => {
            offers.borrow().systems.get(&id).ok_or_else(no_offer)?;
            offers.send_if_modified(|it| !it.installing.contains(&id) && it.staging.insert(id));
            format!("updating the OS of node {id}")
        }
        Command::HoldUpdates(is_held) => {
            swarm::hold_updates(control, is_held).await?;
            format!("updates are {}", if is_held { "on hold" } else { "resumed" })
        }
    })
}

#[cfg(test)]
mod tests {
    use bramble_api::fixture::{World, create, node_id, web};
    use bramble_cluster::{Digest, ServiceMode};
    use serde_json::json;

    use super::*;
    use crate::sample::{CLUSTER, node, service};

    fn parsed(subject: Subject, payload: &str) -> Result<Command, CommandError> {
        parse(subject, payload.as_bytes(), false).expect("a command topic")
    }

    async fn publish(
        world: &Arc<World>,
        offers: &watch::Sender<Offers>,
        subject: Subject,
        payload: &str,
    ) -> Result<String, ControlError> {
        execute(&world.control(1), offers, parsed(subject, payload).unwrap()).await
    }

    #[tokio::test]
    async fn commands_change_the_cluster() {
        let (world, offers) = (World::new(2), watch::Sender::default());
        let send =
            async |subject, payload| publish(&world, &offers, subject, payload).await.unwrap();
        let id = create(&world.node(1), &web()).await;
        let spec = || world.state().service(id).unwrap().spec.clone();
        assert_eq!(send(Subject::Replicas(CLUSTER, id), "5").await, "scaling service web to 5");
        assert_eq!(spec().mode, ServiceMode::Replicated { replicas: 5 });
        send(Subject::Restart(CLUSTER, id), PRESS).await;
        assert_eq!(spec().task.force_update, 1);

        let newest = Digest::from_bytes([7; 32]);
        let running = spec().task.container.image.clone();
        offers.send_modify(|offers: &mut Offers| {
            offers.images.insert(id, offered::OfferedImage { running, digest: newest });
        });
        send(Subject::UpdateImage(CLUSTER, id), PRESS).await;
        assert_eq!(spec().task.container.image.digest, Some(newest));

        for (payload, expected) in [(OFF, Availability::Drain), (ON, Availability::Active)] {
            send(Subject::TakeTasks(CLUSTER, node_id(2)), payload).await;
            assert_eq!(world.state().node(node_id(2)).unwrap().spec.availability, expected);
        }
        send(Subject::Updates(CLUSTER), OFF).await;
        assert!(world.state().cluster().unwrap().spec.holds_updates);
        assert_eq!(send(Subject::Reboot(node_id(1)), PRESS).await, "rebooting this node");
    }

    #[tokio::test]
    async fn impossible_commands_change_nothing() {
        let (world, offers) = (World::new(1), watch::Sender::default());
        let mut global = web();
        global["Mode"] = json!({"Global": {}});
        let id = create(&world.node(1), &global).await;
        let before = world.state().version();
        for (subject, payload, expected) in [
            (Subject::Replicas(CLUSTER, id), "2", "is global and cannot be scaled"),
            (Subject::Restart(CLUSTER, ServiceId::from_random(99)), PRESS, "not found"),
            (Subject::TakeTasks(CLUSTER, node_id(9)), ON, "not found"),
            (Subject::UpdateImage(CLUSTER, id), PRESS, "no newer version"),
            (Subject::UpdateSystem(CLUSTER, node_id(1)), PRESS, "no newer version"),
        ] {
            let error = publish(&world, &offers, subject, payload).await.unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
        assert_eq!(world.state().version(), before);
        assert_eq!(*offers.borrow(), Offers::default());
    }

    #[test]
    fn invalid_payloads_are_rejected() {
        let replicas = Subject::Replicas(CLUSTER, service());
        for payload in ["", "-1", "1001", "2.5", " 2", "2\n", "99999999999999999", "ON"] {
            assert!(
                matches!(parsed(replicas, payload), Err(CommandError::Payload(_))),
                "{payload}"
            );
        }
        for payload in ["", "PRESS", "press press press"] {
            let command = parsed(Subject::Reboot(node(1)), payload);
            assert!(matches!(command, Err(CommandError::Payload(_))), "{payload}");
        }
    }

    #[test]
    fn a_retained_command_is_rejected() {
        let retained = parse(Subject::Reboot(node(1)), PRESS.as_bytes(), true);
        assert_eq!(retained, Some(Err(CommandError::Retained)));
        assert_eq!(parse(Subject::HomeAssistant, b"online", false), None);
    }
}
