//! Detects when another program deletes Bramble's nftables rules. Firewall services run
//! `nft flush ruleset` at startup, which would close published ports until the next cluster change.

use std::{future::poll_fn, pin::Pin};

use futures_util::Stream;
use nlink::netlink::{
    Connection, Nftables, OwnedEventStream,
    nftables::{Family, NftablesEvent},
};

use super::{
    KernelError, failed_to,
    rules::{STATIC_CHAIN, TABLE},
};

/// A subscription to nftables events.
pub(super) struct Flushes(OwnedEventStream<Nftables>);

impl Flushes {
    pub(super) async fn listen() -> Result<Self, KernelError> {
        let connection =
            Connection::<Nftables>::new().map_err(failed_to("open a netlink socket"))?;
        connection.subscribe_all().map_err(failed_to("watch the firewall's rules"))?;
        Ok(Self(connection.into_events().await))
    }

    /// Waits until our rules may be gone.
    pub(super) async fn next(&mut self) -> Result<(), KernelError> {
        loop {
            match poll_fn(|context| Pin::new(&mut self.0).poll_next(context)).await {
                Some(Ok(event)) if !is_flush(&event) => {}
                Some(Err(error)) if !error.is_no_buffer_space() => {
                    return Err(failed_to("watch the firewall's rules")(error));
                }
                // Either a flush, or an overflow that may have hidden one.
                Some(_) => return Ok(()),
                // The stream ends only after an error, on which the caller resubscribes.
                None => std::future::pending().await,
            }
        }
    }
}

/// Whether the event deletes something that a running mesh never deletes itself.
fn is_flush(event: &NftablesEvent) -> bool {
    match event {
        NftablesEvent::DelTable(table) => table.name == TABLE && table.family == Family::Inet,
        NftablesEvent::DelRule(rule) => {
            rule.table == TABLE && rule.family == Family::Inet && rule.chain == STATIC_CHAIN
        }
        _ => false,
    }
}
