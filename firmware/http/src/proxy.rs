//! Proxy selection, by the conventions of `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.

use std::{fmt, net::IpAddr};

use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::header::HeaderValue;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;

use crate::Origin;

/// The configured proxies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proxies {
    /// For servers with TLS.
    https: Option<Proxy>,
    /// For servers without TLS.
    http: Option<Proxy>,
    /// Servers that are reached directly.
    exceptions: Vec<Exception>,
}

/// A proxy. Its password is never printed.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proxy {
    pub(crate) origin: Origin,
    /// The `Proxy-Authorization` header.
    pub(crate) authorization: Option<HeaderValue>,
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
    Addresses(IpNet),
    /// A host by its name or address, and its subdomains, on one port or on all.
    Name {
        name: String,
        includes_apex: bool,
        port: Option<u16>,
    },
}

/// A proxy URL is invalid. It may contain a password, so the message omits it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid proxy: expected http://host:port or http://user:password@host:port")]
pub struct ParseProxyError;

impl Proxies {
    /// Parses the three settings. An empty string means unset.
    pub fn new(https: &str, http: &str, exceptions: &str) -> Result<Self, ParseProxyError> {
        let exceptions = exceptions.split([',', ' ']).filter(|text| !text.is_empty());
        Ok(Self {
            https: Proxy::parse(https)?,
            http: Proxy::parse(http)?,
            exceptions: exceptions.filter_map(Exception::parse).collect(),
        })
    }

    /// The proxy for a server, or `None` for a direct connection.
    pub(crate) fn select(&self, server: &Origin) -> Option<&Proxy> {
        let address: Option<IpAddr> = server.host.parse().ok();
        let is_loopback = server.host == "localhost" || address.is_some_and(|it| it.is_loopback());
        if is_loopback || self.exceptions.iter().any(|it| it.matches(server, address)) {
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
        let (user, authority) = match rest.rsplit_once('@') {
            Some((user, authority)) => (Some(user), authority),
            None => (None, rest),
        };
        let authorization = match user {
            None => None,
            Some(user) => {
                let value = format!(
                    "Basic {}",
                    STANDARD.encode(percent_decode(user).ok_or(ParseProxyError)?)
                );
                let mut value = HeaderValue::from_str(&value).map_err(|_| ParseProxyError)?;
                value.set_sensitive(true);
                Some(value)
            }
        };
        let origin = Origin::parse(authority, is_secure).ok_or(ParseProxyError)?;
        Ok(Some(Self { origin, authorization }))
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
        let suffix = name.strip_prefix('.');
        let name = suffix.unwrap_or(name).to_owned();
        (!name.is_empty()).then_some(Self::Name { name, includes_apex: suffix.is_none(), port })
    }

    fn matches(&self, server: &Origin, address: Option<IpAddr>) -> bool {
        match self {
            Self::All => true,
            Self::Addresses(subnet) => address.is_some_and(|address| subnet.contains(&address)),
            Self::Name { name, includes_apex, port } => {
                let before = server.host.strip_suffix(name.as_str());
                port.is_none_or(|port| port == server.port)
                    && before
                        .is_some_and(|it| it.ends_with('.') || (it.is_empty() && *includes_apex))
            }
        }
    }
}

/// Decodes `%40` and the like. `None` if an escape is malformed.
fn percent_decode(text: &str) -> Option<Vec<u8>> {
    let bytes: Vec<u8> = percent_decode_str(text).collect();
    (bytes.len() + 2 * text.matches('%').count() == text.len()).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::{Origin, Proxies};

    fn proxy_for(proxies: &Proxies, server: &str, is_secure: bool) -> Option<String> {
        let server = Origin::parse(server, is_secure).unwrap();
        proxies.select(&server).map(|proxy| proxy.origin.to_string())
    }

    #[test]
    fn the_proxy_applies_to_all_but_the_exceptions() {
        let exceptions = "nas.home, .lan,192.168.0.0/16,[fd00::1],only.org:444";
        let proxies = Proxies::new("http://a:3128/", "b:80", exceptions).unwrap();
        let by_a = Some("http://a:3128".to_owned());
        for server in ["ghcr.io", "nas.home.org", "lan", "10.0.0.1", "only.org", "anas.home"] {
            assert_eq!(proxy_for(&proxies, server, true), by_a, "{server}");
        }
        let own = ["localhost:5000", "127.0.0.1", "[::1]:5000"];
        let others =
            ["NAS.home", "a.nas.home", "pi.lan", "192.168.3.4", "[fd00::1]", "only.org:444"];
        for server in own.into_iter().chain(others) {
            assert_eq!(proxy_for(&proxies, server, true), None, "{server}");
        }
        assert_eq!(proxy_for(&proxies, "ghcr.io", false).as_deref(), Some("http://b"));
        let none = Proxies::new("http://a", "", "*").unwrap();
        assert_eq!(proxy_for(&none, "ghcr.io", true), None);
        assert_eq!(proxy_for(&Proxies::default(), "ghcr.io", true), None);
    }

    #[test]
    fn a_proxys_password_is_sent_and_never_shown() {
        let proxies = Proxies::new("http://me:p%40ss@a:1", "", "").unwrap();
        let proxy = proxies.https.clone().unwrap();
        assert_eq!(proxy.authorization.clone().unwrap(), "Basic bWU6cEBzcw==");
        let displayed = format!("{proxies:?}{:?}", proxy.authorization);
        assert!(!displayed.contains("bWU6") && !displayed.contains("p%40ss"), "{displayed}");
        for bad in ["ftp://a", "http://a b", "http://a:b:c", "http://%4@a"] {
            let error = Proxies::new(bad, "", "").unwrap_err().to_string();
            assert!(!error.contains(bad), "{error}");
        }
    }
}
