//! Telemetry's wiring: what the reporter reads, where it reports to, and who follows what it hears.

mod broker;
mod updates;

use std::{convert::Infallible, sync::Arc};

use anyhow::{Context, Result};
use bramble_agent::{Agent, LocalContainer};
use bramble_cluster::chain;
use bramble_config::MqttConfig;
use bramble_containers::ContainerState;
use bramble_control::{Control, operating_system::Power as EndBy};
use bramble_host::mailbox::Throttled;
use bramble_manager::Manager;
use bramble_node::{CurrentAgent, HealthWarnings};
use bramble_peering::{Membership, Peering};
use bramble_telemetry::{BoardReport, BrokerConfig, Offers, Order, Power, Reporter, Sources};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tracing::{info, warn};

use self::updates::Updates;
use crate::updating::Updating;

/// Commands that may wait for the one before them.
const ORDERS: usize = 16;

/// What the reporter tells of, and what it may command.
#[derive(Clone)]
pub(crate) struct Reporting {
    pub(crate) manager: Manager,
    pub(crate) agent: CurrentAgent,
    pub(crate) peering: Peering,
    pub(crate) problems: HealthWarnings,
    pub(crate) updating: Updating,
    /// What the firmware says of the power supply, if it says anything.
    pub(crate) power: watch::Receiver<Option<Throttled>>,
    pub(crate) page_fingerprint: Option<String>,
}

impl Reporting {
    /// Reports for ever. Dropping it is the goodbye. Settings that cannot be used are a problem: the
    /// board is none the worse without a broker.
    ///
    /// # Errors
    /// Only when another part of the board has ended.
    pub(crate) async fn run(self, mqtt: MqttConfig, control: Arc<Control>) -> Result<Infallible> {
        let backups = Arc::clone(&control.backups);
        let offers = watch::Sender::default();
        let lead = self.clone().lead(mqtt.clone(), control, &offers);
        let broker = BrokerConfig {
            url: mqtt.url,
            username: mqtt.username,
            password: mqtt.password,
            ca: mqtt.ca,
        };
        let (leads, watched) = watch::channel(false);
        let follow_leader = follow_leader(self.manager.clone(), leads);
        let news = Arc::new(Notify::new());
        let follow_problems = follow_problems(self.problems.clone(), Arc::clone(&news));
        let (orders, given) = mpsc::channel(ORDERS);
        let follow_orders =
            follow_orders(self.manager.clone(), self.updating.clone(), &offers, given);
        let problems = self.problems.clone();
        let sources = Sources {
            node: self.peering.node_id(),
            state: self.manager.state(),
            leads: watched,
            offers: offers.subscribe(),
            news,
            board: Box::new(move || self.report(backups.warnings())),
            orders: mqtt.commands.then(|| orders.clone()),
        };
        let (_never, goodbye) = oneshot::channel::<Infallible>();
        tokio::select! {
            ended = Reporter::new(broker, sources).run(goodbye) => {
                let Err(error) = ended else { anyhow::bail!("telemetry has stopped") };
                problems.add("telemetry", chain(&error));
                std::future::pending().await
            }
            ended = follow_leader => ended,
            ended = follow_problems => ended,
            ended = follow_orders => ended,
            ended = lead => ended,
        }
    }

    /// Does what one board does for all, whenever this one leads.
    async fn lead(
        self,
        mqtt: MqttConfig,
        control: Arc<Control>,
        offers: &watch::Sender<Offers>,
    ) -> Result<Infallible> {
        let (mut leadership, problems) = (self.manager.leadership(), &self.problems);
        let updates =
            Updates { board: &control, address: mqtt.updates.as_deref(), offers, problems };
        loop {
            leadership.wait_for(|it| it.is_leader_here).await.context("the manager has stopped")?;
            let me = self.peering.node_id();
            tokio::select! {
                ended = updates.run() => return ended,
                never = broker::keep(&mqtt, &control, &self.manager, problems) => match never {},
                _ = leadership.wait_for(|it| it.leader.is_some_and(|leader| leader != me)) => {}
            }
            offers.send_replace(Offers::default());
            problems.set("broker", Vec::new());
        }
    }

    fn report(&self, backup_problems: Vec<String>) -> BoardReport {
        let leadership = self.manager.leadership().borrow().clone();
        let membership = self.peering.membership().borrow().clone();
        let role = match membership {
            Membership::Seeking => "seeking",
            Membership::Member(_) if leadership.is_leader_here => "leader",
            Membership::Member(_) if leadership.is_voter(self.peering.node_id()) => "manager",
            Membership::Member(_) => "worker",
        };
        let containers = self.agent.get().map(Agent::containers).unwrap_or_default();
        let is_running =
            |local: &&LocalContainer| matches!(local.status.state, ContainerState::Running { .. });
        let power = self.power.borrow().map(|throttled| Power {
            is_undervolted: throttled.is_undervolted(),
            is_slowed: throttled.is_slowed(),
        });
        BoardReport {
            hostname: self.peering.description().hostname,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            role,
            tasks_running: containers.iter().filter(is_running).count(),
            problems: self.problems.texts(),
            backup_problems,
            vitals: self.agent.get().map(Agent::vitals).unwrap_or_default(),
            page_fingerprint: self.page_fingerprint.clone(),
            cluster: membership.member().map(|member| member.cluster),
            power,
            can_reboot: self.updating.is_appliance(),
            card_wear: bramble_host::card_wear(&bramble_host::Sources::default()),
        }
    }
}

/// Does what people ask for by MQTT, one after the other: a change is proposed as any other is.
async fn follow_orders(
    manager: Manager,
    updating: Updating,
    offers: &watch::Sender<Offers>,
    mut orders: mpsc::Receiver<Order>,
) -> Result<Infallible> {
    loop {
        let order = orders.recv().await.context("telemetry has stopped")?;
        let (what, refused) = match order {
            Order::Reboot => {
                let ended = updating.end(EndBy::Reboot);
                ("rebooting this node".to_owned(), ended.err().map(|error| chain(&error)))
            }
            Order::UpdateSystem(node) => {
                offers.send_if_modified(|offers| {
                    !offers.installing.contains(&node) && offers.staging.insert(node)
                });
                (format!("updating the OS of node {node}"), None)
            }
            Order::Change(command, what) => {
                let outcomes = manager.propose(vec![*command]).await;
                let rejection = |outcomes: Vec<_>| outcomes.into_iter().find_map(Result::err);
                let refused = match outcomes {
                    Ok(outcomes) => rejection(outcomes).map(|error| chain(&error)),
                    Err(error) => Some(chain(&error)),
                };
                (what, refused)
            }
        };
        match refused {
            None => info!("MQTT command: {what}"),
            Some(reason) => warn!(wanted = %what, %reason, "MQTT command rejected"),
        }
    }
}

/// Has new problems told at once.
async fn follow_problems(problems: HealthWarnings, news: Arc<Notify>) -> Result<Infallible> {
    let mut watch = problems.watch();
    loop {
        watch.changed().await.context("health warning channel closed")?;
        news.notify_one();
    }
}

/// Repeats whether this board leads, as the reporter needs no more of the leadership.
async fn follow_leader(manager: Manager, leads: watch::Sender<bool>) -> Result<Infallible> {
    let mut leadership = manager.leadership();
    loop {
        let now = leadership.borrow_and_update().is_leader_here;
        leads.send_if_modified(|told| std::mem::replace(told, now) != now);
        leadership.changed().await.context("the manager has stopped")?;
    }
}
