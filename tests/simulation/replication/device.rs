//! A model of DRBD with a writer on top, and the safety checks.
//!
//! Like DRBD, it knows nothing of Raft: it reconnects and resynchronizes by itself, considers a stale
//! copy up to date, and continues alone if it loses a peer that is inconsistent.

use bramble_cluster::TaskState;
use bramble_planner::volumes::mirror::Link;

use super::{
    Weakening,
    history::Contents,
    site::{CopyIndex, Device, Generation, Host, Image, Replica, SIZES, Site, VOLUMES, volume_id},
};
use crate::{Violation, invariants::CheckResult};

impl Device {
    pub(super) fn is_frozen(&self) -> bool {
        self.is_primary && self.needs_peer && self.link != Link::InSync
    }

    const fn is_connected(&self) -> bool {
        matches!(self.link, Link::Resyncing | Link::InSync)
    }
}

impl Host {
    /// Kills the writer, and loses the volume's unflushed writes.
    pub(super) fn detach(&mut self, volume: usize) {
        let copy = &mut self.copies[volume];
        if let Some(image) = &mut copy.image {
            image.cached = image.flushed;
        }
        if copy.device.take().is_some_and(|device| device.is_primary) {
            self.kill_tasks();
        }
    }

    pub(super) fn cut_power(&mut self) {
        VOLUMES.for_each(|volume| self.detach(volume));
        self.kill_tasks();
    }

    /// Whether its disk returns errors.
    pub(super) fn is_failing(&self, now: u64) -> bool {
        now < self.failing_until.max(self.unplugged_until)
    }

    fn kill_tasks(&mut self) {
        for state in self.tasks.values_mut().filter(|it| **it == TaskState::Running) {
            *state = TaskState::Failed;
        }
    }
}

impl Replica {
    fn attached(&self) -> Option<(Device, Image)> {
        self.device.zip(self.image)
    }
}

impl Site {
    /// Every copy that both Raft and DRBD would promote has every acknowledged write on its disk.
    pub(super) fn check_copies(&self, volume: usize) -> CheckResult {
        let Some(replication) = &self.volume(volume).replication else { return Ok(()) };
        let is_listed =
            |host: &&Host| replication.is_in_sync(host.id) || replication.fallback == Some(host.id);
        let is_stale =
            |image: Image| image.is_consistent && !self.histories[volume].is_current(image.flushed);
        for host in self.hosts.iter().filter(is_listed) {
            if host.copies[volume].image.is_some_and(is_stale) {
                let text = format!("{} is listed as in sync, but is stale", host.id);
                return Err(Violation { invariant: "no_stale_promotion", text });
            }
        }
        Ok(())
    }

    pub(super) fn run_kernel(&mut self, copy_index @ (host, volume): CopyIndex) -> CheckResult {
        let has_writer = self.hosts[host].tasks.values().any(|it| *it == TaskState::Running);
        let Some((mut device, mut image)) = self.copy(copy_index).attached() else {
            let Some(plain) = self.copy(copy_index).plain.filter(|_| has_writer) else {
                return Ok(());
            };
            let written = self.write(copy_index, plain)?;
            self.copy(copy_index).plain = Some(written);
            return self.acknowledge(copy_index, written);
        };
        device.has_failed |= self.hosts[host].is_failing(self.now);
        if !device.has_failed
            && !self.hosts[host].hang.contains(&self.now)
            && self.random.percent(60)
        {
            image.flushed = image.cached;
        }
        let is_replicated = self.exchange(copy_index, &mut device, &mut image);
        if self.weakening == Some(Weakening::LateWaiting) && device.link == Link::InSync {
            let known = self.hosts[host].daemon.known.as_ref();
            let record =
                known.and_then(|it| it.0.volumes().get(volume_id(volume))?.replication.as_ref());
            device.needs_peer = record.is_none_or(|it| it.is_redundant());
        }
        if device.is_primary && !device.has_failed && !device.is_frozen() && has_writer {
            if !device.is_writing {
                (image.cached, device.is_writing) = (self.write(copy_index, image.cached)?, true);
            } else if image.flushed == image.cached && (is_replicated || !device.needs_peer) {
                device.is_writing = false;
                self.acknowledge(copy_index, image.flushed)?;
            }
        }
        *self.copy(copy_index) =
            Replica { device: Some(device), image: Some(image), ..*self.copy(copy_index) };
        Ok(())
    }

