//! Serves the shared folders by SMB: Samba, deployed as the stack `file-sharing`.
//!
//! The stack has one server for each node with shared folders. The leader deploys it again whenever
//! those change, so it keeps only the password and the image of an earlier revision.

use std::{collections::BTreeSet, sync::Arc};

use bramble_api_types::{
    shared_folders::{SharingLogin, SharingRequest},
    stack::{ResolveImage, StackSources},
};
use bramble_cluster::{
    ClusterState, Feature, NetworkMap, NodeId,
    shared_folder::{FILE_SHARING_STACK as STACK, SHARED_ALIAS, SharedFolder},
};
use bramble_planner::shared_folders::{by_node, users_of};
use futures_util::FutureExt;
use serde_json::{Value, json};

use crate::{
    Control, ControlError, leader_loop,
    random::random,
    stacks::{self, DeployOptions, stored},
};

const IMAGE: &str = "dockurr/samba:4.23";
/// The label of a server. Its value lists the shared folders of all servers, so that a stack which is
/// being removed does not look outdated.
const LABEL: &str = "bramble.file-sharing";
const USER: &str = "bramble";
const PASSWORD_VARIABLE: &str = "PASSWORD";
/// Without the characters that are easy to confuse. Its length divides 256.
const PASSWORD_ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
const PASSWORD_BYTES: std::ops::RangeInclusive<usize> = 8..=127;

/// Turns SMB on, or changes its password.
pub async fn enable(
    control: &Arc<Control>,
    request: SharingRequest,
) -> Result<SharingLogin, ControlError> {
    let state = control.cluster.state();
    state.require(Feature::SharedFolders)?;
    if !is_enabled(&state) && state.services_of(STACK).next().is_some() {
        let message = format!("you have a stack named {STACK}: deploy it under another name first");
        return Err(ControlError::Conflict(message));
    }
    if state.shared_folders().next().is_none() {
        return Err(ControlError::Conflict(
            "no shared folder has a location: choose one first, with `bramble folder add`"
                .to_owned(),
        ));
    }
    let password = match request.password {
        Some(password) => checked_password(password)?,
        None if is_enabled(&state) => login(control)?.password,
        None => generate_password()?,
    };
    deploy(control, &password).await?;
    Ok(SharingLogin { user: USER.to_owned(), password })
}

/// Turns SMB off.
pub async fn disable(control: &Arc<Control>) -> Result<(), ControlError> {
    if is_enabled(&control.cluster.state()) {
        stacks::remove(control, STACK.to_owned(), false).await?;
    }
    Ok(())
}

/// The current credentials.
pub fn login(control: &Control) -> Result<SharingLogin, ControlError> {
    if !is_enabled(&control.cluster.state()) {
        let message = "SMB is off: turn it on with `bramble folder share`".to_owned();
        return Err(ControlError::Missing(message));
    }
    let password = stored::export(control, STACK, None)?.environment.remove(PASSWORD_VARIABLE);
    let password = password.ok_or_else(|| {
        ControlError::Conflict(format!("stack {STACK} has no stored password: set a new one"))
    })?;
    Ok(SharingLogin { user: USER.to_owned(), password })
}

/// Keeps the servers in line with the shared folders while this node leads.
///
/// # Errors
/// If the manager stops.
pub async fn run(control: Arc<Control>) -> Result<!, ControlError> {
    // A shared folder that no server has shows no address.
    let log = |errors: Vec<String>| errors.iter().for_each(|error| tracing::warn!("{error}"));
    leader_loop::run(&control.cluster, "file sharing", &log, || lead(&control).boxed()).await
}

/// The name to announce by mDNS, if a server runs on a node.
pub fn announced_name(map: &NetworkMap, node: NodeId) -> Option<String> {
    let prefix = format!("{STACK}_smb-");
    let mut own = map.tasks.values().filter(|task| task.node == node && task.is_serving);
    own.find(|task| map.services.get(&task.service).is_some_and(|name| name.starts_with(&prefix)))?;
    Some(format!("Bramble on {:.50}", map.nodes.get(&node)?.hostname))
}

pub(super) fn is_enabled(state: &ClusterState) -> bool {
    state.services_of(STACK).any(|service| service.spec.labels.contains_key(LABEL))
}

