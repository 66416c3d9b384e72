//! Polls the broker in its own task, reconnects, and reports an outage as a health warning.
//!
//! rumqttc connects inside `poll`, so polling it in a `select!` would restart a slow handshake
//! whenever another branch is ready.

use std::time::Duration;

use bramble_node::HealthWarnings;
use bramble_node::health::Source;
use rumqttc::{AsyncClient, QoS, SubscribeFilter};
use tokio::{sync::mpsc, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    broker::{Broker, Signal},
    outbox::Message,
};

/// The first delay after a lost connection. It doubles up to [`RETRY_MAX`].
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The consecutive failures that raise a warning. A restart of the broker causes fewer.
const FAILURES_MIN: u32 = 3;
/// The number of times that the warning changes during one outage.
const REASONS_MAX: usize = 8;
const SIGNALS_MAX: usize = 16;

/// A connection that is kept open until it is dropped.
pub(crate) struct Connection {
    client: AsyncClient,
    /// Each signal, and whether subscriptions are disabled.
    signals: mpsc::Receiver<(Signal, bool)>,
    pub(crate) is_up: bool,
    is_flooded: bool,
    _task: AbortOnDropHandle<()>,
}

impl Connection {
    pub(crate) fn open(broker: Broker, url: String, warnings: HealthWarnings) -> Self {
        let (client, (sender, signals)) = (broker.client(), mpsc::channel(SIGNALS_MAX));
        let task =
            AbortOnDropHandle::new(bramble_threads::spawn(poll(broker, url, warnings, sender)));
        Self { client, signals, is_up: false, is_flooded: false, _task: task }
    }

    /// The next signal. Safe to cancel.
    pub(crate) async fn next(&mut self) -> Option<Signal> {
        let (signal, is_flooded) = self.signals.recv().await?;
        (self.is_up, self.is_flooded) = (!matches!(signal, Signal::Lost(_)), is_flooded);
        Some(signal)
    }

    /// Queues a message. Returns `false` if the queue is full.
    pub(crate) fn publish(&self, Message { topic, payload, is_retained }: Message) -> bool {
        self.client.try_publish(topic, QoS::AtLeastOnce, is_retained, payload).is_ok()
    }

    /// Queues subscriptions. Returns `false` if the queue is full.
    pub(crate) fn subscribe(&self, filters: &[String]) -> bool {
        // A command that is delivered twice would run twice.
        let filter = |filter: &String| SubscribeFilter::new(filter.clone(), QoS::AtMostOnce);
        self.is_flooded || self.client.try_subscribe_many(filters.iter().map(filter)).is_ok()
    }
}

async fn poll(
    mut broker: Broker,
    url: String,
    warnings: HealthWarnings,
    signals: mpsc::Sender<(Signal, bool)>,
) {
    let mut outage = Outage::default();
    loop {
        let (signal, mut delay) = (broker.next().await, None);
        match &signal {
            Signal::Lost(reason) => {
                delay = Some(outage.delay());
                if outage.record(reason) {
                    let text = format!("cannot connect to the MQTT broker {url}: {reason}");
                    warnings.set(Source::Mqtt, vec![text]);
                }
            }
            // Not `Connected`: a broker may accept a client and drop it at its first message.
            Signal::Confirmed if outage.failures > 0 => {
                outage = Outage::default();
                warnings.set(Source::Mqtt, Vec::new());
            }
            _ => {}
        }
        if signals.send((signal, broker.is_flooded())).await.is_err() {
            return;
        }
        if let Some(delay) = delay {
            sleep(delay).await;
        }
    }
}

/// The failures since the broker last acknowledged a message.
#[derive(Default)]
struct Outage {
    failures: u32,
    reported: Vec<String>,
    last_reason: String,
}

impl Outage {
    fn delay(&self) -> Duration {
        RETRY_FIRST.saturating_mul(2_u32.saturating_pow(self.failures)).min(RETRY_MAX)
    }

    /// Counts a failure and returns whether to report it. Every change of a warning is written to
    /// the Raft log, so an earlier reason is reported again only when it occurs twice in a row.
    fn record(&mut self, reason: &str) -> bool {
        self.failures = self.failures.saturating_add(1);
        let has_returned =
            self.last_reason == reason && self.reported.last().is_some_and(|it| it != reason);
        reason.clone_into(&mut self.last_reason);
        let is_new = self.failures >= FAILURES_MIN
            && self.reported.len() < REASONS_MAX
            && (has_returned || self.reported.iter().all(|it| it != reason));
        if is_new {
            self.reported.push(reason.to_owned());
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use bramble_config::MqttConfig;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
        time::timeout,
    };

    use super::*;

    #[test]
    fn an_outage_with_alternating_reasons_stops_changing_the_warning() {
        let mut outage = Outage::default();
        let reported = ["a", "b", "a", "b", "a", "b"].map(|reason| outage.record(reason));
        assert_eq!(reported, [false, false, true, true, false, false]);
        assert_eq!(outage.delay(), RETRY_MAX);
    }

    #[test]
    fn a_transient_error_does_not_hide_the_lasting_reason() {
        let mut outage = Outage::default();
        let reported = ["a", "a", "a", "b", "a", "a", "a"].map(|reason| outage.record(reason));
        assert_eq!(reported, [false, false, true, true, false, true, false]);
    }

    #[tokio::test]
    async fn a_slow_broker_handshake_survives_other_events() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("mqtt://{}", listener.local_addr().unwrap());
        let config = MqttConfig { url: url.clone(), ..MqttConfig::default() };
        let broker = Broker::new(&config, "test".to_owned(), "availability").unwrap();
        let mut connection = Connection::open(broker, url, HealthWarnings::default());
        let mut stream = loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            if stream.read_u8().await.is_ok() {
                break stream;
            }
        };
        for _ in 0..5 {
            assert!(timeout(Duration::from_millis(10), connection.next()).await.is_err());
        }
        let connack = [0x20, 2, 0, 0];
        stream.write_all(&connack).await.unwrap();
        assert!(matches!(connection.next().await, Some(Signal::Connected)));
    }
}
