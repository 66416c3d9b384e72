//! The leader checks for a newer OS, and stages it on request.

use std::{io::Cursor, sync::Arc, time::Duration};

use bramble_api_types::{
    json::rfc3339,
    os::{OsProgress, OsUpdates, UpdateSource},
};
use bramble_cluster::{Digest, NodeId, NodeState, chain};
use bramble_http::DownloadError;
use bramble_update::{Index, Trust, peek_head};
use futures_util::{FutureExt, future::join_all};
use ring::digest::{SHA256, digest};
use tokio::{
    io::AsyncReadExt,
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tokio_util::io::StreamReader;
use tracing::warn;

use crate::{
    Control, ControlError, leader_loop,
    operating_system::Archive,
    os_offer::{Download, Release, Source},
    peer,
};

/// The minimum time between reactions to changes of the cluster.
const PAUSE: Duration = Duration::from_secs(2);
/// How often a Ready node that did not report its OS is queried again.
const SURVEY_INTERVAL: Duration = Duration::from_secs(30);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Shorter than a forwarding node's timeout.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// How long it may take to download an update and write it on one node.
const STAGING_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Keeps the offer current while this node leads. `configured_url` is `[mqtt] updates`.
pub async fn run(control: Arc<Control>, configured_url: Option<String>) -> Result<!, ControlError> {
    control.os_offer.send_modify(|offer| offer.configured_url = configured_url);
    // A cluster without internet access is healthy, so failures raise no warning.
    leader_loop::run(&control.cluster, "OS updates", &drop, || follow(&control)).await
}

/// The result of the last check.
pub fn status(control: &Control) -> OsUpdates {
    let offer = control.os_offer.borrow();
    let (channel, found) = (offer.check.channel.as_ref(), offer.check.found.as_ref());
    let source = channel.map(|(source, _)| match source {
        Source::File => UpdateSource::File,
        Source::Settings => UpdateSource::Settings,
        Source::Image => UpdateSource::Image,
    });
    OsUpdates {
        is_automatic: control.cluster.state().settings().checks_updates(),
        source,
        url: channel.filter(|(source, _)| *source != Source::File).map(|(_, url)| url.clone()),
        checked_at: found.map(|(at, _)| rfc3339((control.cluster.now)() - at.elapsed())),
        error: offer.check.error.clone(),
        version: found.map(|(_, release)| release.version.to_string()),
        notes: found.map(|(_, release)| release.notes.clone()).unwrap_or_default(),
        nodes: offer.versions().keys().map(ToString::to_string).collect(),
    }
}

/// Checks now, even if the daily check is off.
pub async fn check(control: &Control) -> OsUpdates {
    refresh(control, Some(Instant::now())).boxed().await;
    status(control)
}

/// Starts [`stage`] for the named node. The receiver gets only the outcome.
pub async fn start_staging(
    control: Arc<Control>,
    name: &str,
) -> Result<mpsc::Receiver<OsProgress>, ControlError> {
    let node = peer::find_node(&control, name)?;
    // The leader may have changed, or the node been down, since the client saw the offer.
    if !control.os_offer.borrow().is_known(node) {
        check(&control).await;
    }
    if control.os_offer.borrow().for_node(node).is_none() {
        return Err(ControlError::Conflict(format!("no OS update is offered for node {name}")));
    }
    let (sender, outcome) = mpsc::channel(1);
    bramble_threads::spawn(async move {
        let outcome = match stage(&control, node).await {
            Ok(version) => OsProgress::Staged { version },
            Err(error) => OsProgress::Failed(error.to_string()),
        };
        let _ = sender.send(outcome).await;
    });
    Ok(outcome)
}

/// Downloads the offered update to a node's inactive slot, and returns its version.
pub async fn stage(control: &Control, node: NodeId) -> Result<String, ControlError> {
    let lock = Arc::clone(&control.os_offer.borrow().staging);
    let _staging = lock.lock().await;
    let offered = control.os_offer.borrow().for_node(node).map(|(_, file)| file.clone());
    let offered = offered
        .ok_or_else(|| ControlError::Conflict("the update is no longer offered".to_owned()))?;
    let staged = async {
        match download(control, &offered).await {
            Ok(file) => super::stage(control, node, file).await,
            Err(cause) => {
                // A newer release may have replaced the file.
                check(control).await;
                Err(ControlError::Unavailable(format!("failed to download the OS update: {cause}")))
            }
        }
    };
    let staged = timeout(STAGING_TIMEOUT, staged.boxed()).await;
    staged.map_err(|_| ControlError::Unavailable("the OS update timed out".to_owned()))?
}

async fn follow(control: &Control) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    loop {
        sleep(PAUSE).await;
        let is_automatic = states.borrow_and_update().settings().checks_updates();
        refresh(control, None).boxed().await;
        let due = control.os_offer.borrow().check.due.filter(|_| is_automatic);
        let delay = due.map_or(SURVEY_INTERVAL, |due| due.duration_since(Instant::now()));
        if let Ok(changed) = timeout(delay.min(SURVEY_INTERVAL), states.changed()).await {
            changed?;
        }
    }
}

