//! Runs the planner's steps.

use std::{io, path::PathBuf, thread, time::Duration};

use bramble_cluster::{CopyId, Replication, ReplicationStep, Volume, chain, managed_size};
use bramble_containers::footprint;
use bramble_drbd::Link;
use bramble_network::mesh::VolumeTunnel;
use bramble_planner::volumes::mirror::Step;
use futures_util::{FutureExt, future::BoxFuture};
use tokio::{sync::oneshot, time::timeout};

use super::{Outcome, Worker, propose, random};
use crate::{
    disk::DiskError,
    mirror::{
        local::{CopyError, LocalCopy, Record},
        preservation::preserve,
    },
};

const SIGKILL: i32 = 9;
/// Finding a volume's users resolves their mounts, which can block while it is frozen.
const USERS_TIMEOUT: Duration = Duration::from_secs(2);

impl Worker {
    /// Starts a step, and returns its eventual outcome.
    pub(super) async fn start(
        &mut self,
        step: &Step,
        volume: &Volume,
        replication: &Replication,
    ) -> Outcome<BoxFuture<'static, Outcome>> {
        let copy = volume.copy.clone();
        Ok(match step.clone() {
            Step::Propose(step) => self.propose(step.at(self.id, replication.epoch)),
            Step::Import => {
                let source = self.source(replication).await?;
                self.lock(replication.source.is_some().then(|| source.clone())).await?;
                let record = self.new_record(replication)?;
                self.spawn_bulk(move |local| local.import(&copy, &source, &record))
            }
            Step::Measure => {
                // If the files cannot be found, the import reports the error.
                let source = self.source(replication).await.unwrap_or_default();
                let bytes = self.spawn_bulk(move |_| Ok(footprint(&source, || true))).await?;
                self.propose(
                    ReplicationStep::Fit(managed_size(bytes)).at(self.id, replication.epoch),
                )
            }
            Step::Create => {
                let record = self.new_record(replication)?;
                self.spawn_bulk(move |local| local.create(&record))
            }
            Step::Attach => self.spawn(move |it| it.attach(&copy)),
            Step::Connect { peer, discard } => {
                let link = self.open_tunnel(replication, peer, discard).await?;
                self.spawn(move |it| it.connect(&link))
            }
            Step::Disconnect => self.spawn(|it| Ok(it.replica.disconnect()?)),
            Step::Resume => self.spawn(|it| Ok(it.replica.resume_alone()?)),
            Step::Mount { force } => {
                self.is_confirmed = false;
                let claim = replication.claimed;
                self.spawn(move |it| it.mount(&copy, claim, force))
            }
            Step::Release => {
                self.stop_users().await?;
                self.spawn(LocalCopy::release)
            }
            Step::Down => {
                self.kill_users().await;
                self.spawn(LocalCopy::down)
            }
            Step::Reset => self.spawn(|it| Ok(it.replica.reset()?)),
            Step::Enlarge(size) => self.spawn(move |it| it.enlarge(size)),
            Step::Resize(size) => self.spawn(move |it| match it.replica.grow(size)? {
                true => Ok(()),
                false => Err(io::Error::other("the volume is frozen").into()),
            }),
            Step::DropCache => self.spawn(|it| Ok(it.replica.drop_cache()?)),
            Step::Verify => self.spawn(|it| Ok(it.replica.verify()?)),
            Step::Report => self.report(replication.epoch),
            Step::Preserve => {
                let claim = replication.claimed;
                self.spawn_bulk(move |local| preserve(local, &copy, claim))
            }
            Step::Export => {
                self.lock(None).await?;
                self.may_have_export = true;
                let epoch = replication.epoch;
                self.spawn_bulk(move |local| Ok(local.export(&copy.name, epoch)?))
            }
        })
    }

    fn source(&self, replication: &Replication) -> BoxFuture<'static, Outcome<PathBuf>> {
        let (name, path) = (self.name.clone(), replication.source.clone());
        self.spawn(move |it| it.source(&name, path.as_deref()))
    }

    fn report(&self, epoch: u64) -> BoxFuture<'static, Outcome> {
        let bytes = self.device.map_or(0, |device| device.differing_bytes);
        let found = self.spawn(move |it| Ok((bytes > 0).then(|| it.mismatch(bytes))));
        let (node, id, failures) = (self.node.clone(), self.id, self.failures);
        async move {
            let step = ReplicationStep::Verified(found.await?);
            propose(&node, step.at(id, epoch), failures).await
        }
        .boxed()
    }

    /// Starts blocking work on a new thread.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce(&LocalCopy) -> Result<T, CopyError> + Send + 'static,
    ) -> BoxFuture<'static, Outcome<T>> {
        let (local, (sender, result)) = (self.local.clone(), oneshot::channel());
        let thread = thread::Builder::new().name("mirror".to_owned());
        let thread = thread.spawn(move || drop(sender.send(work(&local))));
        async move {
            thread.map_err(|error| format!("cannot start a thread: {error}"))?;
            result.await.map_err(|error| chain(&error))?.map_err(|error| chain(&error))
        }
        .boxed()
    }

    /// As [`Self::spawn`], at a low priority, which the thread's programs and threads inherit.
    fn spawn_bulk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&LocalCopy) -> Result<T, CopyError> + Send + 'static,
    ) -> BoxFuture<'static, Outcome<T>> {
        self.spawn(move |local| {
            bramble_durable::paced::lower_priority();
            work(local)
        })
    }

    /// Does not wait for them to exit: they cannot while the device is frozen.
    pub(super) async fn kill_users(&self) {
        // Otherwise the name may belong to a plain volume.
        if !self.device.is_some_and(|it| it.is_primary) {
            return;
        }
        let supervisor = self.node.disk.engine.supervisor();
        let users = timeout(USERS_TIMEOUT, supervisor.volume_users(&self.name, None)).await;
        for id in users.unwrap_or_default() {
            match supervisor.signal(id, SIGKILL).await {
                Ok(()) => {
                    tracing::warn!(volume = self.name, %id, "replication: killed a container")
                }
                Err(error) => tracing::debug!(%id, %error, "failed to kill a container"),
            }
        }
    }

    /// Stops standalone containers, and fails until none runs. The leader has stopped the tasks.
    async fn stop_users(&self) -> Outcome {
        let supervisor = self.node.disk.engine.supervisor();
        let users = timeout(USERS_TIMEOUT, supervisor.volume_users(&self.name, None)).await;
        let users = users.map_err(|error| chain(&error))?;
        for id in &users {
            supervisor.stop(*id, None).await.map_err(|error| chain(&error))?;
        }
        if users.is_empty() { Ok(()) } else { Err("a container still uses it".to_owned()) }
    }

    async fn lock(&mut self, directory: Option<PathBuf>) -> Outcome {
        let engine = &self.node.disk.engine;
        let hold = match self.hold.take() {
            Some(hold) => hold,
            None => engine
                .supervisor()
                .reserve_volume(&self.name, directory)
                .await
                .map_err(|it| chain(&it))?,
        };
        if engine.volume_users().contains_key(&self.name) || !hold.users().await.is_empty() {
            return Err(DiskError::InUse(self.name.clone()).to_string());
        }
        self.hold = Some(hold);
        Ok(())
    }

    fn new_record(&self, replication: &Replication) -> Outcome<Record> {
        let copy = replication.copies.get(&self.node.disk.node).ok_or("no copy belongs here")?;
        let id = CopyId::from_random(u128::from_le_bytes(random()?));
        Ok(Record { id, name: self.name.clone(), placed: copy.placed, size: replication.size })
    }

    async fn open_tunnel(
        &self,
        replication: &Replication,
        peer: CopyId,
        discard_local: bool,
    ) -> Outcome<Link> {
        let own = self.record.iter().flatten().next().ok_or("the image is missing")?.id;
        let endpoint = self.endpoint.ok_or("the other node has no address")?;
        let Replication { minor, secret, .. } = *replication;
        let tunnel = VolumeTunnel { minor, secret, own, peer, endpoint };
        let [local, peer] = tunnel.open().await.map_err(|error| chain(&error))?;
        Ok(Link {
            local,
            peer,
            secret: tunnel.password(),
            discard_local,
            is_wireless: is_wireless(),
            can_verify: replication.integrity.is_some(),
        })
    }
}

