//! Injected faults. The seed determines them in advance, except for the current leader and voters.

use std::{
    fmt,
    process::Command,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use bramble_simulation::Random;

use super::clock;
use crate::{disks::Disk, lab::Lab};

/// A temporary fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The node's link goes down.
    Cut,
    /// Its link flaps.
    Flap,
    /// It loses power.
    Kill,
    /// Its daemon crashes.
    Crash,
    /// Its daemon is suspended.
    Stop,
    /// It is partitioned from the next node.
    Partition,
    /// Its disk fills up quickly.
    Fill,
    /// Its disk stalls repeatedly, each time for this long.
    Slow(Duration),
    /// Its clock jumps by this many seconds.
    Clock(i64),
}

/// The affected nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victims {
    One,
    Leader,
    Two,
    /// Enough managers to lose quorum.
    Quorum,
    All,
}

/// Simultaneous faults, and the pause that follows them.
#[derive(Debug)]
pub(super) struct FaultRound {
    faults: Vec<Fault>,
    pause: Duration,
}

#[derive(Debug)]
struct Fault {
    kind: Kind,
    victims: Victims,
    /// All nodes; victims are taken from the front.
    order: Vec<u8>,
    duration: Duration,
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, victims, duration, .. } = self;
        write!(formatter, "{kind:?} {victims:?} for {:.1} s", duration.as_secs_f64())
    }
}

impl FaultRound {
    pub(super) fn generate(random: &mut Random, nodes: u8) -> Self {
        let count = random.pick(&[1, 1, 2]);
        let faults = (0..count).map(|_| Fault::generate(random, nodes)).collect();
        Self { faults, pause: Duration::from_millis(random.between(0, 3_000)) }
    }

    /// Injects the faults and reverts them.
    pub(super) fn inject(&self, lab: &Lab, disks: &[Disk]) {
        thread::scope(|scope| {
            for fault in &self.faults {
                let nodes = fault.nodes(lab);
                println!("  {fault}: {nodes:?}");
                scope.spawn(move || fault.inject(lab, disks, &nodes));
            }
        });
        sleep(self.pause);
    }
}

/// Reverts anything that overlapping faults left behind.
pub(super) fn heal_all(lab: &Lab, disks: &[Disk]) {
    for disk in disks {
        disk.thaw();
        disk.clear();
    }
    for node in 1..=lab.nodes {
        attempt(lab, "heal", node);
        attempt(lab, "start", node);
    }
}

/// Wipes a node's disk. It rejoins with a new identity, and its old membership is removed.
pub(super) fn replace_card(random: &mut Random, lab: &Lab, disks: &[Disk]) {
    let disk = &disks[random.index(disks.len())];
    let (node, witness) = (disk.node(), disk.node() % lab.nodes + 1);
    println!("  node {node} gets a new card");
    let name = format!("board{node}");
    let nodes =
        lab.docker(witness, &["node", "ls", "--quiet", "--filter", &format!("name={name}")]);
    lab.kill(node);
    disk.wipe();
    lab.start(node);
    lab.wait("the old identity is removed", || {
        lab.try_docker(witness, &["node", "rm", "--force", nodes.trim()]).status.success()
    });
}

/// Ignores errors, because two faults may hit the same node.
fn attempt(lab: &Lab, verb: &str, node: u8) {
    drop(lab.try_bramble(&["lab", verb, &node.to_string()]));
}

impl Fault {
    fn generate(random: &mut Random, nodes: u8) -> Self {
        let stall = Duration::from_millis(random.pick(&[300, 700, 1_000, 2_000]));
        let (common, rare) = (
            [Kind::Cut, Kind::Kill, Kind::Stop],
            [Kind::Flap, Kind::Crash, Kind::Partition, Kind::Fill, Kind::Slow(stall)],
        );
        let victims = match random.between(0, 99) {
            0..45 => Victims::One,
            45..70 => Victims::Leader,
            70..83 => Victims::Two,
            83..95 => Victims::Quorum,
            _ => Victims::All,
        };
        let kind = match random.percent(50) {
            _ if clock::IS_SUPPORTED && random.percent(15) => Kind::Clock(
                random.pick(&[-1, 1]) * random.pick(&[5, 3_600, 40 * 86_400, 400 * 86_400]),
            ),
            true => random.pick(&common),
            false => random.pick(&rare),
        };
        let mut order: Vec<u8> = (1..=nodes).collect();
        for end in (1..order.len()).rev() {
            order.swap(end, random.index(end + 1));
        }
        Self { kind, victims, order, duration: Duration::from_millis(random.between(1_000, 8_000)) }
    }

