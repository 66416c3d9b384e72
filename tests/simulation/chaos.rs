//! Injects and heals faults in power, network links, daemons, leaders and SD cards.

use std::collections::BTreeMap;

use bramble_cluster::OnPartition;

use super::{
    invariants::CheckResult,
    leadership::snapshot_round_trip,
    node::{Agent, Container, Effect, NodeIndex, Replica},
    world::{Event, World, node},
};

/// [`bramble_planner::timing::SUPERVISOR_KILL_AFTER`], in milliseconds.
const SUPERVISOR_KILL_AFTER: u64 =
    bramble_planner::timing::SUPERVISOR_KILL_AFTER.as_millis() as u64;

/// The partition that all nodes share in a healthy network.
const MAIN_PARTITION: u32 = 0;

impl World {
    pub(super) fn inject_fault(&mut self) -> CheckResult {
        if self.is_healing {
            return Ok(());
        }
        let delay = self.random.wait(self.conditions.fault_interval);
        self.schedule_in(delay, Event::InjectFault);
        let node_index = self.random.index(self.nodes.len());
        match self.random.between(0, 99) {
            0..15 => {
                let milliseconds = self.random.between(50, 1_400);
                self.isolate(node_index, milliseconds);
            }
            15..35 => {
                let milliseconds = self.random.between(1_400, 60_000);
                self.isolate(node_index, milliseconds);
            }
            35..38 => self.cut_all_power(),
            38..55 => {
                self.power_off(node_index);
                let delay = self.random.between(500, 60_000);
                self.schedule_in(delay, Event::PowerOn(node_index));
            }
            55..63 => self.crash(node_index),
            63..70 => self.hang(node_index),
            70..82 => return self.depose(),
            82..90 => self.split_network(),
            90..97 => self.shut_down(node_index),
            _ => self.replace_card(node_index),
        }
        Ok(())
    }

    /// Every node loses power, and they return one by one.
    fn cut_all_power(&mut self) {
        for node_index in 0..self.nodes.len() {
            self.power_off(node_index);
            let delay = self.random.between(500, 40_000);
            self.schedule_in(delay, Event::PowerOn(node_index));
        }
    }

    fn isolate(&mut self, node_index: NodeIndex, milliseconds: u64) {
        let partition = self.new_partition();
        self.move_to(node_index, partition);
        self.schedule_in(milliseconds, Event::Move { node_index, partition: MAIN_PARTITION });
    }

    /// Partitions the network temporarily.
    fn split_network(&mut self) {
        let partition = self.new_partition();
        let milliseconds = self.random.between(500, 30_000);
        for node_index in 0..self.nodes.len() {
            if self.random.percent(40) {
                self.move_to(node_index, partition);
                self.schedule_in(
                    milliseconds,
                    Event::Move { node_index, partition: MAIN_PARTITION },
                );
            }
        }
    }

    fn new_partition(&mut self) -> u32 {
        u32::try_from(self.consensus.next_number() % 1_000_000).expect("the value fits a u32") + 1
    }

    pub(super) fn move_to(&mut self, node_index: NodeIndex, partition: u32) {
        self.trace(|| format!("node {node_index} is in partition {partition}"));
        self.change_links(|world| world.nodes[node_index].partition = partition);
    }

    pub(super) fn power_off(&mut self, node_index: NodeIndex) {
        self.trace(|| format!("node {node_index} loses power"));
        self.change_links(|world| {
            world.stop_daemon(node_index);
            let node = &mut world.nodes[node_index];
            node.is_powered = false;
            node.boot_count += 1;
            node.containers = BTreeMap::new();
            node.agent = Agent::default();
        });
    }

    pub(super) fn power_on(&mut self, node_index: NodeIndex) {
        if self.nodes[node_index].is_powered {
            return;
        }
        self.nodes[node_index].is_powered = true;
        let daemon_epoch = self.nodes[node_index].daemon_epoch;
        let delay = self.random.between(100, 3_000);
        self.schedule_in(delay, Event::DaemonUp { node_index, daemon_epoch });
    }

    pub(super) fn crash(&mut self, node_index: NodeIndex) {
        if !self.nodes[node_index].is_up {
            return;
        }
        self.trace(|| format!("the daemon of node {node_index} crashes"));
        self.kill_daemon(node_index, 3_000);
        for leadership in self.consensus.leaderships.values_mut() {
            if let Some(contact) = leadership.contacts.get_mut(&node_index) {
                contact.is_connected = false;
            }
        }
    }

    /// Hangs a daemon. Its connections stay open until the supervisor kills it.
    fn hang(&mut self, node_index: NodeIndex) {
        if self.nodes[node_index].is_up {
            self.trace(|| format!("the daemon of node {node_index} hangs"));
            self.kill_daemon(node_index, 20_000);
        }
    }

    /// Stops a daemon. The supervisor restarts it within `max_delay` milliseconds.
    fn kill_daemon(&mut self, node_index: NodeIndex, max_delay: u64) {
        self.change_links(|world| world.stop_daemon(node_index));
        let node = &mut self.nodes[node_index];
        node.leased_at = node.agent.confirmed_at;
        let (boot_count, daemon_epoch) = (node.boot_count, node.daemon_epoch);
        self.schedule_in(1, Event::LeaseEnd { node_index, boot_count });
        let delay = self.random.between(50, max_delay);
        self.schedule_in(delay, Event::DaemonUp { node_index, daemon_epoch });
    }

