//! `docker swarm join`: a person brings this board into a cluster, by its token.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, HeaderValue, header},
};
use bramble_api_types::{json::nullable, words::parse_word};
use bramble_cluster::{Availability, NodeId, Role, chain};
use bramble_peering::{JoinError, JoinRefusal, JoinToken, JoinTokens, PORT};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::{net::lookup_host, time::timeout};

use super::{already, members};
use crate::{api::Api, body, error::ApiError, lookup, membership::Standing};

/// Where a board asks whether a token is its cluster's.
pub(super) const RECOGNISE: &str = "/bramble/swarm/tokens/{id}";

/// Where Docker's managers listen. Tutorials write it, and mean where ours do.
const DOCKERS_PORT: u16 = 2377;
/// How long a name server may take.
const LOOK_UP: Duration = Duration::from_secs(5);

/// What is asked. Where to listen and where packets go, each board knows by itself.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Joining {
    #[serde(deserialize_with = "nullable")]
    remote_addrs: Vec<String>,
    join_token: String,
    availability: String,
}

/// `POST /swarm/join`
pub(super) async fn join(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    body: Body,
) -> Result<HeaderMap, ApiError> {
    let asked: Joining = body::read(body::json(&headers, body).await?)?;
    let availability = parse_word("Availability", &asked.availability)?;
    let token = parse(&asked.join_token)?;
    let was_member = api.membership.standing() == Standing::Member;
    if was_member && recognise_by(&api, &asked.join_token).await? == Recognition::Own {
        tracing::info!("join requested, but this node is already a member");
    } else {
        let managers = resolve(&asked.remote_addrs).await?;
        api.membership.join(token, managers).await.map_err(|error| explain(&error))?;
        if was_member {
            // It starts afresh, and with it this very connection.
            let close = (header::CONNECTION, HeaderValue::from_static("close"));
            return Ok(HeaderMap::from_iter([close]));
        }
    }
    members::settle(&api).await;
    if availability != Availability::Active {
        members::set_availability(&api, availability).await?;
    }
    Ok(HeaderMap::new())
}

fn parse(token: &str) -> Result<JoinToken, ApiError> {
    token.parse().map_err(|error| {
        let what = match token {
            _ if token.starts_with("SWMTKN-") => "it belongs to a Docker Engine swarm".to_owned(),
            "" => "it is empty".to_owned(),
            _ => format!("{error}"),
        };
        let advice = "run `docker swarm join-token worker` on a manager to get one";
        ApiError::BadRequest(format!("invalid join token: {what}; {advice}"))
    })
}

/// Where managers are, by address or name, with or without a port.
async fn resolve(managers: &[String]) -> Result<Vec<SocketAddr>, ApiError> {
    let mut addresses = Vec::new();
    for manager in managers {
        let (host, port) = split(manager)?;
        let found = timeout(LOOK_UP, lookup_host((host, port))).await;
        let unknown = |reason: String| {
            let advice = "use the IP address that `docker swarm join-token` shows";
            ApiError::Unavailable(format!("failed to resolve manager {host}: {reason}; {advice}"))
        };
        match found {
            Ok(Ok(found)) => addresses.extend(found),
            Ok(Err(error)) => return Err(unknown(error.to_string())),
            Err(_) => return Err(unknown("the DNS lookup timed out".to_owned())),
        }
    }
    match addresses.is_empty() {
        true => Err(ApiError::BadRequest("at least one manager address is required".to_owned())),
        false => Ok(addresses),
    }
}

fn split(manager: &str) -> Result<(&str, u16), ApiError> {
    if manager.parse::<IpAddr>().is_ok() {
        return Ok((manager, PORT));
    }
    let Some((host, port)) = manager.rsplit_once(':') else { return Ok((manager, PORT)) };
    let port = match port.parse() {
        Ok(0 | DOCKERS_PORT) => PORT,
        Ok(port) => port,
        Err(_) => {
            let message = format!("invalid address {manager}: `{port}` is not a port number");
            return Err(ApiError::BadRequest(message));
        }
    };
    Ok((host.trim_start_matches('[').trim_end_matches(']'), port))
}

/// Whether a token is the cluster's.
#[derive(Debug, Serialize, Deserialize)]
struct Question {
    token: String,
    /// It was asked before, and the answer was lost.
    is_repeated: bool,
}

/// What a token is to the cluster that was asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Recognition {
    /// Its own.
    Own,
    /// Another cluster's. Nothing was made of this one, so that the board may go there.
    Foreign,
}

/// Whether a token is that of the cluster that this board is in.
async fn recognise_by(api: &Api, token: &str) -> Result<Recognition, ApiError> {
    let mut question = Question { token: token.to_owned(), is_repeated: false };
    let answer = loop {
        match members::ask(api, RECOGNISE, &json!(question)).await {
            // A leader that has just become a worker leads no more, and may have done it or not.
            Err(ApiError::Unavailable(_)) if !question.is_repeated => question.is_repeated = true,
            answer => break answer?,
        }
    };
    match answer {
        Some(answer) => body::read(answer),
        None => judge(api, api.cluster.node, &question).await,
    }
}

/// `POST /bramble/swarm/tokens/{id}`
pub(super) async fn recognise(
    State(api): State<Arc<Api>>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Recognition>, ApiError> {
    let node = lookup::node(&api.cluster.state(), &id)?.id;
    let question: Question = body::read(body::json(&headers, body).await?)?;
    judge(&api, node, &question).await.map(Json)
}

async fn judge(api: &Api, node: NodeId, question: &Question) -> Result<Recognition, ApiError> {
    let state = api.cluster.state();
    let tokens = JoinTokens::of(state.cluster().ok_or(ApiError::Seeking)?);
    let token = question.token.parse::<JoinToken>();
    let token = token.map_err(|error| ApiError::internal(&error))?;
    let role = match token {
        _ if token == tokens.manager => Role::Manager,
        _ if token == tokens.worker => Role::Worker,
        _ if token.authority == tokens.worker.authority => return Err(wrong_token()),
        _ if state.is_used() => return Err(already()),
        _ => return Ok(Recognition::Foreign),
    };
    let spec = state.node(node).map(|node| node.spec.clone()).unwrap_or_default();
    if question.is_repeated && spec.role == Some(role) {
        return Ok(Recognition::Own);
    }
    if spec.role.is_some() {
        // A person has said before what it is to be.
        return Err(already());
    }
    members::pin(api, &state, node, role, spec.availability).await?;
    Ok(Recognition::Own)
}

fn wrong_token() -> ApiError {
    ApiError::BadRequest(
        "A valid join token is necessary to join this cluster: this one is wrong, or was rotated; \
         run `docker swarm join-token worker` on a manager to get the current one"
            .to_owned(),
    )
}

/// Why a board was not let in, in Docker's words where it has some.
fn explain(error: &JoinError) -> ApiError {
    match error {
        JoinError::Refused { refusal: JoinRefusal::NotProven, .. } => wrong_token(),
        _ if error.is_of_another_cluster() => ApiError::BadRequest(
            "remote CA does not match fingerprint: the token belongs to a different cluster than \
             the manager at this address"
                .to_owned(),
        ),
        _ => ApiError::Unavailable(format!("failed to join the cluster: {}", chain(error))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_managers_address_may_have_dockers_port_ours_or_none() {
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
