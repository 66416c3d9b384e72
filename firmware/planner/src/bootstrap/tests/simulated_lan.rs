//! A simulated LAN whose nodes announce themselves, and join, bootstrap and dissolve clusters.
//!
//! As in mDNS, a node announces itself twice when it starts or changes. It also sends queries at
//! growing intervals, to which every other node responds with an announcement. Messages are dropped
//! or delayed independently for each receiver.

use std::collections::BTreeMap;
use std::time::Duration;

use bramble_cluster::{ClusterId, NodeId, Timestamp};

use super::super::{BootstrapStep, ClusterFacts, ClusterStatus, Neighbour, decide};

/// The poll interval, in milliseconds.
const STEP: u64 = 20;
/// How long an admission takes, in milliseconds.
const JOIN_TIME: u64 = 100;

#[derive(Debug, Clone, Copy)]
pub(super) struct NetworkConditions {
    pub(super) loss_percent: u64,
    pub(super) delay_max: u64,
    pub(super) refusal_percent: u64,
    /// Until this time, nodes with odd IDs are partitioned from those with even IDs.
    pub(super) split_until: u64,
}

impl NetworkConditions {
    pub(super) const GOOD: Self =
        Self { loss_percent: 0, delay_max: 150, refusal_percent: 0, split_until: 0 };
}

#[derive(Debug)]
pub(super) struct SimulatedLan {
    now: u64,
    random: u64,
    conditions: NetworkConditions,
    nodes: BTreeMap<NodeId, TestNode>,
    packets: BTreeMap<(u64, u64), Packet>,
    sent: u64,
    bootstrapped: u32,
}

#[derive(Debug)]
struct TestNode {
    started_at: u64,
    cluster: Option<ClusterFacts>,
    is_leader: bool,
    leader_lost_at: Option<u64>,
    joining: Option<(u64, NodeId, ClusterId)>,
    neighbours: BTreeMap<NodeId, Neighbour>,
    announce_at: Vec<u64>,
    query_at: u64,
    query_interval: u64,
}

#[derive(Debug)]
struct Packet {
    from: NodeId,
    to: NodeId,
    cluster: Option<ClusterFacts>,
    is_manager: bool,
    is_query: bool,
}

impl SimulatedLan {
    pub(super) fn new(seed: u64, nodes: usize, conditions: NetworkConditions) -> Self {
        let mut lan = Self {
            now: 0,
            random: seed,
            conditions,
            nodes: BTreeMap::new(),
            packets: BTreeMap::new(),
            sent: 0,
            bootstrapped: 0,
        };
        for _ in 0..nodes {
            let id = NodeId::from_random(u128::from(lan.random_below(u64::MAX)));
            let started_at = lan.random_below(1_000);
            let node = TestNode {
                started_at,
                cluster: None,
                is_leader: false,
                leader_lost_at: None,
                joining: None,
                neighbours: BTreeMap::new(),
                announce_at: vec![started_at, started_at + 1_000],
                query_at: started_at,
                query_interval: 1_000,
            };
            lan.nodes.insert(id, node);
        }
        lan
    }

    pub(super) fn run_until(&mut self, end: Duration) {
        while u128::from(self.now) < end.as_millis() {
            self.now += STEP;
            self.deliver();
            for id in self.nodes.keys().copied().collect::<Vec<_>>() {
                if self.nodes[&id].started_at <= self.now {
                    self.send_due(id);
                    self.act(id);
                }
            }
        }
    }

    /// Whether all nodes are members of the same cluster and it has a leader.
    pub(super) fn is_one_cluster(&self) -> bool {
        let first = self.nodes.values().next().and_then(|node| node.cluster);
        first.is_some()
            && self.nodes.values().all(|node| node.cluster == first)
            && self.nodes.values().filter(|node| node.is_leader).count() == 1
    }

    pub(super) fn bootstrapped(&self) -> u32 {
        self.bootstrapped
    }

    /// A random number below `bound`, from splitmix64.
    fn random_below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn send_due(&mut self, id: NodeId) {
        let now = self.now;
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let announces = node.announce_at.iter().any(|at| *at <= now);
        node.announce_at.retain(|at| *at > now);
        let queries = node.query_at <= now;
        if queries {
            node.query_at = now + node.query_interval;
            node.query_interval = (node.query_interval * 2).min(30_000);
        }
        if announces || queries {
            self.broadcast(id, queries);
        }
    }

