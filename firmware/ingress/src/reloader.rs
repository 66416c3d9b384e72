//! Each node's loop, which loads new configurations into its running proxy.
//!
//! Caddy reads the secret only when it starts, and gets it without listeners: the first load opens
//! the ports. Each later one closes the idle client connections. Caddy ignores a configuration that
//! it already has, so a restarted daemon disturbs no connection.

use std::{future::pending, io, os::fd::AsRawFd, time::Duration};

use bramble_agent::Agent;
use bramble_cluster::{
    Content, TaskId,
    ingress::{PROXY_SECRET, PROXY_SERVICE},
};
use bramble_containers::ContainerState;
use http_body_util::{BodyExt, Limited};
use hyper::{Method, Request, body::Bytes, client::conn::http1::handshake, header};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{
    net::UnixStream,
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::caddy::{admin_socket, delay_stream_close, pool_connections, restore_listeners};

const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// How long a starting Caddy may take to open its admin socket before that is a warning.
const STARTUP_GRACE: Duration = Duration::from_secs(20);
const REFUSAL_BYTES: usize = 16 * 1_024;
const CONFIGURATION_BYTES: usize = 16 << 20;
const JSON: &str = "application/json";
/// A Caddyfile that only versions with `stream_close_delay` can parse. Parsing has no side effects.
const STREAM_DELAY_PROBE: &str = ":80\nreverse_proxy localhost:1 {\nstream_close_delay 1s\n}\n";

/// One run of the proxy. During a cold start, a task restarts with the same ID.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Proxy {
    task: TaskId,
    pid: u32,
}

/// Keeps this node's proxy current, and passes health warnings to `warn`. `fingerprints` follows
/// the dashboard's certificate, which the proxy reads from files.
pub async fn run(
    agent: &Agent,
    mut fingerprints: watch::Receiver<String>,
    warn: impl Fn(Vec<String>),
) -> ! {
    let mut configuration: Option<Content> = None;
    loop {
        let fingerprint = fingerprints.borrow_and_update().clone();
        let follow = follow_task(agent, configuration.as_ref(), &fingerprint, &warn);
        let next = tokio::select! {
            next = agent.secret_or_config_changed(PROXY_SECRET, configuration.as_ref()) => next,
            Ok(()) = fingerprints.changed() => continue,
            never = follow => match never {},
        };
        configuration = next;
        warn(Vec::new());
    }
}

/// Loads one configuration into the proxy's task and into each that replaces it.
async fn follow_task(
    agent: &Agent,
    configuration: Option<&Content>,
    fingerprint: &str,
    warn: &impl Fn(Vec<String>),
) -> ! {
    let mut containers = agent.supervisor().containers();
    loop {
        let proxy = running_proxy(agent);
        let replaced = async {
            while running_proxy(agent) == proxy {
                if containers.changed().await.is_err() {
                    pending::<()>().await;
                }
            }
        };
        let load = async {
            if let Some(Proxy { task, .. }) = proxy {
                load_with_retries(agent, task, configuration, fingerprint, warn).await;
            }
            warn(Vec::new());
            pending::<!>().await
        };
        tokio::select! {
            () = replaced => {}
            never = load => match never {},
        }
    }
}

fn running_proxy(agent: &Agent) -> Option<Proxy> {
    agent.containers().into_iter().find_map(|container| {
        let ContainerState::Running { pid, .. } = container.status.state else { return None };
        (container.task?.service == PROXY_SERVICE).then_some(Proxy { task: container.id, pid })
    })
}

