//! Reuses connections to tasks.
//!
//! The mesh balances connections, so a reused one would still lead to a task that is stopping or
//! lost. Each node therefore suspends the reuse while a service's backends change, and adds it to
//! the leader's configuration itself: the mesh of an earlier release suspends nothing.

use std::net::SocketAddrV4;

use bramble_cluster::MappedIngress;
use serde_json::{Value, json};

/// The pools of a route, each with at most one idle connection. A single large pool would give all
/// consecutive requests to one task. Go would also repeat an unanswered GET on every idle
/// connection in it, because it takes each for stale.
const POOLS: usize = 32;

/// Adds a pooling copy to each handler that dials an upstream address.
pub(crate) fn pool_connections(value: &mut Value) {
    let upstream = value.pointer("/upstreams/0/dial").and_then(|it| it.as_str()?.parse().ok());
    match (upstream, value) {
        (Some(upstream), handler) => *handler = pooled(handler, upstream),
        (None, Value::Object(fields)) => fields.values_mut().for_each(pool_connections),
        (None, Value::Array(items)) => items.iter_mut().for_each(pool_connections),
        _ => {}
    }
}

fn pooled(unpooled: &Value, upstream: SocketAddrV4) -> Value {
    let (ip, port, mut handler) = (upstream.ip(), upstream.port(), unpooled.clone());
    // Go keeps a pool for each spelling of an address, and ignores the zone when it dials IPv4.
    let pools = (1..=POOLS).map(|zone| json!({"dial": format!("[::ffff:{ip}%{zone}]:{port}")}));
    handler["upstreams"] = pools.collect();
    handler["load_balancing"]["selection_policy"] = json!({"policy": "least_conn"});
    handler["transport"]["keep_alive"] = json!({
        "idle_timeout": format!("{}ms", MappedIngress::IDLE_TIMEOUT.as_millis()),
        "max_idle_conns_per_host": 1,
    });
    let marker = format!("/{}{ip}", MappedIngress::UNPOOLED_PREFIX);
    let is_suspended =
        json!({"file": {"root": MappedIngress::DASHBOARD_DIR, "try_files": [marker]}});
    // A write must neither fail on a stale connection nor be repeated, as Go does if it has an
    // `Idempotency-Key`.
    let is_write = json!({"not": [{"method": ["GET", "HEAD", "OPTIONS"]}]});
    json!({"handler": "subroute", "routes": [
        {"match": [is_write, is_suspended], "handle": [unpooled]},
        {"handle": [handler]},
    ]})
}
