//! The loop that looks at the board and the cluster and tells the broker.

use std::{collections::BTreeSet, convert::Infallible, fmt, sync::Arc, time::Duration};

use bramble_cluster::{ClusterState, NodeId};
use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    time::{Instant, sleep_until},
};
use tracing::{info, warn};

use crate::{
    Event,
    broker::{Broker, BrokerConfig, BrokerConfigError, Received, Signal},
    discovery,
    events::board_name,
    events_between, leading,
    offers::Offers,
    outbox::{Message, Outbox},
    report::{self, BoardReport},
    topics::{self, Subject},
    wishes::{self, Order, Refusal},
};

/// Until a board that starts knows how it is: its sensors, and whose member it is.
const SETTLE: Duration = Duration::from_secs(2);
/// How often a board says how it is.
const REPORT_EVERY: Duration = Duration::from_secs(10);
/// How long a board is silent after what it said was taken back.
const SILENCE: Duration = Duration::from_secs(600);
/// How long changes of the cluster gather before they are told: a roll-out has hundreds.
const GATHER: Duration = Duration::from_millis(100);
/// The first pause after a lost connection; it doubles up to the longest.
const RETRY_FIRST: Duration = Duration::from_secs(1);
/// The longest pause between two attempts.
const RETRY_MAX: Duration = Duration::from_secs(60);
/// How long the goodbye may take when the board ends.
const GOODBYE: Duration = Duration::from_millis(300);
/// Letters of a refused message's topic that are logged.
const TOPIC_SHOWN: usize = 160;

/// Where the reporter reads, and whom it tells what people want.
pub struct Sources {
    /// Which node this board is.
    pub node: NodeId,
    /// How this board is, now.
    pub board: Box<dyn Fn() -> BoardReport + Send>,
    /// Fired when how this board is should be told at once.
    pub news: Arc<Notify>,
    /// The cluster's state, as far as this board knows it.
    pub state: watch::Receiver<Arc<ClusterState>>,
    /// Whether this board leads, and knows all that was agreed on.
    pub leads: watch::Receiver<bool>,
    /// What could be installed, while this board leads.
    pub offers: watch::Receiver<Offers>,
    /// Who follows commands; `None` if nobody may give any by MQTT.
    pub orders: Option<mpsc::Sender<Order>>,
}

impl fmt::Debug for Sources {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Sources").field("node", &self.node).finish_non_exhaustive()
    }
}

/// Tells a broker how this board is and, while this board leads, how the cluster is.
#[derive(Debug)]
pub struct Reporter {
    broker: BrokerConfig,
    sources: Sources,
    outbox: Outbox,
    /// What was last told of the cluster, while this board leads.
    told: Option<Told>,
    /// What the broker is to be asked for.
    filters: Vec<String>,
    /// Until when this board says nothing: somebody took back what it said, as the leader does when a board is
    /// removed.
    withdrawn_until: Option<Instant>,
    /// When all was last said again because Home Assistant started, and whether it is to be once more.
    repeated_at: Option<Instant>,
    is_repeat_wanted: bool,
    /// Before then the board says nothing of itself but that it is there.
    settled_at: Instant,
}

/// What the leader told.
#[derive(Debug)]
struct Told {
    state: Arc<ClusterState>,
    topics: BTreeSet<String>,
}

impl Reporter {
    /// A reporter that has not connected yet.
    pub fn new(broker: BrokerConfig, sources: Sources) -> Self {
        Self {
            broker,
            sources,
            outbox: Outbox::default(),
            told: None,
            filters: Vec::new(),
            withdrawn_until: None,
            repeated_at: None,
            is_repeat_wanted: false,
            settled_at: Instant::now() + SETTLE,
        }
    }

    /// Reports until `goodbye` fires, whatever happens to the broker.
    ///
    /// # Errors
    /// Only if the settings cannot be used; a broker that is away is waited for.
    pub async fn run(
        mut self,
        mut goodbye: oneshot::Receiver<Infallible>,
    ) -> Result<(), BrokerConfigError> {
        let availability = topics::of_board(self.sources.node, "availability");
        let client_id = format!("bramble-{}", self.sources.node);
        let mut broker = Broker::new(&self.broker, client_id, &availability)?;
        let mut connection = Connection::default();
        let mut next_report = self.settled_at;
        let mut next_look: Option<Instant> = None;
        loop {
            if connection.is_up {
                self.send(&broker);
            }
            tokio::select! {
                // Dropping the sender is the goodbye too: the board ends.
                _ = &mut goodbye => break,
                signal = connection.next(&mut broker) => self.hear(signal),
                () = sleep_until(next_report) => {
                    next_report = Instant::now() + REPORT_EVERY;
                    self.look_at_board();
                }
                () = self.sources.news.notified() => self.look_at_board(),
                changed = self.sources.state.changed(), if next_look.is_none() => match changed {
                    Ok(()) => next_look = Some(Instant::now() + GATHER),
                    // The board is about to end; the goodbye follows.
                    Err(_) => tokio::time::sleep(GOODBYE).await,
                },
                () = sleep_until(next_look.unwrap_or(next_report)), if next_look.is_some() => {
                    next_look = None;
                    self.look_at_cluster();
                }
                Ok(()) = self.sources.leads.changed() => self.look_at_cluster(),
                Ok(()) = self.sources.offers.changed() => self.look_at_cluster(),
            }
        }
        if connection.is_up {
            let is_told = self.withdrawn_until.is_none();
            say_goodbye(&mut broker, is_told.then_some(availability)).await;
        }
        Ok(())
    }

