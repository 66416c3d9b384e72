//! A client of `wpa_supplicant`'s control socket.
//!
//! Requests, replies and events are single datagrams. An event begins with its priority: `<3>`.

use std::{fs, io, path::Path, time::Duration};

use tokio::{
    net::UnixDatagram,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::diagnosis::Failure;

/// The timeout for the socket to appear, and for each reply. Some driver calls block the supplicant
/// for seconds.
const TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_INTERVAL: Duration = Duration::from_millis(100);
const DATAGRAM_MAX: usize = 4096;
/// The size of the supplicant's table of access points (`bss_max_count`).
const ACCESS_POINTS_MAX: usize = 200;
/// Selects an access point's `id`, `flags` and `ssid`.
const FIELDS: &str = "MASK=0x1801";

/// A connection that also receives events.
pub(super) struct Control {
    socket: UnixDatagram,
    failure: Option<Failure>,
    /// Whether an event since the last status request may have changed the status.
    is_stale: bool,
}

impl Control {
    /// Connects from `client` to `server`, which a new supplicant takes a moment to create.
    pub(super) async fn attach(server: &Path, client: &Path) -> io::Result<Self> {
        // Left by the previous connection. If it cannot be removed, `bind` fails.
        let _ = fs::remove_file(client);
        let socket = UnixDatagram::bind(client)?;
        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = socket.connect(server) {
            if Instant::now() >= deadline {
                return Err(error);
            }
            sleep(CONNECT_INTERVAL).await;
        }
        let mut control = Self { socket, failure: None, is_stale: false };
        match control.request("ATTACH").await?.trim_end() {
            "OK" => Ok(control),
            _ => Err(io::Error::other("the event subscription was refused")),
        }
    }

    pub(super) async fn is_connected(&mut self) -> io::Result<bool> {
        self.is_stale = false;
        Ok(field(&self.request("STATUS").await?, "wpa_state") == Some("COMPLETED"))
    }

    /// Whether the driver supports SAE, the authentication of WPA3.
    pub(super) async fn supports_sae(&mut self) -> io::Result<bool> {
        Ok(self.request("GET_CAPABILITY auth_alg").await?.split_whitespace().any(|it| it == "SAE"))
    }

    /// The security flags of each access point in range that offers `ssid`.
    pub(super) async fn offers(&mut self, ssid: &str) -> io::Result<Vec<String>> {
        let (ssid, mut offers) = (escape(ssid), Vec::new());
        // One at a time: `SCAN_RESULTS` is truncated in a crowded area.
        let mut position = "FIRST".to_owned();
        for _ in 0..ACCESS_POINTS_MAX {
            let entry = self.request(&format!("BSS {position} {FIELDS}")).await?;
            let Some(id) = field(&entry, "id") else { break };
            if field(&entry, "ssid") == Some(&ssid) {
                offers.extend(field(&entry, "flags").map(str::to_owned));
            }
            position = format!("NEXT-{id}");
        }
        Ok(offers)
    }

    /// Why connecting has failed since the last successful connection.
    pub(super) fn failure(&self) -> Option<Failure> {
        self.failure
    }

    /// Waits for an event that may have changed the status, at most for `limit`.
    pub(super) async fn wait(&mut self, limit: Duration) -> io::Result<()> {
        let deadline = Instant::now() + limit;
        while !self.is_stale {
            let Ok(received) = timeout_at(deadline, self.receive()).await else { break };
            received?;
        }
        Ok(())
    }

    async fn request(&mut self, command: &str) -> io::Result<String> {
        let exchange = async {
            self.socket.send(command.as_bytes()).await?;
            loop {
                if let Some(reply) = self.receive().await? {
                    return Ok(reply);
                }
            }
        };
        timeout(TIMEOUT, exchange).await.map_err(|_| io::ErrorKind::TimedOut)?
    }

    /// Receives one datagram. Returns a reply, and records an event.
    async fn receive(&mut self) -> io::Result<Option<String>> {
        let mut buffer = vec![0; DATAGRAM_MAX];
        let length = self.socket.recv(&mut buffer).await?;
        let text = String::from_utf8_lossy(&buffer[..length]);
        let Some((_, event)) = text.strip_prefix('<').and_then(|rest| rest.split_once('>')) else {
            return Ok(Some(text.into_owned()));
        };
        if event.starts_with("CTRL-EVENT-CONNECTED") {
            (self.failure, self.is_stale) = (None, true);
        } else if let Some(failure) = Failure::from_event(event) {
            // Access points also reject a client for a while after a wrong password.
            if self.failure != Some(Failure::WrongPassword) {
                (self.failure, self.is_stale) = (Some(failure), true);
            }
        } else if event.starts_with("CTRL-EVENT-DISCONNECTED") {
            self.is_stale = true;
        }
        Ok(None)
    }
}

/// The value of a `key=value` line.
fn field<'a>(reply: &'a str, key: &str) -> Option<&'a str> {
    reply.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
}

/// An SSID as the supplicant prints it.
fn escape(ssid: &str) -> String {
    let escape = |byte: u8| match byte {
        0x1b => "\\e".to_owned(),
        b'\'' => "'".to_owned(),
        _ => byte.escape_ascii().to_string(),
    };
    ssid.bytes().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::{Control, Duration, Failure, UnixDatagram, escape};

    #[test]
    fn an_ssid_is_escaped_as_the_supplicant_does() {
        assert_eq!(escape("Ann's \"é\"\\\n\t\x1b\0"), r#"Ann's \"\xc3\xa9\"\\\n\t\e\x00"#);
    }

    #[tokio::test]
    async fn events_between_replies_are_recorded() {
        let directory = tempfile::tempdir().unwrap();
        let (server, client) = (directory.path().join("wlan0"), directory.path().join("client"));
        let wrong_key = "<3>CTRL-EVENT-SSID-TEMP-DISABLED id=0 ssid=\"home\" reason=WRONG_KEY";
        let rejected = "<3>CTRL-EVENT-ASSOC-REJECT status_code=17";
        let script: [(&str, &[&str]); 6] = [
            ("ATTACH", &["OK\n"]),
            ("STATUS", &[wrong_key, rejected, "wpa_state=SCANNING\n"]),
            ("BSS FIRST MASK=0x1801", &["id=4\nflags=[ESS]\nssid=home 2\n"]),
            ("BSS NEXT-4 MASK=0x1801", &["id=7\nflags=[WPA2-SAE-CCMP][ESS]\nssid=home\n"]),
            ("BSS NEXT-7 MASK=0x1801", &[""]),
            ("STATUS", &["wpa_state=COMPLETED\n", "<3>CTRL-EVENT-CONNECTED - Connection to"]),
        ];
        let supplicant = async {
            let (socket, mut buffer) = (UnixDatagram::bind(&server).unwrap(), [0; 64]);
            for (request, datagrams) in script {
                let length = socket.recv(&mut buffer).await.unwrap();
                assert_eq!(&buffer[..length], request.as_bytes());
                for datagram in datagrams {
                    socket.send_to(datagram.as_bytes(), &client).await.unwrap();
                }
            }
        };
        let daemon = async {
            let mut control = Control::attach(&server, &client).await.unwrap();
            assert!(!control.is_connected().await.unwrap());
            assert_eq!(control.failure(), Some(Failure::WrongPassword));
            assert_eq!(control.offers("home").await.unwrap(), ["[WPA2-SAE-CCMP][ESS]"]);
            assert!(control.is_connected().await.unwrap());
            control.wait(Duration::from_secs(60)).await.unwrap();
            assert_eq!(control.failure(), None);
        };
        tokio::join!(daemon, supplicant);
    }
}
