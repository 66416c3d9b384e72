//! Renders Caddy's JSON configuration, in the dialect that every version since 2.6 accepts.
//!
//! Caddy expands `{placeholders}` in most strings, so JSON escaping is not enough: only validated
//! host names, addresses and base64url tokens are inserted.

mod client;
mod pool;

use std::{collections::BTreeMap, net::SocketAddr};

use bramble_cluster::{
    ClusterState, Lan, MappedIngress, Subnet,
    ingress::{PROXY_TARGET_PORTS, Route},
};
use bramble_planner::ingress::{RUNTIME_DIR, upstreams, url};
use serde_json::{Value, json};

use self::client::Client;
pub(crate) use self::pool::pool_connections;

const NOT_RESPONDING: &str = "This application is not responding. It may be stopped, still \
                              starting, or listening on a different port than its route names.\n";
const UPDATING: &str = "This application is being updated. Try again shortly.\n";
const RETRY_AFTER_SECONDS: &str = "30";
/// How long a WebSocket outlives the configuration under which it was opened.
const STREAM_CLOSE_DELAY: &str = "24h";

/// Everything that the configuration depends on.
pub(crate) struct Configuration {
    sites: Vec<Site>,
    /// Host name, token and key authorization of each pending HTTP-01 challenge.
    challenges: Vec<[String; 3]>,
    lan: Lan,
    proxies: Vec<Subnet>,
}

struct Site {
    route: Route,
    upstream: SocketAddr,
    url: String,
    /// Whether its service is closed to clients.
    is_gated: bool,
    has_tls_upstream: bool,
    /// The chain and the private key, as PEM.
    certificate: Option<(String, String)>,
}

impl Configuration {
    pub(crate) fn of(state: &ClusterState) -> Self {
        let sites = upstreams(state).into_iter().map(|(route, upstream)| {
            let certificate = state
                .certificate_for(&route.host)
                .map(|it| (it.chain.clone(), String::from_utf8_lossy(&it.key).into_owned()));
            let is_gated = state.service(route.service).is_some_and(|service| service.is_gated);
            let has_tls_upstream = state.has_tls_upstream(&route);
            Site {
                url: url(state, &route),
                has_tls_upstream,
                route,
                upstream,
                is_gated,
                certificate,
            }
        });
        let challenges = state
            .http_challenges()
            .map(|(host, token, proof)| [host.to_owned(), token.to_owned(), proof.to_owned()]);
        Self {
            sites: sites.collect(),
            challenges: challenges.collect(),
            lan: state.lan(),
            proxies: state.ingress_settings().proxies.clone(),
        }
    }

    pub(crate) fn render(&self) -> Value {
        let [http_port, https_port] = PROXY_TARGET_PORTS;
        let mut plain: Vec<Value> = self.challenges.iter().filter_map(challenge).collect();
        plain.extend(self.routes(|site| match site.certificate {
            // A device that lacks the local CA still needs HTTP.
            Some(_) if !site.route.is_local() => redirect(site),
            _ => forward(site, Client::Direct),
        }));
        let mut https = server(https_port, &self.routes(|site| forward(site, Client::Direct)));
        https["tls_connection_policies"] = self.tls_policies();
        json!({
            "admin": {
                "listen": format!("unix/{}", admin_socket()),
                "origins": ["localhost"],
                "config": {"persist": false},
            },
            // The HTTP loggers print URLs and headers, which can hold credentials. The reloader
            // reports the admin errors that matter.
            "logging": {"logs": {"default": {
                "level": "ERROR",
                "exclude": ["http.log", "http.handlers.reverse_proxy", "admin.api"],
            }}},
            "apps": {
                "http": {"servers": {"http": server(http_port, &plain), "https": https}},
                "tls": {"certificates": self.certificates(), "disable_ocsp_stapling": true},
            },
        })
    }

    /// One matcher guards all private routes and the dashboard. Outsiders get the same response
    /// from those as for an unknown name.
    fn routes(&self, handler: fn(&Site) -> Value) -> Vec<Value> {
        let (mut public, mut private) = (vec![client::remove_claims()], Vec::new());
        let not_found = json!({"handle": [text(404, "Not found\n")]});
        if !self.proxies.is_empty() {
            let sites = self.sites.iter().filter(|site| site.route.is_public);
            let routes = Vec::from_iter(sites.map(|it| by_host(it, &forward(it, Client::Relayed))));
            public.push(client::relayed(&self.proxies, &routes, &not_found));
        }
        for site in &self.sites {
            let list = if site.route.is_public { &mut public } else { &mut private };
            list.push(by_host(site, &handler(site)));
        }
        private.push(json!({"handle": [{
            "handler": "reverse_proxy",
            "upstreams": [{"dial": format!("unix/{}/http.sock", MappedIngress::DASHBOARD_DIR)}],
        }]}));
        public.push(json!({
            "match": [self.lan_matcher()],
            "handle": [{"handler": "subroute", "routes": private}],
        }));
        public.push(not_found);
        public
    }

    /// Matches the connection's source address. Headers are ignored.
    fn lan_matcher(&self) -> Value {
        let subnets: Vec<String> = self.lan.subnets.iter().map(ToString::to_string).collect();
        let mut matcher = json!({"remote_ip": {"ranges": subnets}});
        if !self.lan.routers.is_empty() {
            matcher["not"] = json!([{"remote_ip": {"ranges": self.lan.routers}}]);
        }
        matcher
    }