async fn load_with_retries(
    agent: &Agent,
    task: TaskId,
    configuration: Option<&Content>,
    fingerprint: &str,
    warn: &impl Fn(Vec<String>),
) {
    let started = Instant::now();
    let mut delay = RETRY_FIRST;
    loop {
        let attempt = timeout(LOAD_TIMEOUT, load(agent, task, configuration, fingerprint)).await;
        let Err(error) = attempt.unwrap_or_else(|elapsed| Err(elapsed.into())) else { return };
        tracing::debug!(%error, "failed to configure the ingress proxy");
        let is_overdue = started.elapsed() >= STARTUP_GRACE;
        if is_overdue {
            warn(vec![format!(
                "ingress: the proxy did not load its new configuration ({error}): check that \
                 `bramble ingress config` names an image with Caddy 2.6 or later"
            )]);
        }
        sleep(delay).await;
        // Backing off while Caddy creates its socket would keep the ports closed for longer.
        if is_overdue || error.kind() != io::ErrorKind::NotFound {
            delay = (delay * 2).min(RETRY_MAX);
        }
    }
}

async fn load(
    agent: &Agent,
    task: TaskId,
    configuration: Option<&Content>,
    fingerprint: &str,
) -> io::Result<()> {
    // The container controls the path, so links in it must not lead to a socket of the node.
    let socket = agent.supervisor().root(task).await?.resolve(admin_socket().as_ref())?;
    let path = format!("/proc/self/fd/{}", socket.as_raw_fd());
    let json = match configuration {
        Some(configuration) => Some(serde_json::from_slice(configuration)?),
        None => startup_configuration(&path).await?,
    };
    let Some(mut json) = json else { return Ok(()) };
    // The tag makes the configuration differ, so that Caddy reads the files again.
    if let Some(Value::Array(tags)) = json.pointer_mut("/apps/tls/certificates/load_files/0/tags") {
        tags.push(fingerprint.into());
    }
    pool_connections(&mut json);
    let probe = STREAM_DELAY_PROBE.to_owned();
    if call(&path, Method::POST, "/adapt", "text/caddyfile", probe).await?.is_ok() {
        delay_stream_close(&mut json);
    }
    let response = call(&path, Method::POST, "/load", JSON, json.to_string()).await?;
    response.map(drop).map_err(io::Error::other)
}

/// The configuration with which a proxy started, unless it already listens. A daemon that has not
/// reached a leader has no other.
async fn startup_configuration(socket: &str) -> io::Result<Option<Value>> {
    let listeners = get(socket, "/config/apps/http/servers/http/listen").await?;
    if listeners.get(0).is_some() {
        return Ok(None);
    }
    let mut configuration = get(socket, "/config/").await?;
    restore_listeners(&mut configuration);
    Ok(Some(configuration))
}

async fn get(socket: &str, path: &str) -> io::Result<Value> {
    let response = call(socket, Method::GET, path, JSON, String::new()).await?;
    Ok(serde_json::from_slice(&response.map_err(io::Error::other)?)?)
}

/// Calls the admin API. The inner error is Caddy's reason for a refusal.
async fn call(
    socket: &str,
    method: Method,
    path: &str,
    content_type: &str,
    body: String,
) -> io::Result<Result<Bytes, String>> {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, "localhost")
        .header(header::CONTENT_TYPE, content_type)
        .body(bramble_http::full_body(body.into()))
        .map_err(io::Error::other)?;
    let stream = TokioIo::new(UnixStream::connect(socket).await?);
    let (mut sender, connection) = handshake(stream).await.map_err(io::Error::other)?;
    bramble_threads::spawn(connection);
    let response = sender.send_request(request).await.map_err(io::Error::other)?;
    let status = response.status();
    if status.is_success() {
        let body = Limited::new(response.into_body(), CONFIGURATION_BYTES).collect().await;
        return Ok(Ok(body.map_err(io::Error::other)?.to_bytes()));
    }
    let body = Limited::new(response.into_body(), REFUSAL_BYTES).collect().await;
    let body = body.map(|body| body.to_bytes()).unwrap_or_default();
    let refusal: Value = serde_json::from_slice(&body).unwrap_or_default();
    Ok(Err(refusal["error"].as_str().map_or_else(|| status.to_string(), str::to_owned)))
}