    fn send(&mut self, broker: &Broker) {
        if !self.filters.is_empty() && broker.subscribe(&self.filters) {
            self.filters.clear();
        }
        while let Some(message) = self.outbox.next() {
            if !broker.publish(message) {
                break;
            }
        }
    }

    fn hear(&mut self, signal: Signal) {
        let url = &self.broker.url;
        match signal {
            Signal::Connected => {
                info!(%url, "connected to the MQTT broker");
                self.appear();
                self.outbox.start_over();
                self.filters = topics::for_board(self.sources.node, self.is_commanded());
                if let Some(cluster) = self.told.as_ref().and_then(|told| told.state.cluster()) {
                    self.filters.extend(topics::for_leader(cluster.id, self.is_commanded()));
                }
                self.look_at_board();
            }
            Signal::Confirmed => self.outbox.confirm(),
            Signal::Received(received) => self.take(&received),
            Signal::Lost(reason) => {
                warn!(%url, %reason, dropped = self.outbox.dropped(), "cannot connect to the MQTT broker");
            }
        }
    }

    /// What somebody says.
    fn take(&mut self, received: &Received) {
        let Some(subject) = Subject::of(&received.topic) else { return };
        match (subject, received.payload.as_slice()) {
            (Subject::HomeAssistant, b"online") => {
                self.is_repeat_wanted = true;
                self.repeat_if_wanted();
            }
            (Subject::Availability(node), said) if node == self.sources.node => match said {
                // The leader held this board for lost, or this is the last will of an old connection.
                b"offline" if self.withdrawn_until.is_none() => {
                    self.outbox.repeat_state(&received.topic)
                }
                b"" if self.withdrawn_until.is_none() => self.withdraw(),
                _ => {}
            },
            (_, b"") => {}
            _ => {
                self.take_back(&received.topic);
                self.follow(subject, received);
            }
        }
    }

    /// Says that the board is there.
    fn appear(&mut self) {
        self.withdrawn_until = None;
        let availability = topics::of_board(self.sources.node, "availability");
        self.outbox.put_state(availability, b"online".to_vec());
    }

    /// Says all again, but not whenever somebody likes: events wait for states.
    fn repeat_if_wanted(&mut self) {
        let is_soon = self.repeated_at.is_some_and(|at| at.elapsed() < REPORT_EVERY);
        if self.is_repeat_wanted && !is_soon {
            self.is_repeat_wanted = false;
            self.repeated_at = Some(Instant::now());
            self.outbox.repeat();
        }
    }

    /// Somebody took back what this board said: the leader, as it was removed, or whoever may write to the
    /// broker. It is silent for a while. The leader takes it back again if it is still no member then.
    fn withdraw(&mut self) {
        info!("this node was removed from its cluster: pausing MQTT reports");
        for topic in leading::of_gone_board(self.sources.node) {
            self.outbox.clear_state(&topic);
        }
        self.withdrawn_until = Some(Instant::now() + SILENCE);
    }

    /// Has the broker forget what it keeps of a thing that is gone.
    fn take_back(&mut self, topic: &str) {
        let Some(Told { state, .. }) = &self.told else { return };
        let Some(cluster) = state.cluster() else { return };
        for topic in leading::leftovers(cluster, state, topic) {
            self.outbox.clear_state(&topic);
        }
    }

