//! The loop that publishes the state of the node and the cluster.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bramble_cluster::{ClusterId, ClusterState, NodeId};
use bramble_config::MqttConfig;
use bramble_control::{health, volumes::status::Observations};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};
use tracing::{info, warn};

use crate::{
    broker::{Broker, BrokerConfigError, Received, Signal},
    commands::{self, Command, CommandError},
    connection::Connection,
    discovery,
    events::{Occurrence, Recent, events_between},
    leader,
    offers::Offers,
    outbox::Outbox,
    report,
    sources::Sources,
    topics::{self, Subject},
    volumes,
};

/// How long a starting node needs to read its sensors and learn its membership.
const STARTUP_DELAY: Duration = Duration::from_secs(2);
/// The interval between node reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// How long a node pauses its reports after its topics were cleared.
const WITHDRAWAL_PAUSE: Duration = Duration::from_secs(600);
/// The batching delay for cluster changes, of which a rollout has hundreds.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// The maximum logged length of a rejected message's topic.
const LOGGED_TOPIC_MAX: usize = 160;

/// Publishes this node's state and, while it is the leader, the cluster's.
#[derive(Debug)]
pub(crate) struct Reporter<'a> {
    config: &'a MqttConfig,
    sources: &'a Sources,
    node: NodeId,
    states: watch::Receiver<Arc<ClusterState>>,
    offers: watch::Receiver<Offers>,
    observed: watch::Receiver<Observations>,
    commands: mpsc::Sender<Command>,
    outbox: Outbox,
    /// The cluster state last published, while this node is the leader.
    published: Option<Published>,
    /// The latest events, while this node is the leader.
    recent: Recent,
    /// The pending subscriptions.
    filters: Vec<String>,
    /// The end of the pause that follows the clearing of this node's topics, which the leader does
    /// when it removes a node.
    withdrawn_until: Option<Instant>,
    /// When all states were last resent because Home Assistant started.
    resent_at: Option<Instant>,
    is_resend_requested: bool,
    /// Until then, the node publishes only its availability.
    settled_at: Instant,
}

/// The state and the topics that the leader has published.
#[derive(Debug)]
struct Published {
    state: Arc<ClusterState>,
    topics: BTreeSet<String>,
    has_problems: bool,
}

impl<'a> Reporter<'a> {
    /// A reporter that has not connected yet.
    pub(crate) fn new(
        config: &'a MqttConfig,
        sources: &'a Sources,
        offers: watch::Receiver<Offers>,
        observed: watch::Receiver<Observations>,
        commands: mpsc::Sender<Command>,
    ) -> Self {
        Self {
            config,
            sources,
            node: sources.control.cluster.node,
            states: sources.control.cluster.states.clone(),
            offers,
            observed,
            commands,
            outbox: Outbox::default(),
            published: None,
            recent: Recent::default(),
            filters: Vec::new(),
            withdrawn_until: None,
            resent_at: None,
            is_resend_requested: false,
            settled_at: Instant::now() + STARTUP_DELAY,
        }
    }

    /// Reports until it is dropped. The broker then publishes the last will.
    ///
    /// # Errors
    /// If the settings cannot be used. An unreachable broker is retried.
    pub(crate) async fn run(mut self) -> Result<!, BrokerConfigError> {
        let availability = topics::of_node(self.node, "availability");
        let client_id = format!("bramble-{}", self.node);
        let broker = Broker::new(self.config, client_id, &availability)?;
        let mut connection =
            Connection::open(broker, self.config.url.clone(), self.sources.warnings.clone());
        let mut warnings = self.sources.warnings.watch();
        let mut leadership = self.sources.control.cluster.leadership.clone();
        leadership.mark_changed();
        let mut next_report = self.settled_at;
        let mut cluster_due: Option<Instant> = None;
        loop {
            if connection.is_up {
                self.send(&connection);
            }
            tokio::select! {
                Some(signal) = connection.next() => self.handle_signal(signal),
                () = sleep_until(next_report) => {
                    next_report = Instant::now() + REPORT_INTERVAL;
                    self.publish_node();
                    // A crash loop warning expires without any state change.
                    if self.published.as_ref().is_some_and(|published| published.has_problems) {
                        self.publish_cluster();
                    }
                }
                Ok(()) = warnings.changed() => self.publish_node(),
                Ok(()) = self.states.changed(), if cluster_due.is_none() => {
                    cluster_due = Some(Instant::now() + BATCH_DELAY);
                }
                () = sleep_until(cluster_due.unwrap_or(next_report)), if cluster_due.is_some() => {
                    cluster_due = None;
                    self.publish_cluster();
                }
                Ok(()) = leadership.changed() => {
                    if leadership.borrow_and_update().is_leader_here != self.published.is_some() {
                        self.publish_cluster();
                    }
                }
                Ok(()) = self.offers.changed() => self.publish_cluster(),
                Ok(()) = self.observed.changed() => self.publish_cluster(),
            }
        }
    }

