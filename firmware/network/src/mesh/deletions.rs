//! Notices when the mesh's routing rules or unreachable routes are deleted. systemd-networkd
//! deletes both whenever it configures an interface.

use bramble_cluster::Subnet;
use futures_util::StreamExt;
use nlink::{
    NetworkEvent, Route,
    RtnetlinkGroup::{Ipv4Route, Ipv4Rule, Ipv6Route, Ipv6Rule},
    netlink::{
        Connection, OwnedEventStream,
        types::route::{RouteProtocol, RouteType},
    },
};

use super::{KernelError, failed_to, routes::ROUTE_PROTOCOL};

pub(super) struct Deletions(OwnedEventStream<Route>);

impl Deletions {
    pub(super) async fn listen() -> Result<Self, KernelError> {
        let connection = Connection::<Route>::new().map_err(failed_to("open a netlink socket"))?;
        let groups = [Ipv4Rule, Ipv6Rule, Ipv4Route, Ipv6Route];
        connection.subscribe(&groups).map_err(failed_to("watch the routes"))?;
        Ok(Self(connection.into_events().await))
    }

    /// Waits until a rule, or the route of a subnet that `is_needed`, may be missing.
    pub(super) async fn next(
        &mut self,
        is_needed: impl Fn(Subnet) -> bool,
    ) -> Result<(), KernelError> {
        while let Some(event) = self.0.next().await {
            let is_missing = match event {
                Ok(NetworkEvent::DelRule(rule)) => rule.protocol() == Some(ROUTE_PROTOCOL),
                Ok(NetworkEvent::DelRoute(route)) => {
                    route.protocol() == RouteProtocol::from(ROUTE_PROTOCOL)
                        && route.route_type() == RouteType::Unreachable
                        && route
                            .destination()
                            .is_some_and(|ip| is_needed(Subnet::new(*ip, route.dst_len())))
                }
                Ok(_) => false,
                Err(error) if error.is_no_buffer_space() => true,
                Err(error) => return Err(failed_to("watch the routes")(error)),
            };
            if is_missing {
                return Ok(());
            }
        }
        std::future::pending().await
    }
}
