//! The loop of one replicated volume: observe, decide, run one step.

mod gauges;
mod steps;

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::{
    NetworkMap, NodeId, Replication, ReplicationCommand, ReplicationSecret, ReplicationStep,
    RetiredCopy, Volume, VolumeCommand, VolumeId, chain,
};
use bramble_containers::LockedVolume;
use bramble_drbd::{Connection, Disk, Replica, Status};
use bramble_network::mesh::VolumeTunnel;
use bramble_planner::volumes::mirror::{
    Demand, Device, Image, Link, Memory, Observed, Step, next_step,
};
use futures_util::{FutureExt, future::BoxFuture};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tracing::{info, warn};

use self::gauges::Gauges;
use super::{
    local::{LocalCopy, Record},
    queue::Queue,
    status::{MirrorStatus, Mirrors},
};
use crate::Reconciler;

/// How often the device is observed. A frozen writer waits this long for the daemon to notice.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// An idle copy is observed in full only at one poll in this many, or when DRBD's state changes. That
/// takes dozens of system calls, on the threads that also send the node's heartbeats.
const IDLE_POLLS: u32 = 5;
/// The pause after a failure grows by [`POLL_INTERVAL`], up to this many times.
const BACKOFF_STEPS: u32 = 10;
/// After this, the outcome of a proposal is unknown and the step is decided again. It is short
/// because the lost peer may have been the leader, and grows with each failure to suit slow disks.
const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a node warns that it could not record an unverified claim.
const UNPRESERVED_WARNING: Duration = Duration::from_secs(86_400);
/// Each attempt to preserve a copy mounts it and counts its files.
const PRESERVE_PAUSE: Duration = Duration::from_secs(300);
const NO_RESPONSE: &str = "no response from a leader";

/// The error is a message for the operator.
type Outcome<T = ()> = Result<T, String>;

/// A failed attempt to preserve a stale copy.
struct Refusal {
    at: Instant,
    question: String,
}

/// A step that is running.
struct Job {
    step: Step,
    basis: Replication,
    started: Instant,
    work: BoxFuture<'static, Outcome>,
}

pub(super) struct Worker {
    node: Reconciler,
    mirrors: Mirrors,
    queue: Queue,
    id: VolumeId,
    name: String,
    minor: u16,
    local: LocalCopy,
    started: Instant,
    memory: Memory,
    /// The image's record, cached so that a stalled disk does not stall the loop. `None` if unread.
    record: Option<Option<Record>>,
    device: Option<Device>,
    gauges: Gauges,
    /// Whether containers are known to be admitted to the mount.
    is_confirmed: bool,
    endpoint: Option<SocketAddr>,
    /// Keeps restores and new containers out during a conversion.
    hold: Option<LockedVolume>,
    /// Whether the result of an export may be on the disk.
    may_have_export: bool,
    deleted: Option<RetiredCopy>,
    /// Set while the resync waits because this copy could not be preserved.
    refusal: Option<Refusal>,
    /// When this node took over without being able to tell the other to preserve its copy.
    unpreserved_at: Option<Instant>,
    /// The claim for which this node last proposed `Distrust`.
    distrusted_claim: Option<u64>,
    /// The number of failures in a row, and the last one.
    failures: u32,
    error: String,
}

/// The minor of a volume that a node has work for. Retired copies come first.
pub(super) fn minor_of(map: &NetworkMap, node: NodeId, id: VolumeId) -> Option<u16> {
    retired(map, node, id).map(|it| it.minor).or_else(|| {
        let replication = map.volumes.get(&id)?.replication.as_ref()?;
        // The image of a removed node may be here, if this node has joined again.
        let may_be_here = |holder: &NodeId| *holder == node || !map.nodes.contains_key(holder);
        replication.copies.keys().any(may_be_here).then_some(replication.minor)
    })
}

impl Worker {
    pub(super) fn new(
        node: Reconciler,
        mirrors: Mirrors,
        queue: Queue,
        id: VolumeId,
        name: String,
        minor: u16,
    ) -> Self {
        Self {
            local: LocalCopy::new(node.disk.engine.supervisor().layout(), id, minor),
            node,
            mirrors,
            queue,
            id,
            name,
            minor,
            started: Instant::now(),
            memory: Memory::default(),
            record: None,
            device: None,
            gauges: Gauges::default(),
            is_confirmed: false,
            endpoint: None,
            hold: None,
            may_have_export: true,
            deleted: None,
            refusal: None,
            unpreserved_at: None,
            distrusted_claim: None,
            failures: 0,
            error: String::new(),
        }
    }

