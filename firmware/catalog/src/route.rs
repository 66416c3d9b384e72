//! The route to an application's web interface.

use std::collections::BTreeMap;

use bramble_cluster::{
    ingress::{ROUTE_LABEL, TLS_LABEL},
    limits::HOSTNAME_BYTES,
};
use serde_json::Value;

use crate::{
    error::ConvertError,
    markers::sites,
    ports::{Port, number},
    questions::Facts,
    text::{fields, is_word, line, numbered, slug, string},
};

/// Container ports that serve HTTPS. Many entries do not declare their scheme.
const TLS_PORTS: [u16; 5] = [443, 943, 6901, 9443, 10443];
/// Some programs serve plain HTTP here, and their entries then publish another number.
const USUAL_TLS_PORT: u16 = 8443;

#[derive(Debug, Clone)]
pub(crate) struct Web {
    pub(crate) service: String,
    pub(crate) target: u16,
    /// The port that CasaOS would open.
    advertised: u16,
    uses_tls: bool,
    /// The start page; empty for `/`.
    pub(crate) path: String,
}

impl Web {
    /// Reads `x-casaos`, whose `port_map` is a published port of any service, or a stale one.
    pub(crate) fn find(about: &Value, main: &str, ports: &[Port]) -> Option<Self> {
        let advertised = number(&about["port_map"])?;
        let candidates = ports
            .iter()
            .filter(|it| it.protocol == "tcp" && (it.wanted == advertised || it.service == main));
        let best = candidates.min_by_key(|it| {
            (it.wanted != advertised, it.service != main, it.target != advertised)
        });
        let (service, target) = best.map_or((main, advertised), |it| (&it.service, it.target));
        let uses_tls = match string(&about["scheme"]) {
            "" => TLS_PORTS.contains(&target) || [target, advertised] == [USUAL_TLS_PORT; 2],
            scheme => scheme.eq_ignore_ascii_case("https"),
        };
        // A query may hold the entry's fixed password.
        let page =
            string(&about["index"]).split('?').next().unwrap_or_default().trim_start_matches('/');
        let path = if is_word(page, "/._-#!~") { line(&format!("/{page}")) } else { String::new() };
        Some(Self { service: service.to_owned(), target, advertised, uses_tls, path })
    }

    /// Adds the route, and passes its address to the application. `published` maps the entry's
    /// ports.
    pub(crate) fn apply(
        &self,
        document: &mut Value,
        host: &str,
        published: &BTreeMap<u16, u16>,
        facts: &Facts,
    ) {
        let labels = &mut document["services"][&self.service]["deploy"]["labels"];
        labels[ROUTE_LABEL] = format!("{host}:{}", self.target).into();
        if self.uses_tls {
            labels[TLS_LABEL] = "true".into();
        }
        for site in sites(document).into_iter().filter(|site| site.is_variable) {
            let (key, value) = (site.key.to_uppercase(), string(site.value).trim_matches('"'));
            let Some(address) = value.strip_prefix("http://") else {
                if is_placeholder(value) && !value.contains("PUBLIC") {
                    *site.value = host.into();
                }
                continue;
            };
            let (authority, path) = address.split_at(address.find('/').unwrap_or(address.len()));
            let (name, port) = match authority.rsplit_once(':') {
                Some((name, port)) => (name, port.parse().ok()),
                None => (authority, None),
            };
            let is_own = matches!(name, "localhost" | "0.0.0.0")
                && port == Some(self.advertised)
                && key.ends_with("URL")
                && !["INTERNAL", "API", "HEALTH", "LISTEN", "BIND"]
                    .iter()
                    .any(|it| key.contains(it));
            if is_own || is_placeholder(name) {
                let other = port.filter(|it| *it != self.advertised);
                let port = other.map_or(facts.http_port, |it| *published.get(&it).unwrap_or(&it));
                *site.value = url(host, port, path).into();
            }
        }
    }
}

pub(crate) fn url(host: &str, port: u16, path: &str) -> String {
    match port {
        0 | 80 => format!("http://{host}{path}"),
        _ => format!("http://{host}:{port}{path}"),
    }
}

pub(crate) fn choose_host(
    stack: &str,
    answer: Option<&str>,
    facts: &Facts,
) -> Result<String, ConvertError> {
    let is_taken = |host: &str| host == "bramble.local" || facts.hosts.contains(host);
    let Some(answer) = answer.map(str::trim).filter(|it| !it.is_empty()) else {
        let name = slug(stack, HOSTNAME_BYTES);
        return Ok(numbered(&name, '-', |it| is_taken(&format!("{it}.local"))) + ".local");
    };
    let host = answer.trim_end_matches('.').to_ascii_lowercase();
    let host = if host.contains('.') { host } else { host + ".local" };
    if !host.split('.').all(|label| is_word(label, "-") && label.len() <= HOSTNAME_BYTES) {
        return Err(ConvertError::answer("host", "expected a host name, such as photos.local"));
    }
    if is_taken(&host) {
        return Err(ConvertError::answer("host", format!("{host} is in use")));
    }
    Ok(host)
}

/// A host name that a model routes: the preferred one, or else the first.
pub(crate) fn routed_host(model: &Value, preferred: &str) -> Option<String> {
    let labels = fields(&model["services"]).filter_map(|(_, it)| {
        it["deploy"]["labels"].get(ROUTE_LABEL).or_else(|| it["labels"].get(ROUTE_LABEL))
    });
    let routes =
        labels.flat_map(|it| string(it).split(',')).filter_map(|it| it.trim().split_once(':'));
    routes.map(|it| it.0.to_owned()).min_by_key(|host| host != preferred)
}

/// Whether a text asks for the server's address, as `[YOUR_CASAOS_IP]` does.
fn is_placeholder(text: &str) -> bool {
    let inner = text.strip_prefix(['[', '<']).and_then(|it| it.strip_suffix([']', '>']));
    let mut words = inner.unwrap_or_default().split([' ', '_', '-']);
    text == "casaos.local" || words.any(|it| it.eq_ignore_ascii_case("ip") || it == "url")
}
