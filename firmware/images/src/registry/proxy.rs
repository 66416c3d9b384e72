//! Proxies: who brings us to registries where the home has no way out of its own.

use std::{fmt, io, net::IpAddr};

use base64::{Engine, engine::general_purpose::STANDARD};
use bramble_cluster::Subnet;
use hyper::header::HeaderValue;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::origin::Origin;

/// Bytes of a proxy's answer before the way is open.
const ANSWER_BYTES: usize = 16 << 10;

/// Whom to ask for the way to a server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proxies {
    /// For servers with TLS.
    https: Option<Proxy>,
    /// For those without.
    http: Option<Proxy>,
    /// Servers that are reached without any.
    exceptions: Vec<Exception>,
}

/// A proxy. Its password is never printed.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Proxy {
    pub(super) origin: Origin,
    /// Who asks.
    pub(super) authorization: Option<HeaderValue>,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Proxy").field(&self.origin).finish()
    }
}

/// Servers without a proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Exception {
    All,
    Addresses(Subnet),
    /// A host by its name or address, with what is below it or that alone; at one port or at all.
    Name {
        name: String,
        has_itself: bool,
        port: Option<u16>,
    },
}

/// The address of a proxy is none. The text may hold a password and is not repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid proxy: expected http://host:port or http://user:password@host:port")]
pub struct ParseProxyError;

impl Proxies {
    /// Reads what a person says, as the variables `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` have it.
    /// Whatever is empty is not said.
    ///
    /// # Errors
    /// If an address is none.
    pub fn new(https: &str, http: &str, exceptions: &str) -> Result<Self, ParseProxyError> {
        let exceptions = exceptions.split([',', ' ']).filter(|text| !text.is_empty());
        Ok(Self {
            https: Proxy::parse(https)?,
            http: Proxy::parse(http)?,
            exceptions: exceptions.filter_map(Exception::parse).collect(),
        })
    }

    /// Who leads to a server; `None` is nobody: we go there ourselves.
    pub(super) fn way_to(&self, server: &Origin) -> Option<&Proxy> {
        let address: Option<IpAddr> = server.host.parse().ok();
        let is_own = server.host == "localhost" || address.is_some_and(|it| it.is_loopback());
        if is_own || self.exceptions.iter().any(|it| it.has(server, address)) {
            return None;
        }
        if server.is_secure { self.https.as_ref() } else { self.http.as_ref() }
    }
}

impl Proxy {
    fn parse(text: &str) -> Result<Option<Self>, ParseProxyError> {
        let text = text.trim().trim_end_matches('/');
        if text.is_empty() {
            return Ok(None);
        }
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let is_secure = match scheme {
            "http" => false,
            "https" => true,
            _ => return Err(ParseProxyError),
        };
        let (user, place) = match rest.rsplit_once('@') {
            Some((user, place)) => (Some(user), place),
            None => (None, rest),
        };
        let authorization = match user {
            None => None,
            Some(user) => {
                let value =
                    format!("Basic {}", STANDARD.encode(plain(user).ok_or(ParseProxyError)?));
                let mut value = HeaderValue::from_str(&value).map_err(|_| ParseProxyError)?;
                value.set_sensitive(true);
                Some(value)
            }
        };
        let origin = Origin::parse(place, is_secure).ok_or(ParseProxyError)?;
        Ok(Some(Self { origin, authorization }))
    }

    /// Has the proxy open a way to a server, on a connection to it.
    pub(super) async fn open(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        server: &Origin,
    ) -> io::Result<()> {
        let host = if server.host.contains(':') {
            format!("[{}]:{}", server.host, server.port)
        } else {
            format!("{}:{}", server.host, server.port)
        };
        let mut request = format!("CONNECT {host} HTTP/1.1\r\nHost: {host}\r\n").into_bytes();
        if let Some(authorization) = &self.authorization {
            request.extend_from_slice(b"Proxy-Authorization: ");
            request.extend_from_slice(authorization.as_bytes());
            request.extend_from_slice(b"\r\n");
        }
        request.extend_from_slice(b"\r\n");
        stream.write_all(&request).await?;
        let mut answer = Vec::new();
        // Byte by byte: what follows the answer is the server's.
        while !answer.ends_with(b"\r\n\r\n") {
            if answer.len() == ANSWER_BYTES {
                return Err(self.refusal("sent an oversized response"));
            }
            answer.push(stream.read_u8().await?);
        }
        let answer = String::from_utf8_lossy(&answer);
        let status = answer.split_ascii_whitespace().nth(1).unwrap_or_default();
        match status.starts_with('2') {
            true => Ok(()),
            false => Err(self.refusal(&format!("returned status {status:.3}"))),
        }
    }

    fn refusal(&self, reason: &str) -> io::Error {
        io::Error::other(format!("the proxy {} {reason}", self.origin))
    }
}

