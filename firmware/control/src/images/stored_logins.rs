//! The cluster's registry logins, which apply wherever a request or a service has none of its own.

use std::time::Duration;

use bramble_api_types::{json::rfc3339, registry::ListedLogin};
use bramble_cluster::{ClusterState, Command, Content, Feature, ImageName, ServiceSpec};
use bramble_images::Credentials;
use futures_util::FutureExt;
use hyper::StatusCode;
use tokio::time::timeout;

use super::logins;
use crate::{Control, ControlError, leader, membership::MembershipState, peer::Call};

/// The route by which a node gets one registry's credentials from the leader. Clients cannot use it.
pub const NODE_ROUTE: &str = "/bramble/registry-credentials";

/// How long a pull waits for the leader before it continues with what this node knows.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a registry may take to check a login. A forwarding node waits longer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

/// Lists the logins.
pub fn list(state: &ClusterState) -> Vec<ListedLogin> {
    let logins = state.registry_logins().values().map(|login| {
        let specs = state.services().values().map(|service| &service.spec);
        let users = specs.filter(|spec| {
            spec.registry_login.is_empty() && spec.registry().as_ref() == Some(&login.registry)
        });
        let mut services = Vec::from_iter(users.map(|spec| spec.name.clone()));
        services.sort();
        ListedLogin {
            registry: login.registry.clone(),
            username: Credentials::read(&login.credentials).unwrap_or_default().username,
            updated_at: rfc3339(login.updated_at),
            services,
        }
    });
    logins.collect()
}

/// Stores credentials if their registry accepts them. Runs on the leader.
pub async fn store(control: &Control, credentials: Credentials) -> Result<(), ControlError> {
    control.cluster.state().require(Feature::RegistryLogins)?;
    let registry = parse_registry(&credentials.server_address)?;
    let Credentials { username, password, identity_token, .. } = &credentials;
    if identity_token.is_empty() && (username.is_empty() || password.is_empty()) {
        let message = "a username and a password are required to log in";
        return Err(ControlError::BadRequest(message.to_owned()));
    }
    let credentials = Credentials { server_address: registry.clone(), ..credentials };
    match timeout(CHECK_TIMEOUT, logins::check(control, &registry, credentials.clone())).await {
        // To the dashboard, 401 means that its session has ended.
        Ok(Err(ControlError::Refused { status: StatusCode::UNAUTHORIZED, message })) => {
            return Err(ControlError::BadRequest(format!(
                "incorrect username or password for {message}"
            )));
        }
        Ok(checked) => checked?,
        Err(_) => {
            let message = format!("{registry} did not respond, so the login was not stored");
            return Err(ControlError::Refused { status: StatusCode::BAD_GATEWAY, message });
        }
    }
    let replaces = held_by_services(&control.cluster.state(), &registry, &credentials.username);
    let credentials = credentials.write().into();
    control
        .cluster
        .change(Command::SetRegistryLogin { registry, credentials, replaces })
        .await
        .map(drop)
}

/// Removes a login. Runs on the leader.
pub async fn remove(control: &Control, address: &str) -> Result<(), ControlError> {
    let registry = parse_registry(address)?;
    if !control.cluster.state().registry_logins().contains_key(&registry) {
        return Err(ControlError::Missing(format!("no login is stored for {registry}")));
    }
    control.cluster.change(Command::RemoveRegistryLogin(registry)).await.map(drop)
}

/// A registry's credentials in this node's state. A worker has none.
pub fn local(control: &Control, registry: &str) -> Option<Credentials> {
    Credentials::read(&control.cluster.state().registry_logins().get(registry)?.credentials)
}

/// The credentials to pull an image with, on any node: `provided` if they are for its registry, or else
/// the stored login.
pub(crate) async fn select(
    control: &Control,
    image: &ImageName,
    provided: Option<Credentials>,
) -> Option<Credentials> {
    let registry = image.registry();
    let provided = provided.filter(|it| it.is_for(&registry));
    if provided.is_some() || control.membership.state() != MembershipState::Member {
        return provided;
    }
    let call = Call { is_read: true, ..Call::post(NODE_ROUTE, &registry) };
    let request = leader::run(control, call, async { Ok(local(control, &registry)) }).boxed();
    match timeout(LEADER_TIMEOUT, request).await {
        Ok(Ok(stored)) => stored,
        // Public images must stay available without a leader, or with one of an earlier release.
        _ => local(control, &registry),
    }
}

/// The error does not quote the address, which may contain a password.
fn parse_registry(address: &str) -> Result<String, ControlError> {
    let registry = ImageName::registry_of_login(address);
    let is_host =
        format!("{registry}/image").parse().is_ok_and(|it: ImageName| it.registry() == registry);
    // Docker reads a missing host as Docker Hub, which would then receive another registry's password.
    let is_named = registry != "docker.io" || address.to_ascii_lowercase().contains("docker.");
    let message =
        "invalid registry: expected a host as in image names, such as docker.io or nas:5000";
    (is_host && is_named)
        .then_some(registry)
        .ok_or_else(|| ControlError::BadRequest(message.to_owned()))
}

/// The credentials of an account that were deployed with services.
fn held_by_services(state: &ClusterState, registry: &str, username: &str) -> Vec<Content> {
    let mut held = Vec::new();
    let mut add = |spec: &ServiceSpec| {
        if Credentials::read(&spec.registry_login).is_some_and(|it| it.username == username)
            && spec.registry().as_deref() == Some(registry)
            && !held.contains(&spec.registry_login)
        {
            held.push(spec.registry_login.clone());
        }
    };
    for service in state.services().values() {
        add(&service.spec);
        if let Some(previous) = &service.previous_spec {
            add(previous);
        }
    }
    held
}
