//! The origin of a URL.

use std::{fmt, net::IpAddr};

use hyper::{Uri, http::uri::Authority};

/// The scheme, host and port of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// Whether the scheme is `https`.
    pub is_secure: bool,
    /// A name or an address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Origin {
    /// Parses `host` or `host:port`.
    pub fn parse(text: &str, is_secure: bool) -> Option<Self> {
        let authority: Authority = text.parse().ok()?;
        if authority.as_str().contains('@') {
            return None;
        }
        let port = match (authority.port_u16(), is_secure) {
            (Some(port), _) => port,
            // The port is not a number.
            _ if authority.as_str() != authority.host() => return None,
            (None, true) => 443,
            (None, false) => 80,
        };
        let host = authority.host().trim_matches(['[', ']']).to_ascii_lowercase();
        (!host.is_empty()).then_some(Self { is_secure, host, port })
    }

    /// The origin of an absolute HTTP or HTTPS URL.
    pub fn of(uri: &Uri) -> Option<Self> {
        let is_secure = match uri.scheme_str()? {
            "https" => true,
            "http" => false,
            _ => return None,
        };
        Self::parse(uri.authority()?.as_str(), is_secure)
    }

    /// Whether the host is `localhost` or a loopback address.
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// Whether `hosts` has this `host:port`, or this host without a port.
    pub fn is_among(&self, hosts: &[String]) -> bool {
        hosts.iter().any(|entry| {
            entry.trim_matches(['[', ']']).eq_ignore_ascii_case(&self.host)
                || Self::parse(entry, self.is_secure).as_ref() == Some(self)
        })
    }

    /// The host, and the port unless it is the default.
    fn authority(&self) -> String {
        let Self { is_secure, host, port } = self;
        let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        match (is_secure, port) {
            (true, 443) | (false, 80) => host,
            _ => format!("{host}:{port}"),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_secure { "https" } else { "http" };
        write!(formatter, "{scheme}://{}", self.authority())
    }
}

#[cfg(test)]
mod tests {
    use super::Origin;

    #[test]
    fn hosts_are_read_with_and_without_ports() {
        let text = |host, is_secure| Origin::parse(host, is_secure).map(|it| it.to_string());
        assert_eq!(text("ghcr.io", true).as_deref(), Some("https://ghcr.io"));
        assert_eq!(text("PI.local:5000", false).as_deref(), Some("http://pi.local:5000"));
        assert_eq!(text("[::1]:5000", false).as_deref(), Some("http://[::1]:5000"));
        for bad in ["", "a b", "user@host", "host:port", "host:99999", "host/path"] {
            assert_eq!(text(bad, true), None, "{bad}");
        }
    }
}