    fn broadcast(&mut self, from: NodeId, is_query: bool) {
        let node = &self.nodes[&from];
        let (cluster, is_manager) = (node.cluster, node.is_leader);
        for to in self.nodes.keys().copied().collect::<Vec<_>>() {
            let is_split =
                self.now < self.conditions.split_until && (from.bits() ^ to.bits()) % 2 == 1;
            if to != from && !is_split && self.random_below(100) >= self.conditions.loss_percent {
                let at = self.now + self.random_below(self.conditions.delay_max) + 1;
                self.sent += 1;
                let packet = Packet { from, to, cluster, is_manager, is_query };
                self.packets.insert((at, self.sent), packet);
            }
        }
    }

    fn deliver(&mut self) {
        while let Some(entry) = self.packets.first_entry().filter(|entry| entry.key().0 <= self.now)
        {
            let packet = entry.remove();
            let now = self.now;
            let node = self.nodes.get_mut(&packet.to).expect("the node exists");
            if node.started_at > now {
                continue;
            }
            let first_seen = Duration::from_millis(now - node.started_at);
            let known = node.neighbours.entry(packet.from).or_insert(Neighbour {
                cluster: None,
                is_manager: false,
                first_seen,
                refusals: 0,
            });
            known.cluster = packet.cluster;
            known.is_manager = packet.is_manager;
            if packet.is_query {
                node.announce_at.push(now + 20);
            }
        }
    }

    fn act(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let elapsed = Duration::from_millis(self.now - node.started_at);
        if let Some((at, via, cluster)) = node.joining {
            if at <= self.now {
                self.finish_joining(id, via, cluster);
            }
            return;
        }
        self.watch_leader(id);
        let node = &self.nodes[&id];
        let status = match node.cluster {
            None => ClusterStatus::Discovering,
            Some(cluster) => ClusterStatus::Member {
                cluster,
                is_leader: node.is_leader,
                leaderless_for: node.leader_lost_at.map(|at| Duration::from_millis(self.now - at)),
            },
        };
        match decide(id, &status, elapsed, &node.neighbours) {
            BootstrapStep::Wait { .. } | BootstrapStep::Stay { .. } => {}
            BootstrapStep::Bootstrap => {
                let cluster = ClusterFacts {
                    id: ClusterId::from_random(u128::from(self.random_below(u64::MAX))),
                    // Boards have no reliable clock, so the time is arbitrary.
                    bootstrapped_at: Timestamp::from_millis(self.random_below(1_000)),
                    is_used: false,
                };
                self.bootstrapped += 1;
                self.change(id, Some(cluster), true);
            }
            BootstrapStep::Join { via, cluster } => {
                self.nodes.get_mut(&id).expect("the node exists").joining =
                    Some((self.now + JOIN_TIME, via, cluster));
            }
            BootstrapStep::Dissolve { via, into } => {
                // Dissolve only if the other cluster would admit this node now.
                if self.nodes[&via].cluster.is_some_and(|cluster| cluster.id == into) {
                    self.change(id, None, false);
                }
            }
        }
    }

    fn finish_joining(&mut self, id: NodeId, via: NodeId, expected: ClusterId) {
        let cluster = self.nodes[&via].cluster.filter(|cluster| cluster.id == expected);
        let is_leader = |node: &TestNode| node.is_leader && node.cluster == cluster;
        let has_leader = cluster.is_some() && self.nodes.values().any(is_leader);
        let is_refused = self.random_below(100) < self.conditions.refusal_percent;
        if has_leader && !is_refused {
            self.change(id, cluster, false);
        } else {
            // The response carries the peer's current state.
            let (current_cluster, is_manager) =
                (self.nodes[&via].cluster, self.nodes[&via].is_leader);
            let node = self.nodes.get_mut(&id).expect("the node exists");
            node.joining = None;
            let neighbour = node.neighbours.get_mut(&via).expect("a known neighbour");
            neighbour.refusals += 1;
            neighbour.cluster = current_cluster;
            neighbour.is_manager = is_manager;
        }
    }

    fn watch_leader(&mut self, id: NodeId) {
        let cluster = self.nodes[&id].cluster;
        let is_leader = |node: &TestNode| node.is_leader && node.cluster == cluster;
        let has_leader = self.nodes.values().any(is_leader);
        let now = self.now;
        let node = self.nodes.get_mut(&id).expect("the node exists");
        if cluster.is_none() || has_leader {
            node.leader_lost_at = None;
        } else {
            node.leader_lost_at.get_or_insert(now);
        }
    }

    fn change(&mut self, id: NodeId, cluster: Option<ClusterFacts>, is_leader: bool) {
        let now = self.now;
        let node = self.nodes.get_mut(&id).expect("the node exists");
        node.cluster = cluster;
        node.is_leader = is_leader;
        node.joining = None;
        node.announce_at.extend([now, now + 1_000]);
        node.query_at = now;
        node.query_interval = 1_000;
    }
}