    /// Runs until the node has no more work for this minor.
    pub(super) async fn run(mut self, mut maps: watch::Receiver<Arc<NetworkMap>>) -> VolumeId {
        let mut job = None;
        loop {
            let map = Arc::clone(&maps.borrow_and_update());
            let is_wanted = minor_of(&map, self.node.disk.node, self.id) == Some(self.minor);
            if !is_wanted && self.device.is_none() && job.is_none() {
                self.mirrors.set(self.id, None);
                self.queue.leave(self.id);
                return self.id;
            }
            match self.round(&map, &mut job).await {
                Ok(true) => continue,
                Ok(false) if job.is_none() => self.failures = 0,
                Ok(false) => {}
                Err(error) => {
                    if self.failures == 0 || error != self.error {
                        warn!(volume = self.name, error, "replication: step failed");
                    }
                    (self.failures, self.error) = (BACKOFF_STEPS.min(self.failures + 1), error);
                }
            }
            let is_idle = job.is_none() && self.failures == 0;
            tokio::select! {
                Ok(()) = maps.changed() => {}
                () = sleep(POLL_INTERVAL * self.failures.max(1)), if !is_idle => {}
                () = wait_for_change(&self.local.replica, self.device), if is_idle => {}
            }
        }
    }

    /// Returns whether a step was completed.
    async fn round(&mut self, map: &NetworkMap, job: &mut Option<Job>) -> Outcome<bool> {
        if let Some(outcome) = job.as_mut().and_then(|it| (&mut it.work).now_or_never()) {
            return job.take().map_or(Ok(false), |done| self.finish(&done, outcome));
        }
        let node = self.node.disk.node;
        self.observe_device()?;
        let retired = retired(map, node, self.id).filter(|it| it.minor == self.minor);
        if let Some(retired) = retired.filter(|_| job.is_none()) {
            return self.retire(map, retired).await.map(|()| false);
        }
        let volume = map.volumes.get(&self.id).filter(|_| retired.is_none());
        let Some((volume, replication)) =
            volume.and_then(|it| Some((it, it.replication.as_ref()?)))
        else {
            self.kill_users().await;
            return self.spawn(LocalCopy::down).await.map(|()| false);
        };

        if !self.is_confirmed && volume.node == node && replication.is_mounted {
            self.is_confirmed =
                self.local.directory.confirm(replication.claimed).map_err(|error| chain(&error))?;
        }
        let is_stuck = self.device.is_some_and(|it| it.is_frozen || it.has_failed);
        if replication.is_serving() && job.is_none() && !is_stuck {
            self.end_conversion(replication.epoch).await?;
        }
        let peer = replication.peer_of(node).and_then(|(peer, _)| map.nodes.get(&peer));
        let address = peer.and_then(|it| it.addresses.first());
        let endpoint = address.map(|it| SocketAddr::new(it.ip(), replication.port()));
        if endpoint.is_some() && std::mem::replace(&mut self.endpoint, endpoint) != endpoint {
            self.memory.forget_peer();
        }
        let observed = Observed {
            image: self.image(replication).await?,
            now: self.started.elapsed(),
            device: self.device,
            is_busy: job.is_some(),
            secret: ReplicationSecret(random()?),
            stall: self.mirrors.stall(),
            used_percent: self.gauges.usage.map_or(0, |usage| usage.percent),
        };
        let step = next_step(node, volume, &observed, &mut self.memory);
        let step = step.filter(|it| endpoint.is_some() || !matches!(it, Step::Connect { .. }));
        let is_pausing =
            self.refusal.as_ref().is_some_and(|last| last.at.elapsed() < PRESERVE_PAUSE);
        let step = step.filter(|step| !is_pausing || *step != Step::Preserve);
        let step = step.filter(|step| job.is_none() || !step.is_slow());
        let running = job.as_ref().map(|job| &job.step);
        let has_turn = self.has_turn(map, volume, running, step.as_ref());
        let Some(step) = step.filter(|_| has_turn) else {
            return self.adopt(replication, observed.image).await.map(|()| false);
        };
        let started = Instant::now();
        let work = self.start(&step, volume, replication).await;
        let work = work.unwrap_or_else(|error| std::future::ready(Err(error)).boxed());
        let mut new = Job { step, basis: replication.clone(), started, work };
        if new.step.is_slow() {
            *job = Some(new);
            return Ok(false);
        }
        let outcome = (&mut new.work).await;
        self.finish(&new, outcome)
    }