    fn nodes(&self, lab: &Lab) -> Vec<u8> {
        let first = |count: usize| self.order.iter().copied().take(count).collect();
        match self.victims {
            Victims::One => first(1),
            Victims::Leader => {
                let leader = self.order.iter().find_map(|node| lab.leader(*node));
                leader.map_or_else(|| first(1), |leader| vec![leader])
            }
            Victims::Two => first(2),
            Victims::Quorum => {
                let managers = self.order.iter().find_map(|node| managers(lab, *node));
                let mut managers = managers.unwrap_or_else(|| first(3));
                managers.sort_by_key(|node| self.order.iter().position(|it| it == node));
                managers.truncate(managers.len() / 2 + 1);
                managers
            }
            Victims::All => self.order.clone(),
        }
    }

    fn inject(&self, lab: &Lab, disks: &[Disk], nodes: &[u8]) {
        let all = |verb| nodes.iter().for_each(|node| attempt(lab, verb, *node));
        let disks = || disks.iter().filter(|disk| nodes.contains(&disk.node()));
        let daemons: Vec<u32> = nodes.iter().filter_map(|it| lab.daemon(*it)).collect();
        let started = Instant::now();
        match self.kind {
            Kind::Cut => {
                all("cut");
                sleep(self.duration);
                all("heal");
            }
            Kind::Flap => {
                while started.elapsed() < self.duration {
                    all("cut");
                    sleep(self.duration / 12);
                    all("heal");
                    sleep(self.duration / 8);
                }
            }
            Kind::Kill => {
                all("kill");
                sleep(self.duration);
                all("start");
            }
            Kind::Crash => all("crash"),
            Kind::Stop => {
                signal("-STOP", &daemons);
                sleep(self.duration);
                signal("-CONT", &daemons);
            }
            Kind::Clock(skew) => {
                // Another fault may have killed the daemon.
                let set = |skew| daemons.iter().for_each(|it| drop(clock::set(*it, skew)));
                set(skew);
                sleep(self.duration);
                set(0);
            }
            Kind::Partition => {
                let route = |verb: &str| {
                    for node in nodes {
                        let other = format!("10.67.0.{}/32", node % lab.nodes + 1);
                        let mut ip = lab.on_node(*node, "ip");
                        drop(ip.args(["route", verb, "blackhole", &other]).output());
                    }
                };
                route("add");
                sleep(self.duration);
                route("del");
            }
            Kind::Fill => {
                disks().for_each(|disk| disk.fill(0));
                sleep(self.duration);
                disks().for_each(Disk::clear);
            }
            Kind::Slow(stall) => {
                while started.elapsed() < self.duration {
                    disks().for_each(Disk::freeze);
                    sleep(stall);
                    disks().for_each(Disk::thaw);
                    sleep(Duration::from_millis(30));
                }
            }
        }
    }
}

/// The voters, as one node reports them.
fn managers(lab: &Lab, node: u8) -> Option<Vec<u8>> {
    let nodes = lab.get(node, "/nodes")?;
    let managers = nodes.as_array()?.iter().filter(|node| !node["ManagerStatus"].is_null());
    let name = |node: &serde_json::Value| {
        node["Description"]["Hostname"].as_str()?.strip_prefix("board")?.parse().ok()
    };
    Some(managers.filter_map(name).collect())
}

fn signal(signal: &str, processes: &[u32]) {
    let processes = processes.iter().map(u32::to_string);
    drop(Command::new("kill").arg(signal).args(processes).output());
}
