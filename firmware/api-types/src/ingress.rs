//! `/bramble/ingress`: routes and the settings of their proxy.

use bramble_cluster::ingress::IngressSettings;
use serde::{Deserialize, Serialize};

use crate::{acme::CertificateState, open_enum::open_enum};

/// The routes and their proxy.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressStatus {
    /// The routes, sorted by host name.
    pub routes: Vec<Route>,
    /// The proxy, if it is deployed.
    pub proxy: Option<Proxy>,
    /// The problems that keep routes from being served, each with its remedy.
    pub problems: Vec<String>,
    /// The subnets that may use private routes.
    pub lan: Vec<String>,
    /// The addresses in `lan` that are denied, because they can forward connections from outside.
    pub routers: Vec<String>,
    /// The settings.
    pub settings: Settings,
}

/// A host name and the service that serves it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Route {
    /// The host name.
    pub host: String,
    /// Its address in a browser.
    pub url: String,
    /// The service's name.
    pub service: String,
    /// The service's ID.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// The container port.
    pub port: u16,
    /// Whether the container serves HTTPS on that port.
    pub upstream_tls: bool,
    /// The subnet from which the proxy connects, for the application's list of trusted proxies.
    pub proxy_source: String,
    /// Whether clients outside the LAN may use it.
    pub public: bool,
    /// Its state.
    pub state: RouteState,
    /// Why it is not ready.
    pub message: String,
    /// Its certificate; `None` for a `.local` name.
    pub certificate: Option<RouteCertificate>,
}

open_enum! {
    /// The state of a route.
    pub enum RouteState {
        /// The proxy and the service are running.
        Ready = "ready",
        /// The proxy is starting.
        Starting = "starting",
        /// The service is stopped or scaled to zero.
        Stopped = "stopped",
        /// The service or the proxy should run and does not.
        Unavailable = "unavailable",
        /// The proxy cannot serve it until the administrator acts.
        Blocked = "blocked",
    }
}

/// The certificate of a route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteCertificate {
    /// Its state.
    pub state: CertificateState,
    /// When it expires, in RFC 3339 format.
    pub expires: Option<String>,
    /// Why it is missing or was not renewed.
    pub message: String,
}

/// The proxy's service.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Proxy {
    /// Its name.
    pub service: String,
    /// The number of running tasks.
    pub running: usize,
    /// The number of tasks that should run.
    pub desired: usize,
}

/// The cluster-wide settings.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "ProxySettings"))]
#[serde(rename_all = "PascalCase", default)]
pub struct Settings {
    /// The Caddy image.
    pub image: String,
    /// The published HTTP port.
    pub http_port: u16,
    /// The published HTTPS port.
    pub https_port: u16,
    /// Subnets that also count as the LAN.
    pub trusted_subnets: Vec<String>,
    /// The tunnels and proxies that relay clients from outside the LAN.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trusted_proxies: Vec<String>,
}

/// A change to some [`Settings`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct SettingsUpdate {
    /// The Caddy image; empty restores the default.
    pub image: Option<String>,
    /// The published HTTP port.
    pub http_port: Option<u16>,
    /// The published HTTPS port.
    pub https_port: Option<u16>,
    /// Subnets or single addresses, which replace the current ones.
    pub trusted_subnets: Option<Vec<String>>,
    /// The same for trusted proxies. Earlier releases refuse the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trusted_proxies: Option<Vec<String>>,
}

impl From<&IngressSettings> for Settings {
    fn from(settings: &IngressSettings) -> Self {
        Self {
            image: settings.image.clone(),
            http_port: settings.http_port,
            https_port: settings.https_port,
            trusted_subnets: settings.trusted.iter().map(ToString::to_string).collect(),
            trusted_proxies: settings.proxies.iter().map(ToString::to_string).collect(),
        }
    }
}