    fn send(&mut self, broker: &Connection) {
        if !self.filters.is_empty() && broker.subscribe(&self.filters) {
            self.filters.clear();
        }
        while let Some(message) = self.outbox.next() {
            if !broker.publish(message) {
                break;
            }
        }
    }

    fn handle_signal(&mut self, signal: Signal) {
        let url = &self.config.url;
        match signal {
            Signal::Connected => {
                info!(%url, "connected to the MQTT broker");
                self.publish_online();
                self.outbox.requeue_all();
                self.filters = topics::for_node(self.node, self.config.commands);
                if let Some(cluster) =
                    self.published.as_ref().and_then(|published| published.state.cluster())
                {
                    self.filters.extend(topics::for_leader(cluster.id, self.config.commands));
                }
                self.publish_node();
            }
            Signal::Confirmed => self.outbox.confirm(),
            Signal::Received(received) => self.take(&received),
            Signal::Lost(reason) => {
                warn!(%url, %reason, dropped = self.outbox.dropped(), "cannot connect to the MQTT broker");
            }
        }
    }

    /// Handles an incoming message.
    fn take(&mut self, received: &Received) {
        let Some(subject) = Subject::of(&received.topic) else { return };
        match (subject, received.payload.as_slice()) {
            (Subject::HomeAssistant, b"online") => {
                self.is_resend_requested = true;
                self.resend_if_requested();
            }
            (Subject::Availability(node), payload) if node == self.node => match payload {
                // The leader marked this node down, or this is an old connection's last will.
                b"offline" if self.withdrawn_until.is_none() => {
                    self.outbox.resend_state(&received.topic)
                }
                b"" if self.withdrawn_until.is_none() => self.withdraw(),
                _ => {}
            },
            (_, b"") => {}
            _ => {
                self.clear_stale_topics(&received.topic);
                self.queue_command(subject, received);
            }
        }
    }

    /// Publishes `online`.
    fn publish_online(&mut self) {
        self.withdrawn_until = None;
        let availability = topics::of_node(self.node, "availability");
        self.outbox.put_state(availability, b"online".to_vec());
    }

    /// Resends all states if requested. This is rate-limited, because events queue behind states.
    fn resend_if_requested(&mut self) {
        let is_too_soon = self.resent_at.is_some_and(|at| at.elapsed() < REPORT_INTERVAL);
        if self.is_resend_requested && !is_too_soon {
            self.is_resend_requested = false;
            self.resent_at = Some(Instant::now());
            self.outbox.resend_all();
        }
    }

    /// Pauses reports after the leader, or any other client, has cleared this node's topics. If the
    /// node is still not a member after the pause, the leader clears them again.
    fn withdraw(&mut self) {
        info!("this node was removed from its cluster: pausing MQTT reports");
        for topic in leader::node_topics(self.node) {
            self.outbox.clear_state(&topic);
        }
        self.withdrawn_until = Some(Instant::now() + WITHDRAWAL_PAUSE);
    }

    /// Clears the retained topics of a removed object.
    fn clear_stale_topics(&mut self, topic: &str) {
        let Some(Published { state, .. }) = &self.published else { return };
        let Some(cluster) = state.cluster() else { return };
        for topic in [
            leader::stale_topics(cluster, state, topic),
            volumes::stale_topics(cluster.id, state, topic),
        ]
        .concat()
        {
            self.outbox.clear_state(&topic);
        }
    }

