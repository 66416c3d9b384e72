//! Notices when somebody else takes our rules out of the firewall. `nft flush ruleset` is how the services
//! of firewalls start; without this, ports would be closed until the next change of the cluster.

use std::{future::poll_fn, pin::Pin};

use futures_util::Stream;
use nlink::netlink::{
    Connection, Nftables, OwnedEventStream,
    nftables::{Family, NftablesEvent},
};

use super::{
    KernelError, explain,
    rules::{LASTING_CHAIN, TABLE},
};

/// What the kernel says of changed rules.
pub(super) struct Flushes(OwnedEventStream<Nftables>);

impl Flushes {
    /// Listens from now on.
    pub(super) async fn listen() -> Result<Self, KernelError> {
        let connection = Connection::<Nftables>::new().map_err(explain("open a netlink socket"))?;
        connection.subscribe_all().map_err(explain("watch the firewall's rules"))?;
        Ok(Self(connection.into_events().await))
    }

    /// Waits until our rules may be gone.
    pub(super) async fn next(&mut self) -> Result<(), KernelError> {
        loop {
            match poll_fn(|context| Pin::new(&mut self.0).poll_next(context)).await {
                Some(Ok(event)) if !is_flush(&event) => {}
                Some(Err(error)) if !error.is_no_buffer_space() => {
                    return Err(explain("watch the firewall's rules")(error));
                }
                // More was said than we could hear: it may have been that.
                Some(_) => return Ok(()),
                // An error came before, and whoever saw it listens anew.
                None => std::future::pending().await,
            }
        }
    }
}

/// Whether it takes away what we never take away while we are a part of the mesh. So our own changes are
/// none.
fn is_flush(event: &NftablesEvent) -> bool {
    match event {
        NftablesEvent::DelTable(table) => table.name == TABLE && table.family == Family::Inet,
        NftablesEvent::DelRule(rule) => {
            rule.table == TABLE && rule.family == Family::Inet && rule.chain == LASTING_CHAIN
        }
        _ => false,
    }
}