    /// Tells the node's other copies about this one's bulk work, and returns whether `next` may run.
    fn has_turn(
        &self,
        map: &NetworkMap,
        volume: &Volume,
        running: Option<&Step>,
        next: Option<&Step>,
    ) -> bool {
        let volumes = map.volumes.values().map(|other| &**other);
        self.queue.admit(self.id, Demand::of(volume, self.device, running, next, volumes))
    }

    fn finish(
        &mut self,
        Job { step, basis, started, .. }: &Job,
        outcome: Outcome,
    ) -> Outcome<bool> {
        // A slow leader must not use up the attempts. `Mounted` would have to wait for it too.
        let is_unanswered_distrust = *step == Step::Propose(ReplicationStep::Distrust)
            && outcome.as_ref().is_err_and(|error| error == NO_RESPONSE);
        if !is_unanswered_distrust {
            self.memory.record(step, basis, outcome.clone(), self.started.elapsed());
        }
        if matches!(step, Step::Import | Step::Create | Step::Enlarge(_))
            || (*step == Step::Attach && outcome.is_err())
        {
            self.record = None;
        }
        self.track_preservation(step, basis, &outcome);
        if matches!(step, Step::Resize(_)) {
            self.gauges = Gauges::default();
        }
        outcome.map_err(|error| format!("cannot {}: {error}", steps::describe(step)))?;
        let (epoch, took) = (basis.epoch, started.elapsed());
        info!(volume = self.name, epoch, ?took, "replication: {}", steps::describe(step));
        Ok(true)
    }

    /// Warns if a resync from an unverified copy waits for consent, or will leave nothing in the trash.
    fn track_preservation(&mut self, step: &Step, basis: &Replication, outcome: &Outcome) {
        if *step == Step::Propose(ReplicationStep::Distrust) {
            self.distrusted_claim = Some(basis.claimed);
        }
        let is_unrecorded = matches!(step, Step::Propose(ReplicationStep::Mounted(_)))
            && self.distrusted_claim == Some(basis.claimed)
            && !basis.is_claim_unverified();
        match (step, outcome) {
            (Step::Preserve, Err(error)) => {
                let primary =
                    basis.peer_of(self.node.disk.node).map_or("", |(_, copy)| &copy.hostname);
                // A long warning is truncated, so the command precedes the cause.
                let question = format!(
                    "run `bramble volume repair {} --keep {primary}` if that unverified copy may \
                     overwrite this one, whose files cannot go to the trash: {error}",
                    self.name
                );
                self.refusal = Some(Refusal { at: Instant::now(), question });
            }
            (Step::Preserve | Step::Connect { .. } | Step::Mount { .. }, _) => self.refusal = None,
            _ => {}
        }
        if is_unrecorded {
            self.unpreserved_at = Some(Instant::now());
        }
    }

    fn observe_device(&mut self) -> Outcome {
        let status = self.local.replica.status().map_err(|error| chain(&error))?;
        let device = status.as_ref().map(device);
        if std::mem::replace(&mut self.device, device) != device {
            info!(volume = self.name, "replication: the device is {}", summary(status.as_ref()));
        }
        let error = if self.failures == BACKOFF_STEPS { self.error.clone() } else { String::new() };
        match device.is_some_and(|it| it.is_primary && !it.has_failed) {
            true => self.gauges.update(&self.local.replica),
            false => self.gauges = Gauges::default(),
        }
        let status = MirrorStatus::new(status.as_ref(), self.gauges.usage, self.gauges.stall());
        let error = self.refusal.as_ref().map_or(error, |refusal| refusal.question.clone());
        let is_unpreserved =
            self.unpreserved_at.is_some_and(|time| time.elapsed() < UNPRESERVED_WARNING);
        self.mirrors.set(self.id, Some(MirrorStatus { error, is_unpreserved, ..status }));
        Ok(())
    }

    async fn image(&mut self, replication: &Replication) -> Outcome<Option<Image>> {
        if self.record.is_none() {
            self.record = Some(self.spawn(LocalCopy::image).await?);
        }
        let placed = replication.copies.get(&self.node.disk.node).map(|it| it.placed);
        // The result of an earlier import lacks what was written since.
        let is_valid = |it: &&Record| replication.is_imported() || Some(it.placed) == placed;
        Ok(self.record.iter().flatten().find(is_valid).map(|it| Image { id: it.id, size: it.size }))
    }

    async fn end_conversion(&mut self, epoch: u64) -> Outcome {
        if self.may_have_export {
            let name = self.name.clone();
            let is_removed = self.spawn(move |it| Ok(it.directory.cancel_export(&name, epoch)?));
            self.may_have_export = !is_removed.await?;
        }
        self.hold = None;
        Ok(())
    }