impl Exception {
    fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::All);
        }
        if let Ok(subnet) = text.parse() {
            return Some(Self::Addresses(subnet));
        }
        let (name, port) = match text.rsplit_once(':') {
            Some((name, port)) if !name.contains(':') || name.ends_with(']') => {
                (name, Some(port.parse().ok()?))
            }
            _ => (text, None),
        };
        let name = name.trim_matches(['[', ']']).to_ascii_lowercase();
        let name = name.strip_prefix('*').unwrap_or(&name);
        let below = name.strip_prefix('.');
        let name = below.unwrap_or(name).to_owned();
        (!name.is_empty()).then_some(Self::Name { name, has_itself: below.is_none(), port })
    }

    fn has(&self, server: &Origin, address: Option<IpAddr>) -> bool {
        match self {
            Self::All => true,
            Self::Addresses(subnet) => address.is_some_and(|address| subnet.contains(address)),
            Self::Name { name, has_itself, port } => {
                let before = server.host.strip_suffix(name.as_str());
                port.is_none_or(|port| port == server.port)
                    && before.is_some_and(|it| it.ends_with('.') || (it.is_empty() && *has_itself))
            }
        }
    }
}

/// Takes `%40` and the like back.
fn plain(text: &str) -> Option<Vec<u8>> {
    let mut bytes = text.bytes();
    let mut plain = Vec::new();
    while let Some(byte) = bytes.next() {
        plain.push(match byte {
            b'%' => {
                let digits = [bytes.next()?, bytes.next()?];
                u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?
            }
            byte => byte,
        });
    }
    Some(plain)
}

#[cfg(test)]
mod tests {
    use super::{Origin, Proxies};

    fn way(proxies: &Proxies, server: &str, is_secure: bool) -> Option<String> {
        let server = Origin::parse(server, is_secure).unwrap();
        proxies.way_to(&server).map(|proxy| proxy.origin.to_string())
    }

    #[test]
    fn a_proxy_leads_to_all_but_the_exceptions() {
        let exceptions = "nas.home, .lan,192.168.0.0/16,[fd00::1],only.org:444";
        let proxies = Proxies::new("http://a:3128/", "b:80", exceptions).unwrap();
        let by_a = Some("http://a:3128".to_owned());
        for server in ["ghcr.io", "nas.home.org", "lan", "10.0.0.1", "only.org", "anas.home"] {
            assert_eq!(way(&proxies, server, true), by_a, "{server}");
        }
        let own = ["localhost:5000", "127.0.0.1", "[::1]:5000"];
        let others =
            ["NAS.home", "a.nas.home", "pi.lan", "192.168.3.4", "[fd00::1]", "only.org:444"];
        for server in own.into_iter().chain(others) {
            assert_eq!(way(&proxies, server, true), None, "{server}");
        }
        assert_eq!(way(&proxies, "ghcr.io", false).as_deref(), Some("http://b"));
        let none = Proxies::new("http://a", "", "*").unwrap();
        assert_eq!(way(&none, "ghcr.io", true), None);
        assert_eq!(way(&Proxies::default(), "ghcr.io", true), None);
    }

    #[tokio::test]
    async fn a_proxy_opens_a_way_and_what_follows_is_the_servers() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let proxies = Proxies::new("http://me:secret@a:1", "", "").unwrap();
        let proxy = proxies.https.unwrap();
        let server = Origin::parse("[2001:db8::1]:444", true).unwrap();
        for (answer, is_open) in [
            (&b"HTTP/1.1 200 Connection established\r\nA: b\r\n\r\nfirst"[..], true),
            (b"HTTP/1.0 407 Proxy Authentication Required\r\n\r\n", false),
            (b"HTTP/1.1 200", false),
        ] {
            let (mut near, mut far) = tokio::io::duplex(1_024);
            far.write_all(answer).await.unwrap();
            far.shutdown().await.unwrap();
            assert_eq!(proxy.open(&mut near, &server).await.is_ok(), is_open);
            let mut asked = vec![0; 56];
            far.read_exact(&mut asked).await.unwrap();
            let asked = String::from_utf8_lossy(&asked).into_owned();
            assert!(asked.starts_with("CONNECT [2001:db8::1]:444 HTTP/1.1\r\nHost: "), "{asked}");
            if is_open {
                let mut rest = String::new();
                near.read_to_string(&mut rest).await.unwrap();
                assert_eq!(rest, "first");
            }
        }
    }

    #[test]
    fn a_proxys_password_is_sent_and_never_shown() {
        let proxies = Proxies::new("http://me:p%40ss@a:1", "", "").unwrap();
        let proxy = proxies.https.clone().unwrap();
        assert_eq!(proxy.authorization.clone().unwrap(), "Basic bWU6cEBzcw==");
        let shown = format!("{proxies:?}{:?}", proxy.authorization);
        assert!(!shown.contains("bWU6") && !shown.contains("p%40ss"), "{shown}");
        for bad in ["ftp://a", "http://a b", "http://a:b:c", "http://%4@a"] {
            let error = Proxies::new(bad, "", "").unwrap_err().to_string();
            assert!(!error.contains(bad), "{error}");
        }
    }
}