/// A step as a verb phrase.
pub(super) fn describe(step: &Step) -> String {
    let text = match step {
        Step::Propose(ReplicationStep::Fail { reason, .. }) => {
            return format!("report a failed copy ({reason})");
        }
        Step::Propose(ReplicationStep::Abort(reason)) => return format!("abort ({reason})"),
        Step::Propose(step) => {
            let name: String =
                format!("{step:?}").chars().take_while(char::is_ascii_alphabetic).collect();
            return format!("commit {name}");
        }
        Step::Import => "import the files",
        Step::Create => "create the image",
        Step::Attach => "attach the image",
        Step::Connect { .. } => "connect",
        Step::Disconnect => "disconnect",
        Step::Resume => "resume alone",
        Step::Mount { .. } => "promote and mount",
        Step::Release => "unmount",
        Step::Down => "detach",
        Step::Reset => "reset the copy",
        Step::Enlarge(_) => "enlarge the image",
        Step::Resize(_) => "grow the file system",
        Step::Measure => "measure the files",
        Step::Export => "export the files",
        Step::DropCache => "drop the image's cache",
        Step::Verify => "start a verification",
        Step::Report => "report the verification",
        Step::Preserve => "copy the files to the trash",
    };
    text.to_owned()
}

/// Whether this node has no wired link up, but a wireless one.
fn is_wireless() -> bool {
    let interfaces = std::fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    let physical = interfaces.map(|it| it.path()).filter(|it| it.join("device").exists());
    let up =
        physical.filter(|it| std::fs::read(it.join("operstate")).is_ok_and(|it| it == b"up\n"));
    up.map(|it| it.join("phy80211").exists()).min().unwrap_or(false)
}