    /// Queues a command, or logs why it is rejected.
    fn queue_command(&self, subject: Subject, received: &Received) {
        let state = self.states.borrow().clone();
        let is_addressed = match subject.cluster() {
            Some(id) => self.published.is_some() && state.cluster().is_some_and(|it| it.id == id),
            None => subject == Subject::Reboot(self.node),
        };
        let Received { topic, payload, is_retained } = received;
        let command = commands::parse(subject, payload, *is_retained);
        let Some(command) = command.filter(|_| is_addressed && self.config.commands) else {
            return;
        };
        let sent =
            command.and_then(|it| self.commands.try_send(it).map_err(|_| CommandError::QueueFull));
        if let Err(reason) = sent {
            let topic: String = topic.chars().take(LOGGED_TOPIC_MAX).collect();
            warn!(topic, %reason, "rejected an MQTT command");
        }
    }

    fn publish_node(&mut self) {
        self.resend_if_requested();
        if self.withdrawn_until.unwrap_or(self.settled_at) > Instant::now() {
            return;
        }
        if self.withdrawn_until.is_some() {
            self.publish_online();
        }
        let (node, report) = (self.node, self.sources.report());
        let device = discovery::node_config(node, &report, self.config.commands);
        let topic = topics::discovery(&topics::node_device(node));
        self.outbox.put_state(topic, device.to_string().into_bytes());
        let state = report::node_state(node, &report).to_string();
        self.outbox.put_state(topics::of_node(node, "state"), state.into_bytes());
    }

    fn publish_cluster(&mut self) {
        let is_leader = self.sources.control.cluster.leadership.borrow().is_leader_here;
        let state = self.states.borrow_and_update().clone();
        let Some(cluster) = state.cluster() else { return };
        if !is_leader {
            return self.stop_leading();
        }
        let (leader, accepts_commands) = (self.node, self.config.commands);
        self.publish_events(cluster.id, &state);
        let problems = health::monitored(&state, (self.sources.control.cluster.now)());
        let mut messages = leader::retained(
            cluster,
            &state,
            leader,
            accepts_commands,
            &self.offers.borrow(),
            &problems,
        );
        messages.extend(volumes::retained(
            cluster.id,
            &state,
            leader,
            &self.observed.borrow(),
            &problems,
        ));
        let recent = serde_json::json!(self.recent).to_string().into_bytes();
        messages.insert(topics::of_cluster(cluster.id, "events"), recent);
        let topics: BTreeSet<String> = messages.keys().cloned().collect();
        for (topic, payload) in messages {
            self.outbox.put_state(topic, payload);
        }
        let before = self.published.take().map(|published| published.topics).unwrap_or_default();
        for topic in before.difference(&topics) {
            match Subject::of(topic) {
                // The node is back and publishes its own availability.
                Some(Subject::Availability(node)) if state.node(node).is_some() => {
                    self.outbox.forget_state(topic);
                }
                _ => self.outbox.clear_state(topic),
            }
            for topic in leader::stale_topics(cluster, &state, topic) {
                self.outbox.clear_state(&topic);
            }
        }
        self.published = Some(Published {
            state: Arc::clone(&state),
            topics,
            has_problems: !problems.is_empty(),
        });
    }

    /// Publishes what has happened since the last state, or else this node's election.
    fn publish_events(&mut self, cluster: ClusterId, state: &ClusterState) {
        let events = match &self.published {
            Some(published) => events_between(&published.state, state),
            None => {
                self.filters.extend(topics::for_leader(cluster, self.config.commands));
                self.recent = Recent::at_election(state);
                let now = (self.sources.control.cluster.now)();
                vec![Occurrence::of_election(state, self.node, now)]
            }
        };
        for event in events {
            let payload = serde_json::json!(event).to_string().into_bytes();
            self.outbox.put_event(topics::of_cluster(cluster, "event"), payload);
            self.recent.push(event);
        }
    }

    /// Leaves the cluster topics to the next leader.
    fn stop_leading(&mut self) {
        for topic in self.published.take().map(|published| published.topics).unwrap_or_default() {
            self.outbox.forget_state(&topic);
        }
    }
}