    /// Talks to the peer, and returns whether it has flushed everything.
    fn exchange(
        &mut self,
        (host, volume): CopyIndex,
        device: &mut Device,
        image: &mut Image,
    ) -> bool {
        let is_linked = |it: &Host| it.unlinked_until <= self.now;
        let copy_index = self
            .hosts
            .iter()
            .position(|it| it.id == device.peer && is_linked(it) && is_linked(&self.hosts[host]));
        let found = copy_index.and_then(|copy_index| {
            Some((copy_index, self.hosts[copy_index].copies[volume].attached()?))
        });
        let found = found.filter(|(_, (peer, _))| {
            let is_paired = match device.link {
                Link::StandAlone => false,
                Link::Connecting => peer.link == Link::Connecting,
                Link::Resyncing | Link::InSync => {
                    peer.is_connected() && peer.session == device.session
                }
            };
            is_paired && peer.peer == self.hosts[host].id && !peer.has_failed && !device.has_failed
        });
        let Some((copy_index, (mut peer, mut others))) = found else {
            if device.is_connected() && self.random.percent(20) {
                device.link = Link::Connecting;
            }
            return false;
        };
        let rank =
            |device: &Device, image: &Image| (device.is_primary, image.is_consistent, image.cached);
        let is_source = image.is_consistent && rank(device, image) >= rank(&peer, &others);
        match device.link {
            Link::Connecting if is_source => {
                self.handshake(volume, (device, image), (&mut peer, &mut others))
            }
            Link::Resyncing if is_source && self.random.percent(30 * SIZES[0] / SIZES[volume]) => {
                (others.cached, others.flushed, others.is_consistent) =
                    (image.cached, image.cached, true);
                (device.link, peer.link, device.needs_peer) = (Link::InSync, Link::InSync, true);
            }
            Link::InSync if device.is_primary => others.cached = image.cached,
            _ => {}
        }
        let copy = self.copy((copy_index, volume));
        (copy.device, copy.image) = (Some(peer), Some(others));
        device.link == Link::InSync && others.flushed == image.cached
    }

    fn handshake(
        &mut self,
        volume: usize,
        (source, ours): (&mut Device, &Image),
        (target, others): (&mut Device, &mut Image),
    ) {
        if others.generation == Generation::Newer && others.is_consistent && source.is_primary {
            // The other node sees only a broken connection, and keeps trying.
            source.link = Link::StandAlone;
            return;
        }
        let is_split = others.is_consistent
            && others.generation != Generation::Erased
            && !self.histories[volume].contains(ours.cached, others.cached);
        if target.is_primary || (is_split && !target.may_discard) {
            (source.link, target.link) = (Link::StandAlone, Link::StandAlone);
            return;
        }
        others.device_size = others.device_size.max(ours.device_size);
        others.is_consistent &= others.generation != Generation::Erased;
        others.generation = Generation::Own;
        others.is_consistent &= others.flushed == ours.cached && others.cached == ours.cached;
        source.needs_peer = others.is_consistent;
        let link = if others.is_consistent { Link::InSync } else { Link::Resyncing };
        let session = self.random.next_u64();
        for device in [source, target] {
            (device.link, device.session, device.may_discard) = (link, session, false);
        }
    }

    fn write(
        &mut self,
        copy_index @ (host, volume): CopyIndex,
        onto: Contents,
    ) -> Result<Contents, Violation> {
        // A fenced primary may still read old data, but cannot complete a write.
        if self.hosts[host].id == self.volume(volume).node {
            self.check_contents(copy_index, onto)?;
        }
        Ok(self.histories[volume].write(onto))
    }

    fn acknowledge(
        &mut self,
        copy_index @ (host, volume): CopyIndex,
        write: Contents,
    ) -> CheckResult {
        let (writer, primary) = (self.hosts[host].id, self.volume(volume).node);
        if writer != primary {
            let text = format!("{writer} completed a write after the claim of {primary}");
            return Err(Violation { invariant: "one_writer", text });
        }
        self.check_contents(copy_index, write)?;
        self.histories[volume].acknowledged = write;
        Ok(())
    }

    fn check_contents(&self, (host, volume): CopyIndex, contents: Contents) -> CheckResult {
        if self.histories[volume].is_current(contents) {
            return Ok(());
        }
        let text = format!(
            "the task on {} lacks write {}",
            self.hosts[host].id, self.histories[volume].acknowledged
        );
        Err(Violation { invariant: "no_lost_write", text })
    }
}
