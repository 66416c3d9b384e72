//! `/bramble/network/trace`: follows a request to a service from this board, or from another one by
//! `?node=`, and says where it stops.
//!
//! The leader says where requests should go ([`way`]); the board that is asked compares that with the map
//! that its network is made from, and tries to connect ([`findings`]).

mod findings;
mod way;

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{Json, body::Body, extract::State, http::Method, routing::get};
use bramble_api_types::trace::Trace;
use bramble_cluster::{PortConfig, PublishMode};
use bramble_control::{Control, ControlError};
use futures_util::{StreamExt, stream};

use self::{
    findings::{Findings, Tried},
    way::Way,
};
use crate::{
    error::ApiError,
    leader,
    parameters::{Parameters, parameter},
    routes::{Answerer, Right, Routes},
};

const WAY: &str = "/bramble/network/way";

/// How long a program may take to accept a connection. A first packet that is lost is sent again after
/// a second.
const PATIENCE: Duration = Duration::from_secs(2);
/// Connections that are tried at most; the rest is left out, and said so.
const TRIES: usize = 128;
/// Of these, how many at a time.
const AT_A_TIME: usize = 32;
/// Where nothing listens, a container refuses; so it is there.
const NO_PORT: u16 = 1;

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::Leader)
        .read(WAY, get(find_way))
        .and_by(Answerer::NamedBoard)
        .read("/bramble/network/trace", get(trace))
}

/// `GET /bramble/network/way?to=SERVICE|PORT`: for boards, which know less than the leader.
async fn find_way(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Way>, ApiError> {
    Way::find(&control.cluster.state(), target(&parameters)?).map(Json).map_err(ApiError)
}

/// `GET /bramble/network/trace?to=SERVICE|PORT`
async fn trace(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<Trace>, ApiError> {
    let target = target(&parameters)?;
    let escaped: String = form_urlencoded::byte_serialize(target.as_bytes()).collect();
    let path = format!("{WAY}?to={escaped}");
    let way = match leader::ask(&control, Right::Read, Method::GET, &path, Body::empty()).await? {
        Some(answer) => {
            serde_json::from_slice(&answer).map_err(|it| ControlError::internal(&it))?
        }
        None => Way::find(&control.cluster.state(), target)?,
    };
    let tries = tries(&way, &control.cluster.node.to_string());
    let tried = stream::iter(tries).map(|(what, address)| {
        let control = &control;
        async move { (what, connect(control, address).await) }
    });
    let tried: Vec<(Tried, io::Result<Duration>)> = tried.buffered(AT_A_TIME).collect().await;
    let board = control.node.facts().description.hostname;
    let map = control.node.network_map();
    Ok(Json(Findings::new(&board, &way, &map).tell(&tried)))
}

fn target(parameters: &Parameters) -> Result<&str, ControlError> {
    parameter(parameters, "to").filter(|target| !target.is_empty()).ok_or_else(|| {
        ControlError::BadRequest("`to` is missing: specify a service name or a port".to_owned())
    })
}

async fn connect(control: &Control, address: SocketAddr) -> io::Result<Duration> {
    let started = Instant::now();
    let connected = tokio::time::timeout(PATIENCE, control.node.connect(address)).await;
    connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
    Ok(started.elapsed())
}

/// What is connected to: each task at each port, and the published ports on this board itself.
fn tries(way: &Way, node: &str) -> Vec<(Tried, SocketAddr)> {
    let mut tries = Vec::new();
    let ports: Vec<&PortConfig> = way.ports.iter().filter(|it| Way::is_connected(it)).collect();
    let serving = || way.tasks.iter().filter(|task| task.is_serving);
    for task in serving() {
        let Some(ip) = task.ip else { continue };
        let at = |port: u16, tried: Tried| (tried, SocketAddr::new(ip, port));
        tries.extend(ports.iter().map(|port| {
            at(port.target, Tried::Task { id: task.id.clone(), port: Some(port.target) })
        }));
        if ports.is_empty() {
            tries.push(at(NO_PORT, Tried::Task { id: task.id.clone(), port: None }));
        }
    }
    tries.truncate(TRIES);
    // A port of a board's own tasks is closed on the boards that have none.
    let has_own = serving().any(|task| task.node == node);
    let open = ports.iter().filter(|port| port.mode == PublishMode::Ingress || has_own);
    if serving().next().is_some() && !way.is_on_boards {
        tries.extend(open.map(|port| {
            let address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port.published);
            (Tried::Board { published: port.published }, address)
        }));
    }
    tries
}

#[cfg(test)]
mod tests;