    /// Names without a certificate get the dashboard's.
    fn tls_policies(&self) -> Value {
        let secure = self.sites.iter().filter(|site| site.certificate.is_some());
        let hosts: Vec<&String> = secure.map(|site| &site.route.host).collect();
        let fallback = json!({
            "certificate_selection": {"any_tag": ["dashboard"]},
            "default_sni": "bramble.local",
        });
        let own = (!hosts.is_empty()).then(|| json!({"match": {"sni": hosts}}));
        own.into_iter().chain([fallback]).collect()
    }

    fn certificates(&self) -> Value {
        let distinct: BTreeMap<String, String> =
            self.sites.iter().filter_map(|site| site.certificate.clone()).collect();
        let pairs: Value =
            distinct.iter().map(|(chain, key)| json!({"certificate": chain, "key": key})).collect();
        let directory = MappedIngress::DASHBOARD_DIR;
        json!({
            "load_pem": pairs,
            "load_files": [{
                "certificate": format!("{directory}/certificate.pem"),
                "key": format!("{directory}/key.pem"),
                "tags": ["dashboard"],
            }],
        })
    }
}

/// The path of the admin socket inside the container.
pub(crate) fn admin_socket() -> String {
    format!("{RUNTIME_DIR}/admin.sock")
}

/// Restores the listeners that the agent removes from the file with which the proxy starts.
pub(crate) fn restore_listeners(configuration: &mut Value) {
    for (server, port) in ["http", "https"].into_iter().zip(PROXY_TARGET_PORTS) {
        let pointer = format!("/apps/http/servers/{server}/listen");
        if let Some(listen) = configuration.pointer_mut(&pointer) {
            *listen = listeners(port);
        }
    }
}

/// Keeps WebSockets open across reloads. Caddy 2.6 rejects the result.
pub(crate) fn delay_stream_close(value: &mut Value) {
    match value {
        Value::Object(fields) if fields.get("handler").is_some_and(|it| it == "reverse_proxy") => {
            fields.insert("stream_close_delay".to_owned(), STREAM_CLOSE_DELAY.into());
        }
        Value::Object(fields) => fields.values_mut().for_each(delay_stream_close),
        Value::Array(items) => items.iter_mut().for_each(delay_stream_close),
        _ => {}
    }
}

fn server(port: u16, routes: &[Value]) -> Value {
    json!({
        "listen": listeners(port),
        "protocols": ["h1", "h2"],
        "automatic_https": {"disable": true},
        "read_header_timeout": "30s",
        "routes": routes,
        "errors": {"routes": [{"handle": [unavailable(NOT_RESPONDING)]}]},
    })
}

fn listeners(port: u16) -> Value {
    json!([format!(":{port}")])
}

fn by_host(site: &Site, handler: &Value) -> Value {
    let hosts = Vec::from_iter([site.route.host.clone()].into_iter().chain(site.route.vpn_host()));
    json!({"match": [{"host": hosts}], "handle": [handler]})
}

/// Dials for each request, until a node applies [`pool_connections`].
fn forward(site: &Site, client: Client) -> Value {
    if site.is_gated {
        return unavailable(UPDATING);
    }
    // Caddy always retries a failed dial, and other failures for the requests that match.
    let no_request = json!([{"not": [{}]}]);
    let mut handler = json!({
        "handler": "reverse_proxy",
        "upstreams": [{"dial": site.upstream}],
        "transport": {"protocol": "http", "dial_timeout": "400ms", "keep_alive": {"enabled": false}},
        "load_balancing": {"try_duration": "3s", "try_interval": "50ms", "retry_match": no_request},
    });
    if site.has_tls_upstream {
        // Applications sign their own certificates, and the mesh decides which task is reached.
        handler["transport"]["tls"] = json!({
            "insecure_skip_verify": true,
            "server_name": site.route.host,
            "handshake_timeout": "30s",
        });
        // Caddy 2.11 would send the upstream address.
        handler["headers"]["request"]["set"]["Host"] = json!(["{http.request.hostport}"]);
        // One long stream would keep an HTTP/2 connection to a former backend in its pool.
        handler["transport"]["versions"] = json!(["1.1"]);
    }
    client.identify(&mut handler);
    handler
}

fn unavailable(reason: &str) -> Value {
    let mut response = text(503, reason);
    response["headers"]["Retry-After"] = json!([RETRY_AFTER_SECONDS]);
    response
}

fn redirect(site: &Site) -> Value {
    let location = format!("{}{{http.request.uri}}", site.url);
    let mut response = text(308, "");
    response["headers"]["Location"] = json!([location]);
    response
}

fn challenge(parts: &[String; 3]) -> Option<Value> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let [host, token, proof] = parts;
    parts.iter().all(|part| part.bytes().all(is_plain)).then(|| {
        json!({
            "match": [{"host": [host], "path": [format!("/.well-known/acme-challenge/{token}")]}],
            "handle": [text(200, proof)],
        })
    })
}

fn text(status: u16, body: &str) -> Value {
    json!({
        "handler": "static_response",
        "status_code": status,
        "headers": {"Content-Type": ["text/plain; charset=utf-8"], "Cache-Control": ["no-store"]},
        "body": body,
    })
}

#[cfg(test)]
mod tests;
