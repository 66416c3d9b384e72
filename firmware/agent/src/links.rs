//! The network configuration of a task's container. Only its gate changes while it runs.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{AssignedTask, DesiredState, Slot, chain};
use bramble_network::{ContainerLinks, Identity, LinkedContainer};
use tokio::{sync::watch, time::sleep};

use crate::{assignment::AssignmentSnapshot, error::AgentError};

/// The delay before a failed change of a gate is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) fn linked(task: &AssignedTask) -> LinkedContainer {
    // Spec validation has already rejected invalid addresses.
    let resolvers = task.spec.container.dns_servers.iter();
    LinkedContainer {
        attachments: task.attachments.clone(),
        lan_interfaces: task.lan_interfaces.clone(),
        resolvers: resolvers.filter_map(|server| server.parse().ok()).collect(),
        gate: task.gate.clone(),
        identity: identity(task),
        ..LinkedContainer::default()
    }
}

/// The primary address is the first fixed one, or else the one on the first network.
fn identity(task: &AssignedTask) -> Option<Identity> {
    let (_ingress, named) =
        task.attachments.split_last().filter(|_| !task.compose_name.is_empty())?;
    let candidates = named.iter().filter(|attachment| attachment.ip.is_ipv4());
    let primary =
        *candidates.min_by_key(|attachment| !task.spec.fixed_addresses.contains(&attachment.ip))?;
    let aliases = task.spec.networks.first().into_iter().flat_map(|network| &network.aliases);
    // An alias that only some networks have selects one of them.
    let common =
        aliases.filter(|name| task.spec.networks.iter().all(|it| it.aliases.contains(name)));
    let mut names: Vec<String> = common.chain([&task.service_name]).cloned().collect();
    if let Slot::Replica(number) = task.slot {
        names.push(format!("{}-{number}", task.compose_name));
    }
    Some(Identity { primary, replica: (task.service, task.slot), names })
}

/// Keeps the gates of linked tasks in line with the assignment.
///
/// Only a task that is still wanted is opened: any other may belong to a trial that was rolled back.
pub(crate) async fn follow_gates(
    mut current: watch::Receiver<AssignmentSnapshot>,
    links: ContainerLinks,
) -> Result<!, AgentError> {
    let mut linked = links.subscribe();
    loop {
        let assignment = Arc::clone(&current.borrow_and_update().assignment);
        let containers = Arc::clone(&linked.borrow_and_update());
        let mut has_failed = false;
        for task in &assignment.tasks {
            let should_run =
                task.desired == DesiredState::Running && !task.status.state.is_terminal();
            if (should_run || task.gate.is_some())
                && containers.get(&task.id.into()).is_some_and(|it| it.gate != task.gate)
                && let Err(error) = links.set_gate(task.id.into(), task.gate.clone()).await
            {
                tracing::warn!(id = %task.id, error = chain(&error), "failed to change the task's gate");
                has_failed = true;
            }
        }
        tokio::select! {
            changed = current.changed() => changed.map_err(|_| AgentError::ComponentExited)?,
            changed = linked.changed() => changed.map_err(|_| AgentError::ComponentExited)?,
            () = sleep(RETRY_DELAY), if has_failed => {}
        }
    }
}