/// The address of a shared folder, while its server runs.
pub(super) fn address(state: &ClusterState, shared: &SharedFolder<'_>) -> Option<String> {
    let mut users = users_of(state, shared).into_iter();
    let server = users.find(|service| service.spec.labels.contains_key(LABEL))?;
    let node = state.tasks_of(server.id).find(|task| state.runs(task))?.node?;
    Some(format!("smb://{}.local/{}", state.hostname(node), shared.name))
}

async fn lead(control: &Arc<Control>) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    loop {
        states.wait_for(|state| is_outdated(state)).await?;
        deploy(control, &login(control)?.password).await?;
    }
}

/// A stack that is stopped or locked is left alone, because a deployment would start it.
fn is_outdated(state: &ClusterState) -> bool {
    if !state.stacks().contains_key(STACK) || state.operation_on(STACK).is_some() {
        return false;
    }
    let running = state.services_of(STACK).filter(|service| !service.is_stopped);
    let mut labels = running.filter_map(|service| service.spec.labels.get(LABEL));
    labels.any(|label| *label != label_of(&groups(state)))
}

/// The shared folders of each server. One server remains without any, so that SMB stays on.
fn groups(state: &ClusterState) -> Vec<BTreeSet<String>> {
    Some(by_node(state))
        .filter(|groups| !groups.is_empty())
        .unwrap_or_else(|| vec![BTreeSet::new()])
}

fn label_of(groups: &[BTreeSet<String>]) -> String {
    let list =
        |names: &BTreeSet<String>| Vec::from_iter(names.iter().map(String::as_str)).join(",");
    Vec::from_iter(groups.iter().map(list)).join(";")
}

async fn deploy(control: &Arc<Control>, password: &str) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let current = state.services_of(STACK).next();
    let image = current.map_or(IMAGE, |service| &service.spec.task.container.image.name);
    let sources = StackSources {
        compose: format!("{:#}\n", compose(&groups(&state), image)),
        environment: [(PASSWORD_VARIABLE.to_owned(), password.to_owned())].into(),
        ..StackSources::default()
    };
    let resolve_image = Some(ResolveImage::Changed);
    let options = DeployOptions { prunes: true, resolve_image, ..DeployOptions::default() };
    stacks::deploy(control, STACK.to_owned(), sources, options).boxed().await.map(drop)
}

/// The names need no escaping, because they have only letters, digits, `-` and `_`.
fn compose(groups: &[BTreeSet<String>], image: &str) -> Value {
    let mut file = json!({"secrets": {"password": {"environment": PASSWORD_VARIABLE}}});
    for (index, names) in groups.iter().enumerate() {
        let key = format!("smb-{}", index + 1);
        let shares = names.iter().map(|name| format!("[{name}]\npath = /shares/{name}\n"));
        let mounts = names.iter().map(|name| format!("{SHARED_ALIAS}/{name}:/shares/{name}"));
        let settings = format!("{}{}", include_str!("smb.conf"), String::from_iter(shares));
        file["configs"][&key] = json!({"content": settings});
        file["services"][&key] = json!({
            "image": image,
            "entrypoint": ["sh", "-ec", include_str!("samba.sh").replace('$', "$$")],
            "restart": "always",
            "ports": [{"target": 445, "published": 445, "mode": "host"}],
            "volumes": Vec::from_iter(mounts),
            // The image declares a volume and a health check for its own configuration.
            "tmpfs": ["/storage"],
            "healthcheck": {"disable": true},
            "configs": [{"source": key, "target": "/etc/smb.conf"}],
            "secrets": [{"source": "password", "mode": 0o400}],
            "labels": {"bramble.disposable": "/"},
            "deploy": {"labels": {LABEL: label_of(groups)}},
        });
    }
    file
}

fn generate_password() -> Result<String, ControlError> {
    let letters = random::<16>()?.map(|byte| PASSWORD_ALPHABET[usize::from(byte) % 32]);
    let groups = letters.chunks(4).map(String::from_utf8_lossy);
    Ok(Vec::from_iter(groups).join("-"))
}

fn checked_password(password: String) -> Result<String, ControlError> {
    if PASSWORD_BYTES.contains(&password.len()) && !password.contains(char::is_control) {
        return Ok(password);
    }
    Err(ControlError::BadRequest(format!(
        "invalid password: expected one line of {} to {} bytes",
        PASSWORD_BYTES.start(),
        PASSWORD_BYTES.end()
    )))
}