    /// Offers an image that the catalog lists under this node's previous ID.
    async fn adopt(&self, replication: &Replication, image: Option<Image>) -> Outcome {
        let (node, copies) = (self.node.disk.node, &replication.copies);
        let is_listed = |image: &Image| copies.values().any(|it| it.id == Some(image.id));
        let Some(image) = image.filter(|it| is_listed(it) && !copies.contains_key(&node)) else {
            return Ok(());
        };
        let step = ReplicationStep::Register { node, copy: image.id, size: image.size };
        self.propose(step.at(self.id, replication.epoch)).await
    }

    async fn retire(&mut self, map: &NetworkMap, retired: RetiredCopy) -> Outcome {
        self.queue.leave(self.id);
        if self.deleted == Some(retired) {
            return Ok(());
        }
        let is_plain = |it: &Volume| !it.replication.as_ref().is_some_and(Replication::is_imported);
        let volume = map.volumes.get(&self.id);
        let continues_here = volume.is_some_and(|it| it.node == retired.node && is_plain(it));
        self.kill_users().await;
        (self.memory, self.record) = (Memory::default(), None);
        let name = self.name.clone();
        let deleted = self.spawn(move |it| it.retire(&name, retired.placed, continues_here)).await;
        deleted.map_err(|error| format!("cannot delete the image: {error}"))?;
        VolumeTunnel::close(self.minor).await.map_err(|error| chain(&error))?;
        (self.hold, self.device) = (None, None);
        self.node.disk.engine.supervisor().recheck_volumes();
        self.propose(VolumeCommand::Replication(ReplicationCommand::Deleted(retired))).await?;
        info!(volume = self.name, "replication: deleted the image");
        self.deleted = Some(retired);
        Ok(())
    }

    fn propose(&self, command: VolumeCommand) -> BoxFuture<'static, Outcome> {
        propose(&self.node, command, self.failures)
    }
}

/// Returns when DRBD's state differs from `known`, or after [`IDLE_POLLS`].
async fn wait_for_change(replica: &Replica, known: Option<Device>) {
    let Device { is_mounted, has_failed, bytes, .. } = known.unwrap_or_default();
    for _ in 0..IDLE_POLLS {
        sleep(POLL_INTERVAL).await;
        let Ok(status) = replica.drbd_status() else { return };
        let current =
            status.map(|status| Device { is_mounted, has_failed, bytes, ..device(&status) });
        if current != known {
            return;
        }
    }
}

fn propose(
    node: &Reconciler,
    command: VolumeCommand,
    failures: u32,
) -> BoxFuture<'static, Outcome> {
    let response = timeout(PROPOSAL_TIMEOUT * (failures + 1), (node.propose)(command));
    response.map(|it| it.unwrap_or_else(|_| Err(NO_RESPONSE.to_owned()))).boxed()
}

fn retired(map: &NetworkMap, node: NodeId, id: VolumeId) -> Option<RetiredCopy> {
    map.survey.as_ref()?.retired.iter().find(|it| (it.node, it.volume) == (node, id)).copied()
}

fn device(status: &Status) -> Device {
    Device {
        is_primary: status.is_primary,
        is_mounted: status.is_mounted,
        is_frozen: status.is_frozen,
        is_up_to_date: status.disk == Disk::UpToDate,
        is_inconsistent: status.disk == Disk::Inconsistent,
        has_failed: status.has_disk_failed,
        is_verifying: status.is_verifying,
        differing_bytes: if status.is_in_sync() { status.out_of_sync_bytes } else { 0 },
        bytes: status.bytes,
        link: match status.connection {
            Connection::StandAlone => Link::StandAlone,
            Connection::Connecting => Link::Connecting,
            _ if status.is_in_sync() => Link::InSync,
            Connection::Resyncing | Connection::Connected => Link::Resyncing,
        },
    }
}

fn summary(status: Option<&Status>) -> String {
    let Some(it) = status else { return "detached".to_owned() };
    let role = if it.is_primary { "primary" } else { "secondary" };
    let flags = [
        (it.is_mounted, ", mounted"),
        (it.is_frozen, ", frozen"),
        (it.has_disk_failed, ", failed"),
    ];
    let flags: String = flags.iter().filter(|flag| flag.0).map(|flag| flag.1).collect();
    format!("{role}, {:?}, {:?}/{:?}{flags}", it.connection, it.disk, it.peer_disk)
}

fn random() -> Outcome<[u8; 16]> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map(|()| bytes).map_err(|error| error.to_string())
}
