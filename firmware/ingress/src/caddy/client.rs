//! Determines the client's address, and removes the headers in which a client could state another.

use bramble_cluster::Subnet;
use serde_json::{Value, json};

/// The headers from which applications and their frameworks take the client's address or scheme.
const CLAIMS: [&str; 10] = [
    "*-ip",
    "Cf-Connecting-Ipv6",
    "Cf-Pseudo-Ipv4",
    "Forwarded",
    "Forwarded-For",
    "Remote-Addr",
    "X-Forwarded",
    "X-Forwarded-Scheme",
    "X-Original-Forwarded-For",
    "X-Remote-Addr",
];
/// The `reverse_proxy` handler overwrites these, but not their other spellings.
const OVERWRITTEN: [&str; 3] = ["X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"];
/// A proxy appends its peer's address. The client wrote everything before that.
const LAST_ADDRESS: &str = r"(?:^|,)\s*([0-9a-fA-F:.]{2,45})\s*$";

/// How a request arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Client {
    Direct,
    /// Through a trusted proxy, inside the route that [`relayed`] returns.
    Relayed,
}

impl Client {
    /// Makes a `reverse_proxy` handler pass on the client's address.
    pub(super) fn identify(self, handler: &mut Value) {
        let address = match self {
            Self::Direct => "{http.request.remote.host}",
            Self::Relayed => "{http.regexp.client.1}",
        };
        let headers = &mut handler["headers"]["request"]["set"];
        headers["X-Real-Ip"] = json!([address]);
        if self == Self::Relayed {
            headers["X-Forwarded-For"] = json!([address]);
            headers["X-Forwarded-Host"] = json!(["{http.request.hostport}"]);
            // Keeps `X-Forwarded-Proto`. The enclosing route has checked the source.
            handler["trusted_proxies"] = json!(["0.0.0.0/0"]);
        }
    }
}

/// The route that removes a client's claims and passes the request on.
pub(super) fn remove_claims() -> Value {
    let names = CLAIMS.into_iter().chain(OVERWRITTEN).flat_map(spellings);
    let names: Value = names.filter(|name| !OVERWRITTEN.contains(&name.as_str())).collect();
    json!({"handle": [{"handler": "headers", "request": {"delete": names}}]})
}

/// The route that takes every request which one of `proxies` relays, and offers it only `routes`.
pub(super) fn relayed(proxies: &[Subnet], routes: &[Value], not_found: &Value) -> Value {
    let ranges: Value = proxies.iter().map(ToString::to_string).collect();
    let joined = json!({"X-Forwarded-For": ["{http.request.header.X-Forwarded-For}"]});
    let last = json!({"X-Forwarded-For": {"name": "client", "pattern": LAST_ADDRESS}});
    json!({
        "match": [{"remote_ip": {"ranges": ranges}, "header": {"X-Forwarded-For": []}}],
        "handle": [{"handler": "subroute", "routes": [
            // The pattern would otherwise match the first of several header lines.
            {"handle": [{"handler": "headers", "request": {"set": joined}}]},
            {"match": [{"header_regexp": last}], "handle": [{"handler": "subroute", "routes": routes}]},
            not_found,
        ]}],
    })
}

/// CGI, PHP and WSGI do not distinguish hyphens from underscores. The results have Go's canonical
/// case, which saves an allocation for each name and request.
fn spellings(name: &str) -> Vec<String> {
    let Some((start, last)) = name.rsplit_once('-') else { return vec![name.to_owned()] };
    let both = |start| [format!("{start}-{last}"), format!("{start}_{}", last.to_lowercase())];
    spellings(start).into_iter().flat_map(both).collect()
}
