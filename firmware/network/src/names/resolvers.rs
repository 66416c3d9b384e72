//! The upstream resolvers from the node's `resolv.conf`.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
};

const PORT: u16 = 53;

/// Returns the node's resolvers, or none if the file is unreadable. The file is small and in
/// memory, so it is read for every forwarded query and changes apply immediately.
pub(super) async fn read(path: &Path) -> Vec<SocketAddr> {
    parse(&tokio::fs::read_to_string(path).await.unwrap_or_default())
}

/// A port may follow the address.
fn parse(text: &str) -> Vec<SocketAddr> {
    let resolver = |line: &str| {
        let mut fields = line.split_whitespace();
        let address =
            fields.next().filter(|field| *field == "nameserver").and_then(|_| fields.next())?;
        let plain = address.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, PORT));
        plain.or_else(|_| address.parse()).ok()
    };
    text.lines().filter_map(resolver).collect()
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn only_valid_nameserver_lines_are_read() {
        let text = "# nameserver 192.0.2.9\nsearch home.arpa\nnameserver\t192.0.2.1 # the router\n\
            nameserver fd00::1\nnameserver\nnameserver router\nnameserver 127.0.0.1:5353\n\
            nameservers 192.0.2.8\noptions timeout:2\n";
        let found: Vec<_> = parse(text).iter().map(ToString::to_string).collect();
        assert_eq!(found, ["192.0.2.1:53", "[fd00::1]:53", "127.0.0.1:5353"]);
    }
}
