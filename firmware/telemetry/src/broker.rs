//! The connection to the broker.

mod relay;

use std::{path::PathBuf, time::Duration};

use bramble_cluster::{chain, settings::parse_broker_url};
use bramble_config::MqttConfig;
use rumqttc::{
    AsyncClient, ConnectionError, Event as MqttEvent, EventLoop, Incoming, LastWill, MqttOptions,
    QoS, StateError, Transport, mqttbytes,
};
use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, pem::PemObject},
};

use self::relay::Relay;

/// The MQTT keep-alive interval.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// The capacity of rumqttc's request queue: one publish in flight, one pong, and subscriptions.
const REQUESTS: usize = 8;
/// The incoming packet limit, enough for commands and for retained service states.
const INCOMING_BYTES_MAX: usize = 64 * 1024;
/// The outgoing packet limit.
const OUTGOING_BYTES_MAX: usize = 256 * 1024;

/// The broker's settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BrokerConfigError {
    /// The URL is invalid.
    #[error("[mqtt] url: invalid URL `{url}`: expected mqtt://host[:port] or mqtts://host[:port]")]
    Url {
        /// The configured URL.
        url: String,
    },
    /// The CA certificate cannot be read.
    #[error("[mqtt] ca: failed to read a certificate from {path}")]
    Authority {
        /// The file's path.
        path: PathBuf,
        /// The cause; `None` if the file contains no certificate.
        #[source]
        source: Option<rustls::pki_types::pem::Error>,
    },
    /// TLS cannot be set up.
    #[error("[mqtt] failed to set up TLS")]
    Tls(#[source] rustls::Error),
    /// The local socket cannot be created.
    #[error("[mqtt] failed to create a socket")]
    Socket(#[source] std::io::Error),
}

/// An event on the broker connection.
#[derive(Debug)]
pub(crate) enum Signal {
    /// The connection is established.
    Connected,
    /// The broker acknowledged the message in flight.
    Confirmed,
    /// A message arrived on a subscription.
    Received(Received),
    /// The connection was lost, for the given reason.
    Lost(String),
}

/// An incoming message.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) topic: String,
    pub(crate) payload: Vec<u8>,
    /// Whether the message was retained, and so may be of any age.
    pub(crate) is_retained: bool,
}

/// A connection to the broker that is opened again whenever it is polled after a loss.
pub(crate) struct Broker {
    client: AsyncClient,
    events: EventLoop,
    relay: Relay,
    /// An oversized message closed the connection. If it is retained, it would close the next one
    /// too, so subscriptions are disabled.
    is_flooded: bool,
}

impl Broker {
    /// Prepares the connection. `availability` is the topic of the last will, `offline`.
    pub(crate) fn new(
        config: &MqttConfig,
        client_id: String,
        availability: &str,
    ) -> Result<Self, BrokerConfigError> {
        let (host, port, is_tls) = parse_url(&config.url)?;
        let tls = is_tls.then(|| tls(config)).transpose()?;
        let relay = Relay::start(host, port, tls).map_err(BrokerConfigError::Socket)?;
        let mut options = MqttOptions::new(client_id, relay.address.clone(), port);
        options.set_transport(Transport::Unix);
        options.set_keep_alive(KEEP_ALIVE);
        options.set_max_packet_size(INCOMING_BYTES_MAX, OUTGOING_BYTES_MAX);
        options.set_last_will(LastWill::new(availability, "offline", QoS::AtLeastOnce, true));
        if let Some(username) = &config.username {
            options.set_credentials(username, config.password.clone().unwrap_or_default());
        }
        let (client, mut events) = AsyncClient::new(options, REQUESTS);
        // The relay must time out first, because it knows the reason.
        events.network_options.set_connection_timeout(relay::CONNECT_TIMEOUT.as_secs() + 2);
        Ok(Self { client, events, relay, is_flooded: false })
    }

    /// A handle for requests, which are sent while [`Self::next`] is polled.
    pub(crate) fn client(&self) -> AsyncClient {
        self.client.clone()
    }

    /// Whether an oversized message has disabled subscriptions.
    pub(crate) const fn is_flooded(&self) -> bool {
        self.is_flooded
    }

    /// The next signal. Cancelling this abandons a connection attempt.
    pub(crate) async fn next(&mut self) -> Signal {
        loop {
            match self.events.poll().await {
                Ok(MqttEvent::Incoming(Incoming::ConnAck(_))) => return Signal::Connected,
                Ok(MqttEvent::Incoming(Incoming::PubAck(_))) => return Signal::Confirmed,
                Ok(MqttEvent::Incoming(Incoming::Publish(message))) => {
                    return Signal::Received(Received {
                        topic: message.topic,
                        payload: message.payload.into(),
                        is_retained: message.retain,
                    });
                }
                Ok(_) => {}
                Err(ConnectionError::MqttState(StateError::Deserialization(
                    mqttbytes::Error::PayloadSizeLimitExceeded(bytes),
                ))) => {
                    self.is_flooded = true;
                    return Signal::Lost(format!(
                        "received an oversized MQTT message ({bytes} bytes): subscriptions are \
                         disabled until this node restarts"
                    ));
                }
                Err(error) => {
                    let cause = self.relay.take_error();
                    return Signal::Lost(
                        cause.map_or_else(|| chain(&error), |cause| chain(&cause)),
                    );
                }
            }
        }
    }
}

fn tls(config: &MqttConfig) -> Result<ClientConfig, BrokerConfigError> {
    let roots = match &config.ca {
        Some(path) => {
            let error = |source| BrokerConfigError::Authority { path: path.clone(), source };
            let certificates = CertificateDer::pem_file_iter(path)
                .and_then(Iterator::collect::<Result<Vec<_>, _>>)
                .map_err(|source| error(Some(source)))?;
            if certificates.is_empty() {
                return Err(error(None));
            }
            certificates
        }
        None => webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec(),
    };
    bramble_http::tls_config(roots).map_err(BrokerConfigError::Tls)
}

/// Splits `mqtt[s]://host[:port]`.
fn parse_url(url: &str) -> Result<(String, u16, bool), BrokerConfigError> {
    parse_broker_url(url).ok_or_else(|| BrokerConfigError::Url { url: url.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_parsed() {
        let parsed = |url| parse_url(url).map_err(|error| error.to_string());
        assert_eq!(parsed("mqtt://home"), Ok(("home".to_owned(), 1883, false)));
        assert_eq!(parsed("mqtts://home/"), Ok(("home".to_owned(), 8883, true)));
        assert_eq!(parsed("mqtt://10.0.0.1:99"), Ok(("10.0.0.1".to_owned(), 99, false)));
        assert_eq!(parsed("mqtt://[fd00::1]:99"), Ok(("fd00::1".to_owned(), 99, false)));
        assert_eq!(parsed("mqtt://[fd00::1]"), Ok(("fd00::1".to_owned(), 1883, false)));
    }

    #[test]
    fn bad_urls_are_refused() {
        for url in [
            "",
            "home",
            "http://home",
            "mqtt://",
            "mqtt://:1",
            "mqtt://h:0",
            "mqtt://h:x",
            "mqtt://u@h",
        ] {
            assert!(parse_url(url).is_err(), "{url}");
        }
    }

    #[test]
    fn the_password_is_not_shown_by_debug() {
        let config = MqttConfig {
            url: "mqtt://h".to_owned(),
            username: Some("u".to_owned()),
            password: Some("hunter2".to_owned()),
            ..MqttConfig::default()
        };
        assert!(!format!("{config:?}").contains("hunter2"));
    }
}
