//! The parts of a node that telemetry reads.

use std::sync::Arc;

use bramble_agent::{Agent, LocalContainer};
use bramble_containers::ContainerState;
use bramble_control::{Control, health};
use bramble_host::mailbox::Throttled;
use bramble_node::{CurrentAgent, HealthWarnings};
use bramble_peering::{Membership, Peering};
use tokio::sync::watch;

use crate::report::NodeReport;

/// The parts of a node that telemetry reads.
#[derive(Debug)]
pub struct Sources {
    /// The cluster, and the operations that commands call.
    pub control: Arc<Control>,
    /// The source of the sensor readings.
    pub agent: CurrentAgent,
    /// The source of the hostname and the membership.
    pub peering: Peering,
    /// The node's health warnings.
    pub warnings: HealthWarnings,
    /// Whether the node can reboot and update itself.
    pub is_appliance: bool,
    /// The firmware's undervoltage and throttling flags, if it reports them.
    pub power: watch::Receiver<Option<Throttled>>,
    /// The SHA-256 of the dashboard's certificate, if the dashboard is served.
    pub dashboard_fingerprint: Option<watch::Receiver<String>>,
}

impl Sources {
    /// The node's current state.
    pub(crate) fn report(&self) -> NodeReport {
        let leadership = self.control.cluster.leadership.borrow().clone();
        let membership = self.peering.membership().borrow().clone();
        let role = match membership {
            Membership::Discovering => "seeking",
            Membership::Member(_) if leadership.is_leader_here => "leader",
            Membership::Member(_) if leadership.is_voter(self.peering.node_id()) => "manager",
            Membership::Member(_) => "worker",
        };
        let containers = self.control.containers.list();
        let is_running =
            |local: &&LocalContainer| matches!(local.status.state, ContainerState::Running { .. });
        // No leader can report a lost quorum.
        let problems = health::lost_quorum(&self.control).into_iter().chain(self.warnings.texts());
        NodeReport {
            hostname: self.peering.description().hostname,
            version: bramble_node::os::image::version().to_owned(),
            role,
            tasks_running: containers.iter().filter(is_running).count(),
            problems: problems.collect(),
            backup_problems: self.control.backups.warnings(),
            backups: self.control.backups.last_successes(),
            sensor_readings: self.agent.get().map(Agent::sensor_readings).unwrap_or_default(),
            page_fingerprint: self.dashboard_fingerprint.as_ref().map(|it| it.borrow().clone()),
            cluster: membership.member().map(|member| member.cluster),
            power: *self.power.borrow(),
            can_reboot: self.is_appliance,
            card_wear: bramble_host::card_wear(&bramble_host::Sources::default()),
        }
    }
}