/// Follows the nodes and the settings, and fetches the index if that is due or was requested.
async fn refresh(control: &Control, requested_at: Option<Instant>) {
    let lock = Arc::clone(&control.os_offer.borrow().checking);
    let _checking = lock.lock().await;
    let due_channel = || {
        let check = &control.os_offer.borrow().check;
        let is_due = control.cluster.state().settings().checks_updates()
            && check.due.is_none_or(|due| due <= Instant::now());
        check.channel.clone().filter(|_| is_due || requested_at.is_some())
    };
    survey(control, requested_at.is_some() || due_channel().is_some()).await;
    let Some((source, url)) = due_channel() else { return };
    let trust = control
        .os_offer
        .borrow()
        .image(control.cluster.node)
        .map(|it| Trust::from_keys(&it.trusted_keys));
    // A request may have waited for another check.
    let left =
        CHECK_TIMEOUT.saturating_sub(requested_at.map(|at| at.elapsed()).unwrap_or_default());
    let result = timeout(left, fetch(control, source, url, trust)).await;
    let result = result.unwrap_or_else(|_| Err("the server did not respond in time".to_owned()));
    control.os_offer.send_modify(|offer| {
        if let Err(error) = &result
            && offer.check.error.as_ref() != Some(error)
        {
            warn!("failed to check for OS updates: {error}");
        }
        offer.check.record(result, Instant::now());
    });
}

/// Reads the OS of the nodes that are new or have changed their version, or of all nodes.
async fn survey(control: &Control, is_full: bool) {
    let state = control.cluster.state();
    let ready = state.task_nodes().filter(|node| node.status.state == NodeState::Ready);
    let nodes = Vec::from_iter(ready.map(|node| {
        let known = control.os_offer.borrow().systems.get(&node.id).cloned();
        (node.id, known.filter(|it| it.version == node.description.engine_version))
    }));
    let systems = join_all(nodes.into_iter().map(|(node, known)| async move {
        let current = match is_full || known.is_none() {
            true => timeout(STATUS_TIMEOUT, super::status(control, node).boxed()).await.ok(),
            false => None,
        };
        Some((node, current.and_then(Result::ok).or(known)?))
    }))
    .await;
    control.os_offer.send_modify(|offer| {
        offer.systems = systems.into_iter().flatten().collect();
        offer.select_channel(control.cluster.node, state.settings());
    });
}

async fn fetch(
    control: &Control,
    source: Source,
    url: String,
    trust: Option<Trust>,
) -> Result<Release, String> {
    let file = read(control, &url, Index::BYTES_MAX as u64).await?;
    // `[mqtt] updates` may name an update file, which each node verifies when it is staged.
    if source == Source::File
        && let Ok(header) = peek_head(&mut file.as_slice())
    {
        let boards = [(header.board, Download { url, content: None })].into();
        return Ok(Release { version: header.version, notes: String::new(), boards });
    }
    let trust = trust.ok_or("no node has a key to verify the update index")?;
    let Index { version, notes, boards } =
        Index::read(&file, &trust).map_err(|error| chain(&error))?;
    let (path, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    let directory = path.rsplit_once('/').map_or(path, |(directory, _)| directory);
    let boards = boards.into_iter().map(|(board, entry)| {
        let url = format!("{directory}/{}{query}", entry.file);
        (board, Download { url, content: Some(entry.content) })
    });
    Ok(Release { version, notes, boards: boards.collect() })
}

/// Holds the file in memory, so that a bad download never reaches a slot.
async fn download(
    control: &Control,
    Download { url, content }: &Download,
) -> Result<Archive, String> {
    let Some(content) = *content else { return open(control, url).await };
    let file = read(control, url, content.bytes).await?;
    let verified = bramble_threads::blocking(move || {
        let sha256 = digest(&SHA256, &file).as_ref().try_into().map(Digest::from_bytes);
        sha256.is_ok_and(|sha256| sha256 == content.sha256).then_some(file)
    });
    let file = verified.await.ok_or("the file does not match the hash in the update index")?;
    Ok(Box::new(Cursor::new(file)))
}

/// Reads at most one byte more than `limit`.
async fn read(control: &Control, url: &str, limit: u64) -> Result<Vec<u8>, String> {
    let mut body = open(control, url).await?.take(limit + 1);
    let mut file = Vec::with_capacity(usize::try_from(limit + 1).unwrap_or_default());
    body.read_to_end(&mut file).await.map_err(|error| chain(&error))?;
    Ok(file)
}

/// Errors omit URLs, because a configured one or a redirect may contain a token.
async fn open(control: &Control, url: &str) -> Result<Archive, String> {
    let response =
        control.images.registries().download(url).await.map_err(|error| match error {
            DownloadError::Address(_) => "invalid URL: expected http://host/path".to_owned(),
            DownloadError::Unreachable { source, .. } => {
                format!("cannot reach the server: {}", chain(&source))
            }
            DownloadError::Refused { status, .. } => format!("the server returned status {status}"),
        })?;
    Ok(Box::new(StreamReader::new(response.chunks())))
}
