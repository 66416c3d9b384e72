//! `buildkitd.toml`.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddrV4},
};

use bramble_cluster::RESERVED_REGISTRY_PORT;
use serde_json::json;

/// Where the registry listens in BuildKit's container.
pub(super) const REGISTRY_ADDRESS: SocketAddrV4 =
    SocketAddrV4::new(Ipv4Addr::LOCALHOST, RESERVED_REGISTRY_PORT);

/// The one policy replaces BuildKit's defaults, which let the cache take most of a disk. Records of
/// past builds hold on to their images, so few are kept.
const SETTINGS: &str = r#"insecure-entitlements = ["network.host"]

# Steps share the container's network, and so its resolver. BuildKit would replace a loopback
# address with a public server.
[dns]
nameservers = ["127.0.0.11"]

[history]
maxAge = 3600
maxEntries = 5

[worker.containerd]
enabled = false

[worker.oci]
enabled = true
gc = true

[[worker.oci.gcpolicy]]
all = true
reservedSpace = "128MB"
maxUsedSpace = "2GB"
minFreeSpace = "4GB"
"#;

/// The configuration that makes BuildKit ask the mirror first for the images of `registries`.
pub(super) fn render(registries: &BTreeSet<String>, mirror_name: &str) -> String {
    let mut config = SETTINGS.to_owned();
    for registry in registries {
        // A JSON string is also a TOML string.
        config += &format!("\n[registry.{}]\n", json!(registry));
        config += &format!("mirrors = [\"{REGISTRY_ADDRESS}/{mirror_name}\"]\n");
    }
    config
}
