//! Injects and heals faults in power, network links, daemons, leaders and SD cards.

use std::collections::BTreeMap;

use bramble_cluster::OnPartition;

use super::{
    invariants::Verdict,
    leading::copied,
    node::{Agent, Container, Effect, Place, Replica},
    world::{Event, World, node},
};

/// [`bramble_planner::timing::SUPERVISOR_KILL_AFTER`], in milliseconds.
const SUPERVISOR_KILL_AFTER: u64 =
    bramble_planner::timing::SUPERVISOR_KILL_AFTER.as_millis() as u64;

/// The partition that all nodes share in a healthy network.
const WHOLE: u32 = 0;

impl World {
    pub(super) fn disturb(&mut self) -> Verdict {
        if self.is_healing {
            return Ok(());
        }
        let delay = self.random.wait(self.conditions.disturbance);
        self.schedule_in(delay, Event::Disturb);
        let place = self.random.index(self.nodes.len());
        match self.random.between(0, 99) {
            0..15 => {
                let milliseconds = self.random.between(50, 1_400);
                self.cut(place, milliseconds);
            }
            15..35 => {
                let milliseconds = self.random.between(1_400, 60_000);
                self.cut(place, milliseconds);
            }
            35..38 => self.cut_all_power(),
            38..55 => {
                self.power_off(place);
                let delay = self.random.between(500, 60_000);
                self.schedule_in(delay, Event::PowerOn(place));
            }
            55..63 => self.crash(place),
            63..70 => self.hang(place),
            70..82 => return self.depose(),
            82..90 => self.split(),
            90..97 => self.leave(place),
            _ => self.replace_card(place),
        }
        Ok(())
    }

    /// Every node loses power, and they return one by one.
    fn cut_all_power(&mut self) {
        for place in 0..self.nodes.len() {
            self.power_off(place);
            let delay = self.random.between(500, 40_000);
            self.schedule_in(delay, Event::PowerOn(place));
        }
    }

    fn cut(&mut self, place: Place, milliseconds: u64) {
        let side = self.fresh_side();
        self.move_to(place, side);
        self.schedule_in(milliseconds, Event::Move { place, side: WHOLE });
    }

    /// Partitions the network temporarily.
    fn split(&mut self) {
        let side = self.fresh_side();
        let milliseconds = self.random.between(500, 30_000);
        for place in 0..self.nodes.len() {
            if self.random.percent(40) {
                self.move_to(place, side);
                self.schedule_in(milliseconds, Event::Move { place, side: WHOLE });
            }
        }
    }

    fn fresh_side(&mut self) -> u32 {
        u32::try_from(self.consensus.next_number() % 1_000_000).expect("below a million") + 1
    }

    pub(super) fn move_to(&mut self, place: Place, side: u32) {
        self.trace(|| format!("board {place} is on side {side}"));
        self.change_links(|world| world.nodes[place].side = side);
    }

    pub(super) fn power_off(&mut self, place: Place) {
        self.trace(|| format!("board {place} loses power"));
        self.change_links(|world| {
            world.stop_daemon(place);
            let node = &mut world.nodes[place];
            node.is_powered = false;
            node.power_life += 1;
            node.containers = BTreeMap::new();
            node.agent = Agent::default();
        });
    }

    pub(super) fn power_on(&mut self, place: Place) {
        if self.nodes[place].is_powered {
            return;
        }
        self.nodes[place].is_powered = true;
        let daemon_life = self.nodes[place].daemon_life;
        let delay = self.random.between(100, 3_000);
        self.schedule_in(delay, Event::DaemonUp { place, daemon_life });
    }

    pub(super) fn crash(&mut self, place: Place) {
        if !self.nodes[place].is_up {
            return;
        }
        self.trace(|| format!("the daemon of board {place} crashes"));
        self.lose_daemon(place, 3_000);
        for leadership in self.consensus.leaderships.values_mut() {
            if let Some(contact) = leadership.contacts.get_mut(&place) {
                contact.is_connected = false;
            }
        }
    }

    /// Hangs a daemon. Its connections stay open until the supervisor kills it.
    fn hang(&mut self, place: Place) {
        if self.nodes[place].is_up {
            self.trace(|| format!("the daemon of board {place} hangs"));
            self.lose_daemon(place, 20_000);
        }
    }

    /// Stops a daemon. The supervisor restarts it within `longest` milliseconds.
    fn lose_daemon(&mut self, place: Place, longest: u64) {
        self.change_links(|world| world.stop_daemon(place));
        let node = &mut self.nodes[place];
        node.leased_at = node.agent.confirmed_at;
        let (power_life, daemon_life) = (node.power_life, node.daemon_life);
        self.schedule_in(1, Event::LeaseEnd { place, power_life });
        let delay = self.random.between(50, longest);
        self.schedule_in(delay, Event::DaemonUp { place, daemon_life });
    }

