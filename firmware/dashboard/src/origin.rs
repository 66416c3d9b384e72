//! Protection against cross-site requests and DNS rebinding.

use std::net::IpAddr;

use axum::http::{HeaderMap, Method, header};
use bramble_control::Control;

/// The default host name.
const NAME: &str = "bramble.local";
/// Domains that home networks use and the public DNS does not delegate.
const PRIVATE_DOMAINS: [&str; 6] =
    [".local", ".lan", ".home", ".home.arpa", ".internal", ".localdomain"];

/// Refuses requests that another site caused.
///
/// The host must be a name that cannot be registered publicly, which prevents DNS rebinding. A
/// change must come from the dashboard's own origin.
pub(super) fn check(method: &Method, headers: &HeaderMap) -> Result<(), &'static str> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let host = text(header::HOST).unwrap_or_default();
    if !is_local_host(without_port(host)) {
        return Err(
            "unrecognized host name: open https://bramble.local, the node's IP address, or a name \
             in .lan, .internal or .home.arpa\n",
        );
    }
    if matches!(*method, Method::GET | Method::HEAD) && !headers.contains_key(header::UPGRADE) {
        return Ok(());
    }
    let is_same_origin = match (text(header::ORIGIN), text(header::HeaderName::from_static(SITE))) {
        (Some(origin), _) => {
            origin.strip_prefix("https://").is_some_and(|origin| origin.eq_ignore_ascii_case(host))
        }
        (None, Some(site)) => site == "same-origin",
        // No browser sends this.
        (None, None) => true,
    };
    if is_same_origin { Ok(()) } else { Err("cross-origin request rejected\n") }
}

/// The header in which browsers report a request's origin.
const SITE: &str = "sec-fetch-site";

/// The name or address that the visitor used.
pub(super) fn host(headers: &HeaderMap) -> &str {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    host.map(without_port).filter(|host| is_local_host(host)).unwrap_or(NAME)
}

/// Whether the visitor used the name of an ingress route. A worker knows only those in `.local`.
pub(super) fn is_route(control: &Control, headers: &HeaderMap) -> bool {
    let name = host(headers).trim_end_matches('.').to_ascii_lowercase();
    control.node.network_map().ingress.as_ref().is_some_and(|ingress| {
        ingress.local_names.contains(&name)
            || control.cluster.state().routes().iter().any(|route| route.host == name)
    })
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        // An IPv6 address is in brackets.
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

/// An IP address, a local name, or a name without a domain.
fn is_local_host(host: &str) -> bool {
    let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    address.parse::<IpAddr>().is_ok()
        || (!name.is_empty()
            && name.bytes().all(is_name)
            && (PRIVATE_DOMAINS.iter().any(|domain| name.ends_with(domain)) || !name.contains('.')))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_allowed(method: Method, headers: &[(&'static str, &'static str)]) -> bool {
        let headers = headers.iter().map(|(name, value)| {
            (header::HeaderName::from_static(name), header::HeaderValue::from_static(value))
        });
        check(&method, &headers.collect()).is_ok()
    }

    #[test]
    fn publicly_registrable_host_names_are_rejected() {
        for host in ["bramble.local", "pi-1.local:7443", "192.168.1.5", "[fd00::1]:7443", "pi-1"] {
            assert!(is_allowed(Method::GET, &[("host", host)]), "{host}");
        }
        for host in ["example.org", "local.example.org:443", "", "a b", "bramble.local.evil.com"] {
            assert!(!is_allowed(Method::GET, &[("host", host)]), "{host}");
        }
        assert!(!is_allowed(Method::GET, &[]));
        assert!(is_local_host("Bramble.LAN.") && is_local_host("pi.home.arpa"));
        assert!(!is_local_host("bramble.lan.example.org") && !is_local_host("example.plan"));
    }

    #[test]
    fn changes_require_the_same_origin() {
        let host = ("host", "bramble.local");
        let post = |header| is_allowed(Method::POST, &[host, header]);
        assert!(post(("origin", "https://bramble.local")));
        assert!(post(("sec-fetch-site", "same-origin")));
        assert!(is_allowed(Method::POST, &[host]), "not a browser");
        for origin in ["https://example.org", "http://bramble.local", "https://a.local", "null"] {
            assert!(!post(("origin", origin)), "{origin}");
        }
        assert!(!post(("sec-fetch-site", "cross-site")));
        assert!(is_allowed(Method::GET, &[host, ("sec-fetch-site", "cross-site")]), "a link");
    }

    #[test]
    fn commands_use_the_requests_host() {
        let host_of = |value| {
            let value = header::HeaderValue::from_static(value);
            host(&HeaderMap::from_iter([(header::HOST, value)])).to_owned()
        };
        assert_eq!(host_of("192.168.1.5:7443"), "192.168.1.5");
        assert_eq!(host_of("[fd00::1]"), "[fd00::1]");
        assert_eq!(host_of("<script>"), "bramble.local");
    }
}