    /// Follows a command, or says why not.
    fn follow(&self, subject: Subject, received: &Received) {
        let Some(orders) = &self.sources.orders else { return };
        let state = self.sources.state.borrow().clone();
        let is_ours = match subject.cluster() {
            Some(id) => self.told.is_some() && state.cluster().is_some_and(|it| it.id == id),
            None => subject == Subject::Reboot(self.sources.node),
        };
        let Received { topic, payload, is_retained } = received;
        let asked = is_ours.then(|| {
            wishes::order(subject, payload, *is_retained, &state, &self.sources.offers.borrow())
        });
        let Some(asked) = asked.flatten() else { return };
        let sent = asked.and_then(|order| orders.try_send(order).map_err(|_| Refusal::TooMany));
        if let Err(reason) = sent {
            let topic: String = topic.chars().take(TOPIC_SHOWN).collect();
            warn!(topic, %reason, "rejected an MQTT command");
        }
    }

    fn is_commanded(&self) -> bool {
        self.sources.orders.is_some()
    }

    fn look_at_board(&mut self) {
        self.repeat_if_wanted();
        if self.withdrawn_until.unwrap_or(self.settled_at) > Instant::now() {
            return;
        }
        if self.withdrawn_until.is_some() {
            self.appear();
        }
        let (node, report) = (self.sources.node, (self.sources.board)());
        let device = discovery::board(node, &report, self.is_commanded());
        let topic = topics::discovery(&topics::board_device(node));
        self.outbox.put_state(topic, device.to_string().into_bytes());
        let state = report::board_state(&report).to_string();
        self.outbox.put_state(topics::of_board(node, "state"), state.into_bytes());
    }

    fn look_at_cluster(&mut self) {
        let leads = *self.sources.leads.borrow_and_update();
        let state = self.sources.state.borrow_and_update().clone();
        let Some(cluster) = state.cluster() else { return };
        if !leads {
            return self.stop_leading();
        }
        let (me, is_commanded) = (self.sources.node, self.is_commanded());
        let events = match &self.told {
            Some(told) => events_between(&told.state, &state),
            None => {
                self.filters.extend(topics::for_leader(cluster.id, is_commanded));
                vec![Event::LeaderChanged { board: board_name(&state, Some(me)) }]
            }
        };
        for event in events {
            let payload = event.payload().to_string().into_bytes();
            self.outbox.put_event(topics::of_cluster(cluster.id, "event"), payload);
        }
        let kept = leading::kept(cluster, &state, me, is_commanded, &self.sources.offers.borrow());
        let topics: BTreeSet<String> = kept.keys().cloned().collect();
        for (topic, payload) in kept {
            self.outbox.put_state(topic, payload);
        }
        let before = self.told.take().map(|told| told.topics).unwrap_or_default();
        for topic in before.difference(&topics) {
            match Subject::of(topic) {
                // It is back, and says so itself.
                Some(Subject::Availability(node)) if state.node(node).is_some() => {
                    self.outbox.forget_state(topic);
                }
                _ => self.outbox.clear_state(topic),
            }
            for topic in leading::leftovers(cluster, &state, topic) {
                self.outbox.clear_state(&topic);
            }
        }
        self.told = Some(Told { state: Arc::clone(&state), topics });
    }

    /// Leaves it to another to speak for the cluster.
    fn stop_leading(&mut self) {
        for topic in self.told.take().map(|told| told.topics).unwrap_or_default() {
            self.outbox.forget_state(&topic);
        }
    }
}

/// Whether there is a connection, and when the next attempt is due if not.
#[derive(Debug)]
struct Connection {
    is_up: bool,
    retry_at: Option<Instant>,
    pause: Duration,
}

impl Default for Connection {
    fn default() -> Self {
        Self { is_up: false, retry_at: None, pause: RETRY_FIRST }
    }
}

impl Connection {
    /// What the broker says next, after the pause that is due. rumqttc itself retries at once.
    async fn next(&mut self, broker: &mut Broker) -> Signal {
        if let Some(at) = self.retry_at {
            sleep_until(at).await;
            self.retry_at = None;
        }
        let signal = broker.next().await;
        match signal {
            Signal::Connected => *self = Self { is_up: true, ..Self::default() },
            Signal::Lost(_) => {
                self.is_up = false;
                self.retry_at = Some(Instant::now() + self.pause);
                self.pause = (self.pause * 2).min(RETRY_MAX);
            }
            Signal::Confirmed | Signal::Received(_) => {}
        }
        signal
    }
}

/// An orderly end is told by ourselves; only a lost board needs its last will.
async fn say_goodbye(broker: &mut Broker, availability: Option<String>) {
    if let Some(topic) = availability {
        broker.publish(Message { topic, payload: b"offline".to_vec(), is_retained: true });
    }
    broker.disconnect();
    let deadline = Instant::now() + GOODBYE;
    while let Ok(signal) = tokio::time::timeout_at(deadline, broker.next()).await {
        if matches!(signal, Signal::Lost(_)) {
            break;
        }
    }
}
