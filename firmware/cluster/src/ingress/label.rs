//! Parses the ingress labels. `apply` depends on what is accepted here, so a later release must not
//! change that for entries that an earlier one can also apply.

use super::Route;
use crate::{ContainerNetwork, Rejection, ServiceId, ServiceSpec, limits};

/// The label with comma-separated `HOST:PORT` routes.
pub const ROUTE_LABEL: &str = "bramble.ingress";
/// The label that opens routes to the internet: `true`, `false` or comma-separated host names.
pub const PUBLIC_LABEL: &str = "bramble.ingress.public";
/// The label for routes whose port serves HTTPS, with the same values as [`PUBLIC_LABEL`].
pub const TLS_LABEL: &str = "bramble.ingress.upstream-tls";

const EXPECTED_HOSTS: &str = "expected true, false or host names from the label bramble.ingress";
const HOST_BYTES: usize = 253;
const PART_BYTES: usize = 63;
/// How much of an invalid value an error repeats.
const QUOTED_BYTES: usize = 80;

impl ServiceSpec {
    /// The values of [`ROUTE_LABEL`] and [`PUBLIC_LABEL`]. Container labels count too, because
    /// Compose's `labels` key sets those.
    pub fn route_labels(&self) -> [Option<&String>; 2] {
        [ROUTE_LABEL, PUBLIC_LABEL].map(|key| self.route_label(key))
    }

    fn route_label(&self, key: &str) -> Option<&String> {
        self.labels.get(key).or_else(|| self.task.container.labels.get(key))
    }

    /// The host names that [`TLS_LABEL`] selects. `apply` does not check that label, because earlier
    /// releases accept any value.
    pub fn tls_hosts(&self) -> Result<Vec<String>, Rejection> {
        let value = self.route_label(TLS_LABEL).map_or("", |it| it.trim());
        if value.is_empty() || value.eq_ignore_ascii_case("false") {
            return Ok(Vec::new());
        }
        let routes = self.routes(ServiceId::default())?;
        let hosts: Vec<String> = routes.into_iter().map(|route| route.host).collect();
        if hosts.is_empty() || value.eq_ignore_ascii_case("true") {
            return Ok(hosts);
        }
        let select = |entry| {
            let host = Some(normalize(entry)).filter(|host| hosts.contains(host));
            host.ok_or_else(|| invalid(TLS_LABEL, entry, EXPECTED_HOSTS))
        };
        entries(value).map(select).collect()
    }

    /// Whether it requests routes. An empty label, as from an unset variable, requests none.
    pub fn has_route_labels(&self) -> bool {
        self.route_labels()[0].is_some_and(|value| entries(value).next().is_some())
    }

    /// The routes that the labels request for `service`.
    pub fn routes(&self, service: ServiceId) -> Result<Vec<Route>, Rejection> {
        let [value, public] = self.route_labels().map(|value| value.map_or("", |it| it.trim()));
        let mut routes: Vec<Route> = Vec::new();
        for entry in entries(value) {
            let (host, port) =
                parse_route(entry).map_err(|reason| invalid(ROUTE_LABEL, entry, reason))?;
            if routes.iter().any(|route| route.host == host) {
                return Err(invalid(ROUTE_LABEL, &host, "the host name is listed twice"));
            }
            if routes.len() == limits::ROUTES {
                return Err(Rejection::over_limit("ingress routes", limits::ROUTES));
            }
            routes.push(Route { host, port, service, is_public: false });
        }
        if routes.is_empty() {
            return Ok(routes);
        }
        if self.task.network() == ContainerNetwork::Nothing && self.task.network_of.is_empty() {
            return Err(invalid(ROUTE_LABEL, value, "the service has no network"));
        }
        mark_public(&mut routes, public)?;
        Ok(routes)
    }
}

fn entries(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

fn mark_public(routes: &mut [Route], value: &str) -> Result<(), Rejection> {
    if value.eq_ignore_ascii_case("true") {
        routes.iter_mut().for_each(|route| route.is_public = !route.is_local());
    } else if !value.eq_ignore_ascii_case("false") {
        for entry in entries(value) {
            let host = normalize(entry);
            let Some(route) = routes.iter_mut().find(|route| route.host == host) else {
                return Err(invalid(PUBLIC_LABEL, entry, EXPECTED_HOSTS));
            };
            if route.is_local() {
                return Err(invalid(PUBLIC_LABEL, entry, "a .local name is always private"));
            }
            route.is_public = true;
        }
    }
    Ok(())
}

fn parse_route(entry: &str) -> Result<(String, u16), &'static str> {
    if entry.starts_with("https://") {
        return Err("expected HOST:PORT without a scheme or path; if the container serves HTTPS, \
                    add the label bramble.ingress.upstream-tls=true");
    }
    if entry.contains('/') {
        return Err("expected HOST:PORT without a scheme or path, such as photos.local:2283");
    }
    if entry.contains(char::is_whitespace) {
        return Err("expected HOST:PORT without spaces; separate routes with commas");
    }
    let (host, port) = entry
        .rsplit_once(':')
        .ok_or("expected HOST:PORT with the container's port, such as photos.local:2283")?;
    let number = port.parse::<u16>().ok().filter(|it| *it != 0 && !port.starts_with('+'));
    let host = normalize(host);
    check_host(&host)?;
    Ok((host, number.ok_or("the port must be between 1 and 65535")?))
}

fn normalize(host: &str) -> String {
    host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase()
}

fn check_host(host: &str) -> Result<(), &'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    let parts: Vec<&str> = host.split('.').collect();
    Err(match parts[..] {
        _ if host.contains('*') => "wildcards are not supported: list each host name",
        _ if !host.is_ascii() => "write an international name in Punycode (xn--)",
        _ if !host.bytes().all(is_allowed) => {
            "a host name may contain only letters, digits, hyphens and dots"
        }
        _ if host.len() > HOST_BYTES => "a host name may have at most 253 characters",
        _ if parts.iter().any(|part| !(1..=PART_BYTES).contains(&part.len())) => {
            "each part of a host name must have 1 to 63 characters"
        }
        _ if parts.iter().any(|part| part.starts_with('-') || part.ends_with('-')) => {
            "a part of a host name must not start or end with a hyphen"
        }
        [.., last] if last.bytes().all(|byte| byte.is_ascii_digit()) => {
            "expected a host name, not an IP address"
        }
        [.., "localhost"] => "localhost is reserved for the client itself",
        [_] => "the host name needs a domain, such as .local or .example.org",
        ["bramble", "local"] => "bramble.local is reserved for the dashboard",
        [_, _, .., "local"] => "mDNS resolves only names of the form NAME.local",
        _ => return Ok(()),
    })
}

fn invalid(label: &str, value: &str, reason: &str) -> Rejection {
    let quoted = value[..value.floor_char_boundary(QUOTED_BYTES)].escape_debug();
    Rejection::invalid(format!("label {label}"), format!("`{quoted}`: {reason}"))
}
