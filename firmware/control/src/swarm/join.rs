//! `docker swarm join`.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use bramble_api_types::{enum_names::parse_enum, json::nullable};
use bramble_cluster::{Availability, NodeId, Role, chain};
use bramble_peering::{JoinError, JoinRefusal, JoinToken, JoinTokens, PORT};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{already_member, members};
use crate::{Control, ControlError, leader, membership::MembershipState, peer::Call};

/// Docker's manager port. Tutorials use it, so it stands for Bramble's port.
const DOCKERS_PORT: u16 = 2377;
/// The timeout for name resolution.
const DNS_TIMEOUT: Duration = Duration::from_secs(5);

/// Docker's request. Nodes detect their addresses, so those are ignored.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinRequest {
    #[serde(deserialize_with = "nullable")]
    remote_addrs: Vec<String>,
    join_token: String,
    availability: String,
}

/// Joins a cluster. Returns whether the daemon restarts, which it does to leave another cluster.
pub async fn join(control: &Control, request: JoinRequest) -> Result<bool, ControlError> {
    let availability = parse_enum("Availability", &request.availability)?;
    let token = parse(&request.join_token)?;
    let was_member = control.membership.state() == MembershipState::Member;
    if was_member && token_origin(control, &request.join_token).await? == TokenOrigin::Own {
        tracing::info!("join requested, but this node is already a member");
    } else {
        let managers = resolve(&request.remote_addrs).await?;
        control.membership.join(token, managers).await.map_err(|error| explain(&error))?;
        if was_member {
            return Ok(true);
        }
    }
    members::wait_until_ready(control).await;
    if availability != Availability::Active {
        members::set_availability(control, availability).await?;
    }
    Ok(false)
}

fn parse(token: &str) -> Result<JoinToken, ControlError> {
    token.parse().map_err(|error| {
        let reason = match token {
            _ if token.starts_with("SWMTKN-") => "it belongs to a Docker Engine swarm".to_owned(),
            "" => "it is empty".to_owned(),
            _ => format!("{error}"),
        };
        let advice = "run `docker swarm join-token worker` on a manager to get one";
        ControlError::BadRequest(format!("invalid join token: {reason}; {advice}"))
    })
}

/// Resolves manager addresses or names, with or without a port.
async fn resolve(managers: &[String]) -> Result<Vec<SocketAddr>, ControlError> {
    let mut addresses = Vec::new();
    for manager in managers {
        let (host, port) = split(manager)?;
        let found = timeout(DNS_TIMEOUT, bramble_http::resolve(host, port)).await;
        let unknown = |reason: String| {
            let advice = "use the IP address that `docker swarm join-token` shows";
            ControlError::Unavailable(format!(
                "failed to resolve manager {host}: {reason}; {advice}"
            ))
        };
        match found {
            Ok(Ok(found)) => addresses.extend(found),
            Ok(Err(error)) => return Err(unknown(error.to_string())),
            Err(_) => return Err(unknown("the DNS lookup timed out".to_owned())),
        }
    }
    match addresses.is_empty() {
        true => {
            Err(ControlError::BadRequest("at least one manager address is required".to_owned()))
        }
        false => Ok(addresses),
    }
}

fn split(manager: &str) -> Result<(&str, u16), ControlError> {
    if manager.parse::<IpAddr>().is_ok() {
        return Ok((manager, PORT));
    }
    let Some((host, port)) = manager.rsplit_once(':') else { return Ok((manager, PORT)) };
    let port = match port.parse() {
        Ok(0 | DOCKERS_PORT) => PORT,
        Ok(port) => port,
        Err(_) => {
            let message = format!("invalid address {manager}: `{port}` is not a port number");
            return Err(ControlError::BadRequest(message));
        }
    };
    Ok((host.trim_start_matches('[').trim_end_matches(']'), port))
}

/// Whether a token is the cluster's.
#[derive(Debug, Serialize, Deserialize)]
pub struct TokenQuery {
    token: String,
    /// Whether an earlier response was lost.
    is_repeated: bool,
}

/// The cluster that a token belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenOrigin {
    /// This cluster.
    Own,
    /// Another cluster. This one is unused, so the node may leave it.
    Foreign,
}

/// Whether a token belongs to this node's cluster.
async fn token_origin(control: &Control, token: &str) -> Result<TokenOrigin, ControlError> {
    let mut query = TokenQuery { token: token.to_owned(), is_repeated: false };
    let node = control.cluster.node;
    loop {
        let call = Call::post(format!("/bramble/swarm/tokens/{node}"), &query);
        match leader::forward(control, &call).await {
            Ok(Some(response)) => return crate::peer::json(response).await,
            Ok(None) => return check_token(control, node, &query).await,
            // A leader that demoted itself may or may not have applied the change.
            Err(ControlError::Unavailable(_)) if !query.is_repeated => query.is_repeated = true,
            Err(error) => return Err(error),
        }
    }
}

/// Checks a member's token, and gives the member the token's role. Runs on the leader.
pub async fn check_token(
    control: &Control,
    node: NodeId,
    query: &TokenQuery,
) -> Result<TokenOrigin, ControlError> {
    let state = control.cluster.state();
    let tokens = JoinTokens::of(state.cluster().ok_or(ControlError::Discovering)?);
    let token = query.token.parse::<JoinToken>();
    let token = token.map_err(|error| ControlError::internal(&error))?;
    let role = match token {
        _ if token == tokens.manager => Role::Manager,
        _ if token == tokens.worker => Role::Worker,
        _ if token.authority == tokens.worker.authority => return Err(wrong_token()),
        _ if state.is_used() => return Err(already_member()),
        _ => return Ok(TokenOrigin::Foreign),
    };
    let spec = state.node(node).map(|node| node.spec.clone()).unwrap_or_default();
    if query.is_repeated && spec.role == Some(role) {
        return Ok(TokenOrigin::Own);
    }
    if spec.role.is_some() {
        // A user has already set its role.
        return Err(already_member());
    }
    members::pin(control, &state, node, role, spec.availability).await?;
    Ok(TokenOrigin::Own)
}

fn wrong_token() -> ControlError {
    ControlError::BadRequest(
        "A valid join token is necessary to join this cluster: this one is wrong, or was rotated; \
         run `docker swarm join-token worker` on a manager to get the current one"
            .to_owned(),
    )
}

/// A join error, with Docker's message where there is one.
fn explain(error: &JoinError) -> ControlError {
    match error {
        JoinError::Refused { refusal: JoinRefusal::NotProven, .. } => wrong_token(),
        _ if error.is_of_another_cluster() => ControlError::BadRequest(
            "remote CA does not match fingerprint: the token belongs to a different cluster than \
             the manager at this address"
                .to_owned(),
        ),
        _ => ControlError::Unavailable(format!("failed to join the cluster: {}", chain(error))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_address_may_have_the_docker_port_the_bramble_port_or_none() {
        for (text, host, port) in [
            ("10.0.0.1", "10.0.0.1", PORT),
            ("10.0.0.1:2377", "10.0.0.1", PORT),
            ("pi6:2377", "pi6", PORT),
            ("pi6", "pi6", PORT),
            ("10.0.0.1:7999", "10.0.0.1", 7999),
            ("fd00::1", "fd00::1", PORT),
            ("[fd00::1]:2377", "fd00::1", PORT),
        ] {
            assert_eq!(split(text).ok(), Some((host, port)), "{text}");
        }
        assert!(split("pi6:door").is_err());
    }
}