    /// The supervisor kills `on_partition: stop` tasks, unless a daemon has renewed the lease.
    pub(super) fn expire_lease(&mut self, node_index: NodeIndex, boot_count: u64) {
        let confirmed_at = self.confirmed_at(node_index);
        let node = &self.nodes[node_index];
        if node.boot_count != boot_count || confirmed_at > node.leased_at {
            return;
        }
        let end = node.leased_at.unwrap_or_default() + SUPERVISOR_KILL_AFTER;
        if self.now < end {
            return self.schedule(end, Event::LeaseEnd { node_index, boot_count });
        }
        let is_exclusive = |it: &Container| it.spec.on_partition == OnPartition::Stop;
        let exclusive = node.containers.iter().filter(|(_, container)| is_exclusive(container));
        let (exclusive, daemon_epoch) =
            (exclusive.map(|(id, _)| *id).collect::<Vec<_>>(), node.daemon_epoch);
        for task in exclusive {
            let effect = Effect::Ended { exit_code: 137 };
            let delay = self.random.between(1, 80);
            self.schedule_in(
                delay,
                Event::Effect { node_index, boot_count, daemon_epoch, task, effect },
            );
        }
    }

    fn stop_daemon(&mut self, node_index: NodeIndex) {
        let node = &mut self.nodes[node_index];
        node.is_up = false;
        node.daemon_epoch += 1;
        node.wake_at = None;
        node.agent.session = None;
        if let Some(term) = self.consensus.term_of(node_index) {
            self.consensus.leaderships.remove(&term);
        }
    }

    pub(super) fn daemon_up(&mut self, node_index: NodeIndex, daemon_epoch: u64) {
        let node = &self.nodes[node_index];
        if node.daemon_epoch != daemon_epoch || !node.is_powered || node.is_up {
            return;
        }
        let has_record = self.random.percent(50);
        let reloads_snapshot = self.random.percent(20);
        self.change_links(|world| {
            let node = &mut world.nodes[node_index];
            node.start_daemon(has_record, world.now);
            // A voter that restarts reads its snapshot and its log.
            if let Some(replica) = node.replica.as_mut().filter(|_| reloads_snapshot) {
                *replica =
                    Replica { state: snapshot_round_trip(&replica.state), is_applying: false };
            }
        });
    }

    /// Forces a spurious leader change.
    fn depose(&mut self) -> CheckResult {
        let Some((_, leader, _)) = self.leader() else { return Ok(()) };
        let candidates: Vec<NodeIndex> = (0..self.nodes.len())
            .filter(|node_index| *node_index != leader && self.has_quorum(*node_index))
            .collect();
        if candidates.is_empty() {
            return Ok(());
        }
        let node_index = self.random.pick(&candidates);
        self.become_leader(node_index)
    }

    /// Shuts a node down gracefully and restarts it later.
    fn shut_down(&mut self, node_index: NodeIndex) {
        let Some(session) =
            self.nodes[node_index].agent.session.filter(|_| self.has_live_session(node_index))
        else {
            return;
        };
        self.trace(|| format!("node {node_index} announces its shutdown"));
        let leadership = self.consensus.leaderships.get_mut(&session.term);
        if let Some(contact) = leadership.and_then(|it| it.contacts.get_mut(&node_index)) {
            contact.is_leaving = true;
        }
        self.wake_leader(session.term, 5);
        let delay = self.random.between(1_000, 15_000);
        let off = delay + self.random.between(500, 20_000);
        let daemon_epoch = self.nodes[node_index].daemon_epoch;
        self.schedule_in(delay, Event::PowerOff { node_index, daemon_epoch });
        self.schedule_in(off, Event::PowerOn(node_index));
    }

    /// Replaces a node's SD card, so that it returns blank with a new ID. Skipped if the quorum
    /// needs it.
    pub(super) fn replace_card(&mut self, node_index: NodeIndex) {
        let id = self.nodes[node_index].id;
        let voters = &self.consensus.voters;
        let others = self.nodes.iter().filter(|it| it.id != id && voters.contains(&it.id)).count();
        if voters.contains(&id) && others * 2 <= voters.len() {
            return;
        }
        self.trace(|| format!("node {node_index} gets a blank SD card"));
        self.power_off(node_index);
        let old = &self.nodes[node_index];
        self.checkers.history.destroyed.extend(old.disk.0.values().map(|stored| stored.lineage));
        let (partition, skew, resources) = (old.partition, old.skew, old.resources);
        let (boot_count, daemon_epoch) = (old.boot_count, old.daemon_epoch);
        let fresh = node(&mut self.random);
        let fresh = super::node::SimulatedNode {
            partition,
            skew,
            resources,
            boot_count,
            daemon_epoch,
            ..fresh
        };
        self.nodes[node_index] = fresh;
        let delay = self.random.between(500, 10_000);
        self.schedule_in(delay, Event::PowerOn(node_index));
    }

    /// Stops injecting faults and heals the existing ones.
    pub(super) fn heal(&mut self) {
        self.trace(|| "all faults are healed".to_owned());
        self.is_healing = true;
        for node_index in 0..self.nodes.len() {
            self.power_on(node_index);
        }
        // Cancel announced shutdowns.
        for leadership in self.consensus.leaderships.values_mut() {
            leadership.contacts.values_mut().for_each(|contact| contact.is_leaving = false);
        }
        self.change_links(|world| {
            for node in &mut world.nodes {
                node.partition = MAIN_PARTITION;
            }
        });
    }
}
