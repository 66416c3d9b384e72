//! The built-in broker: Mosquitto, deployed as the system stack `mqtt`.
//!
//! The stack is deployed only if it does not exist. After that, only its login follows the settings,
//! so that a user can stop it, edit it and choose when to update it.

use std::{sync::Arc, time::Duration};

use bramble_api_types::stack::{Base, StackSources};
use bramble_cluster::{
    ClusterState, Command, Feature, SecretOrConfigKind, SecretOrConfigSpec, StackOwner,
};
use bramble_config::MqttConfig;
use bramble_control::{
    Control, ControlError,
    settings::builtin_broker_node,
    stacks::{self, DeployOptions},
};
use tokio::time::{sleep, timeout};

const STACK: &str = "mqtt";
/// The release series that the tests run, and the default of earlier releases.
const IMAGES: [&str; 2] = ["eclipse-mosquitto:2.0", "eclipse-mosquitto:2"];
const SERVICE: &str = "mqtt_broker";
const SECRET: &str = "mqtt_login";
/// A part of the entrypoint in every release. It identifies a broker whose owner is not recorded.
const SIGNATURE: &str = "cat /run/secrets/login > users";
const NAME_TAKEN: &str = "[mqtt] broker: the built-in broker is not deployed because you have a \
                          stack named mqtt: set `url` instead of `broker`, or remove that stack";
/// A cluster with a service no longer merges into another, so nodes get this long to find each other.
const DISCOVERY_WAIT: Duration = Duration::from_secs(60);
/// Bounds the work in a busy cluster, and lets the removal of a stack finish.
const CHECK_DELAY: Duration = Duration::from_secs(5);

/// Deploys the broker if it is configured, and keeps its login current. Call it on the leader.
pub(crate) async fn maintain(
    mqtt: &MqttConfig,
    is_from_file: bool,
    control: &Arc<Control>,
    warn: &impl Fn(Vec<String>),
) -> Result<!, ControlError> {
    let (Some(_), Some(user), Some(password)) = (mqtt.broker, &mqtt.username, &mqtt.password)
    else {
        return std::future::pending().await;
    };
    let login = format!("{user}:{password}");
    let mut states = control.cluster.states.clone();
    if is_from_file {
        drop(timeout(DISCOVERY_WAIT, states.wait_for(|state| state.is_used())).await);
    }
    let mut was_deployed = false;
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        let mut warnings = Vec::new();
        match owner(&state) {
            // Otherwise the login would change with the leader.
            _ if !is_from_file && builtin_broker_node(&state).is_some() => {}
            // A user removed it, perhaps to deploy another broker.
            None if was_deployed => {}
            None => {
                deploy(control, &login).await?;
                was_deployed = true;
                continue;
            }
            Some(StackOwner::System) => {
                was_deployed = true;
                for command in [claim(&state), update_login(&state, &login)].into_iter().flatten() {
                    control.cluster.change(command).await?;
                }
            }
            Some(_) => {
                was_deployed = false;
                warnings.push(NAME_TAKEN.to_owned());
            }
        }
        warn(warnings);
        states.changed().await?;
        sleep(CHECK_DELAY).await;
    }
}

async fn deploy(control: &Arc<Control>, login: &str) -> Result<(), ControlError> {
    // A cluster that has only the former image may be offline.
    let state = control.cluster.state();
    let image =
        IMAGES.into_iter().find(|it| state.image_by_name(it).is_some()).unwrap_or(IMAGES[0]);
    let sources = StackSources {
        compose: include_str!("builtin_broker.yaml").replace(IMAGES[0], image),
        environment: [("LOGIN".to_owned(), format!("{login}\n"))].into(),
        ..StackSources::default()
    };
    let options = DeployOptions { base: Some(Base::New), ..DeployOptions::default() };
    stacks::deploy(control, STACK.to_owned(), sources, options).await.map(drop).map_err(|error| {
        ControlError::Unavailable(format!("failed to deploy the built-in broker: {error}"))
    })
}

/// The owner of the stack `mqtt`; `None` if there is no such stack.
fn owner(state: &ClusterState) -> Option<StackOwner> {
    state.services_of(STACK).next()?;
    let stack = state.stacks().get(STACK);
    let recorded = stack.map(|stack| stack.owner).unwrap_or_default();
    let is_builtin = || {
        let mut revisions = stack.into_iter().flat_map(|stack| &stack.revisions);
        has_signature(state)
            || revisions.any(|past| String::from_utf8_lossy(&past.content).contains(SIGNATURE))
    };
    Some(if recorded == StackOwner::User && is_builtin() { StackOwner::System } else { recorded })
}

fn has_signature(state: &ClusterState) -> bool {
    state.service_by_name(SERVICE).is_some_and(|service| {
        service.spec.task.container.entrypoint.iter().any(|argument| argument.contains(SIGNATURE))
    })
}

/// Records the owner, which outlasts edits that remove the signature.
fn claim(state: &ClusterState) -> Option<Command> {
    let owner = StackOwner::System;
    let is_due = state.stacks().get(STACK)?.owner != owner && state.supports(Feature::StackOwners);
    is_due.then(|| Command::SetStackOwner { name: STACK.to_owned(), owner })
}

fn update_login(state: &ClusterState, login: &str) -> Option<Command> {
    let secret = state
        .secret_or_config_by_name(SecretOrConfigKind::Secret, SECRET)
        .filter(|_| has_signature(state))?;
    let content =
        with_login(str::from_utf8(&secret.spec.content).ok()?, login)?.into_bytes().into();
    let spec = Box::new(SecretOrConfigSpec { content, ..secret.spec.clone() });
    Some(Command::UpdateSecretOrConfig { id: secret.id, version: secret.version, spec })
}

/// A password file with `login` in place of its first line; `None` if it has that login.
fn with_login(file: &str, login: &str) -> Option<String> {
    let others = file.split_once('\n').map_or("", |(_, others)| others);
    (!format!("\n{file}\n").contains(&format!("\n{login}\n"))).then(|| format!("{login}\n{others}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_login_replaces_the_old_one_and_keeps_added_users() {
        assert_eq!(with_login("home:a\nlamp:b\n", "home:a"), None);
        assert_eq!(with_login("home:ab\nlamp:b\n", "home:a").unwrap(), "home:a\nlamp:b\n");
    }
}