    /// The supervisor kills `on_partition: stop` tasks, unless a daemon has renewed the lease.
    pub(super) fn end_lease(&mut self, place: Place, power_life: u64) {
        let confirmed_at = self.confirmed_at(place);
        let node = &self.nodes[place];
        if node.power_life != power_life || confirmed_at > node.leased_at {
            return;
        }
        let end = node.leased_at.unwrap_or_default() + SUPERVISOR_KILL_AFTER;
        if self.now < end {
            return self.schedule(end, Event::LeaseEnd { place, power_life });
        }
        let is_bound = |it: &Container| it.spec.on_partition == OnPartition::Stop;
        let bound = node.containers.iter().filter(|(_, container)| is_bound(container));
        let (bound, daemon_life) = (bound.map(|(id, _)| *id).collect::<Vec<_>>(), node.daemon_life);
        for task in bound {
            let effect = Effect::Ended { exit_code: 137 };
            let delay = self.random.between(1, 80);
            self.schedule_in(delay, Event::Effect { place, power_life, daemon_life, task, effect });
        }
    }

    fn stop_daemon(&mut self, place: Place) {
        let node = &mut self.nodes[place];
        node.is_up = false;
        node.daemon_life += 1;
        node.wake_at = None;
        node.agent.session = None;
        if let Some(term) = self.consensus.term_of(place) {
            self.consensus.leaderships.remove(&term);
        }
    }

    pub(super) fn daemon_up(&mut self, place: Place, daemon_life: u64) {
        let node = &self.nodes[place];
        if node.daemon_life != daemon_life || !node.is_powered || node.is_up {
            return;
        }
        let has_record = self.random.percent(50);
        let is_read_back = self.random.percent(20);
        self.change_links(|world| {
            let node = &mut world.nodes[place];
            node.start_daemon(has_record, world.now);
            // A voter that restarts reads its snapshot and its log.
            if let Some(replica) = node.replica.as_mut().filter(|_| is_read_back) {
                *replica = Replica { state: copied(&replica.state), is_applying: false };
            }
        });
    }

    /// Forces a spurious leader change.
    fn depose(&mut self) -> Verdict {
        let Some((_, leader, _)) = self.leader() else { return Ok(()) };
        let able: Vec<Place> = (0..self.nodes.len())
            .filter(|place| *place != leader && self.has_quorum(*place))
            .collect();
        if able.is_empty() {
            return Ok(());
        }
        let place = self.random.pick(&able);
        self.take_over(place)
    }

    /// Shuts a node down gracefully and restarts it later.
    fn leave(&mut self, place: Place) {
        let Some(session) =
            self.nodes[place].agent.session.filter(|_| self.has_live_session(place))
        else {
            return;
        };
        self.trace(|| format!("board {place} says goodbye"));
        let leadership = self.consensus.leaderships.get_mut(&session.term);
        if let Some(contact) = leadership.and_then(|it| it.contacts.get_mut(&place)) {
            contact.is_leaving = true;
        }
        self.wake_leader(session.term, 5);
        let delay = self.random.between(1_000, 15_000);
        let off = delay + self.random.between(500, 20_000);
        let daemon_life = self.nodes[place].daemon_life;
        self.schedule_in(delay, Event::PowerOff { place, daemon_life });
        self.schedule_in(off, Event::PowerOn(place));
    }

    /// Replaces a node's SD card, so that it returns blank with a new ID. Skipped if the quorum
    /// needs it.
    pub(super) fn replace_card(&mut self, place: Place) {
        let id = self.nodes[place].id;
        let voters = &self.consensus.voters;
        let others = self.nodes.iter().filter(|it| it.id != id && voters.contains(&it.id)).count();
        if voters.contains(&id) && others * 2 <= voters.len() {
            return;
        }
        self.trace(|| format!("board {place} gets a fresh card"));
        self.power_off(place);
        let old = &self.nodes[place];
        self.checkers.ledger.destroyed.extend(old.disk.0.values().map(|stored| stored.lineage));
        let (side, skew, resources) = (old.side, old.skew, old.resources);
        let (power_life, daemon_life) = (old.power_life, old.daemon_life);
        let fresh = node(&mut self.random);
        let fresh =
            super::node::SimulatedNode { side, skew, resources, power_life, daemon_life, ..fresh };
        self.nodes[place] = fresh;
        let delay = self.random.between(500, 10_000);
        self.schedule_in(delay, Event::PowerOn(place));
    }

    /// Stops injecting faults and heals the existing ones.
    pub(super) fn heal(&mut self) {
        self.trace(|| "everything is made good".to_owned());
        self.is_healing = true;
        for place in 0..self.nodes.len() {
            self.power_on(place);
        }
        // Cancel announced shutdowns.
        for leadership in self.consensus.leaderships.values_mut() {
            leadership.contacts.values_mut().for_each(|contact| contact.is_leaving = false);
        }
        self.change_links(|world| {
            for node in &mut world.nodes {
                node.side = WHOLE;
            }
        });
    }
}
