//! Deletes stale conntrack entries, which would otherwise last as long as their client sends.

use nlink::netlink::{
    Connection, Error, Netfilter,
    netfilter::{ConntrackFilter, ConntrackStatus, IpProtocol},
};

use super::plan::Plan;

/// Deletes the flows that `plan` routes differently from `before`.
pub(super) async fn delete_stale(
    kernel: &Connection<Netfilter>,
    plan: &Plan,
    before: &Plan,
) -> Result<(), Error> {
    for target in before.targets().difference(&plan.targets()) {
        // A remaining task keeps its established TCP connections. Half-open ones would wait for
        // their full timeout, and UDP flows never end.
        let established = ConntrackFilter::new()
            .proto(IpProtocol::Tcp)
            .status(ConntrackStatus::ASSURED, ConntrackStatus::ASSURED);
        let is_known = plan.is_known(*target);
        let flows =
            kernel.get_conntrack_matching(&ConntrackFilter::new().reply_src(*target)).await?;
        for flow in flows.iter().filter(|flow| !(is_known && established.matches(flow))) {
            match kernel.del_conntrack_entry(flow).await {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
    }
    // The proxy may still await a response from a lost node. Its next segment then reaches another
    // task, which resets the connection.
    let lost = &before.proxy_backends - &plan.proxy_backends;
    if !lost.is_empty()
        && let Some((proxy, _)) = plan.upstreams().into_values().next()
    {
        for flow in kernel.get_conntrack_matching(&ConntrackFilter::new().orig_src(proxy)).await? {
            if lost.iter().any(|ip| ConntrackFilter::new().reply_src(*ip).matches(&flow))
                && let Err(error) = kernel.del_conntrack_entry(&flow).await
                && !error.is_not_found()
            {
                return Err(error);
            }
        }
    }
    let replied_or_translated =
        ConntrackStatus::SEEN_REPLY | ConntrackStatus::SRC_NAT | ConntrackStatus::DST_NAT;
    // A connection that a container began before the first rules would never be masqueraded.
    if before.own.is_none() && !plan.containers.is_empty() {
        let unanswered =
            ConntrackFilter::new().status(ConntrackStatus::empty(), replied_or_translated);
        for flow in kernel.get_conntrack_matching(&unanswered).await? {
            if plan.containers.iter().any(|ip| ConntrackFilter::new().orig_src(*ip).matches(&flow))
                && let Err(error) = kernel.del_conntrack_entry(&flow).await
                && !error.is_not_found()
            {
                return Err(error);
            }
        }
    }
    // UDP flows that began while a port had no backend were never translated.
    for port in plan.udp_ports().difference(&before.udp_ports()) {
        let pending = ConntrackFilter::new().proto(IpProtocol::Udp).orig_dst_port(*port);
        kernel
            .del_conntrack_matching(
                &pending.status(ConntrackStatus::empty(), replied_or_translated),
            )
            .await?;
    }
    Ok(())
}
