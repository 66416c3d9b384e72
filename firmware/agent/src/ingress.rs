//! The configuration file with which the ingress proxy starts.
//!
//! `bramble_ingress::reloader` loads this node's own configuration into each new proxy, and Caddy
//! closes its client connections when it reloads. The proxy must therefore accept none before that.
//! The leader cannot omit the listeners itself, because a node of an earlier release needs them.

use bramble_cluster::Content;
use serde_json::{Value, json};

/// Removes only the listeners, so that an image which rejects the rest still fails to start.
pub(crate) fn without_listeners(configuration: &Content) -> Content {
    let mut json: Value = serde_json::from_slice(configuration).unwrap_or_default();
    let Some(Value::Object(servers)) = json.pointer_mut("/apps/http/servers") else {
        return configuration.clone();
    };
    for listeners in servers.values_mut().filter_map(|server| server.get_mut("listen")) {
        *listeners = json!([]);
    }
    json.to_string().into_bytes().into()
}
