//! Publishes a challenge response, waits until the CA would see it, and removes it.

use std::{net::SocketAddr, time::Duration};

use bramble_cluster::{
    ClusterState, Node,
    acme::{AcmeChallenge, AcmeDns},
    ingress::PROXY_SERVICE,
};
use bramble_http::{Client, Connector};
use bytes::Bytes;
use hyper::{
    Request,
    header::{HOST, SERVER},
};
use instant_acme::{AuthorizationStatus, ChallengeStatus, ChallengeType, Order, OrderStatus};
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, sleep, timeout},
};
use tracing::warn;

use super::{
    failure::{Failure, Kind},
    job::Job,
    provider::Provider,
    resolver::Resolver,
    session::Session,
    transport::exchange,
};

/// Includes pulling the proxy's image for the first route.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(120);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
const HTTP_ADVICE: &str = "point the name at your router and forward port 80 to the cluster, or \
                           configure a DNS provider";
const DNS_ADVICE: &str = "check that the domain uses the DNS provider's name servers";

/// Proves control of the name of a pending order.
pub(super) async fn validate(
    job: &mut Job,
    session: &Session,
    order: &mut Order,
) -> Result<(), Failure> {
    let _record = respond(job, order).await?;
    session.wait_while(order, OrderStatus::Pending).await?;
    if order.state().status != OrderStatus::Invalid {
        return Ok(());
    }
    let mut problem = order.state().error.clone();
    if let Some(Ok(authorization)) = order.authorizations().next().await {
        problem = authorization.challenges.iter().find_map(|it| it.error.clone()).or(problem);
    }
    job.entry.order = None;
    let failure = problem.as_ref().map_or_else(|| Failure::new("validation failed"), Failure::from);
    let advice = if job.settings.dns.is_some() { DNS_ADVICE } else { HTTP_ADVICE };
    Err(failure.advise(advice).of_kind(Kind::Final))
}

/// Removes the challenge response. A leftover TXT record is harmless, so that is not retried.
pub(super) async fn clean_up(job: &mut Job) -> Result<(), Failure> {
    if let Some(AcmeChallenge::Dns { name, value, dns }) = job.entry.challenge.take() {
        // The token may have been rotated since.
        let current = job.settings.dns.clone();
        let dns = current.filter(|it| it.provider == dns.provider).unwrap_or(dns);
        let provider = Provider::new(job.client(), &dns);
        let removal = async {
            let record = provider.locate(std::slice::from_ref(&name)).await?;
            let _record = job.lock(&record.resource).await;
            provider.set(&record, &value, false).await
        };
        if let Err(failure) = removal.await {
            warn!(record = %name, error = %failure.message, "failed to remove a TXT record");
        }
    }
    job.save().await
}

/// Publishes the response and requests validation. Returns the lock on the TXT record.
async fn respond(job: &mut Job, order: &mut Order) -> Result<Option<OwnedMutexGuard<()>>, Failure> {
    let mut authorizations = order.authorizations();
    let Some(authorization) = authorizations.next().await else { return Ok(None) };
    let mut authorization = authorization?;
    if authorization.status != AuthorizationStatus::Pending {
        return Ok(None);
    }
    let dns = job.settings.dns.clone();
    let kind = if dns.is_some() { ChallengeType::Dns01 } else { ChallengeType::Http01 };
    let Some(mut challenge) = authorization.challenge(kind) else {
        return Err(Failure::new("the CA does not offer this challenge type")
            .advise("change the DNS provider setting"));
    };
    let response = challenge.key_authorization();
    let lock = match dns {
        Some(dns) => Some(publish_record(job, dns, response.dns_value()).await?),
        None => publish_token(job, &challenge.token, response.as_str()).await.map(|()| None)?,
    };
    if challenge.status == ChallengeStatus::Pending
        && let Err(failure) = challenge.set_ready().await.map_err(Failure::from)
    {
        // The previous leader may have started the validation.
        let kind = if failure.kind == Kind::Final { Kind::Transient } else { failure.kind };
        return Err(failure.of_kind(kind));
    }
    Ok(lock)
}

async fn store(job: &mut Job, challenge: AcmeChallenge) -> Result<(), Failure> {
    if job.entry.challenge.as_ref() == Some(&challenge) {
        return Ok(());
    }
    if job.entry.challenge.is_some() {
        clean_up(job).await?;
    }
    job.entry.challenge = Some(challenge);
    job.save().await
}

async fn publish_record(
    job: &mut Job,
    dns: AcmeDns,
    value: String,
) -> Result<OwnedMutexGuard<()>, Failure> {
    let resolver = Resolver::new(&dns.resolvers).await;
    let provider = Provider::new(job.client(), &dns);
    let name = format!("_acme-challenge.{}", job.name.trim_start_matches("*."));
    let record = provider.locate(&resolver.aliases(name).await?).await?;
    store(job, AcmeChallenge::Dns { name: record.name.clone(), value: value.clone(), dns }).await?;
    let lock = job.lock(&record.resource).await;
    provider.set(&record, &value, true).await?;
    // Split DNS or a firewall can hide a record that the CA sees.
    if !resolver.wait_for_text(&record.name, &value).await {
        warn!(record = %record.name, "the TXT record is not visible from here; validating anyway");
    }
    Ok(lock)
}

/// Waits until every live proxy serves the token, since the router may forward to any of them.
async fn publish_token(job: &mut Job, token: &str, response: &str) -> Result<(), Failure> {
    // Caddy would interpret wildcards and placeholders.
    let is_base64url = token.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
    if !is_base64url || !(1..=256).contains(&token.len()) {
        return Err(Failure::new("the CA sent an invalid token").advise("check the directory URL"));
    }
    let key_authorization = response.to_owned();
    store(job, AcmeChallenge::Http { token: token.to_owned(), key_authorization }).await?;
    let (probe, started) = (Probe { host: &job.name, token, response }, Instant::now());
    loop {
        let (state, is_late) = (job.state(), started.elapsed() > TOKEN_TIMEOUT);
        let replicas = state.service(PROXY_SERVICE).map(|service| state.replicas(service));
        let is_starting = replicas.is_some_and(|it| it.running < it.desired);
        match probe.obstacle(&state, is_late).await {
            None if is_late || !is_starting => return Ok(()),
            Some(obstacle) if is_late => {
                return Err(Failure::new(obstacle)
                    .advise("see `bramble ingress ls`, or configure a DNS provider"));
            }
            _ => sleep(PROBE_INTERVAL).await,
        }
    }
}

/// The request that the CA will make.
struct Probe<'a> {
    host: &'a str,
    token: &'a str,
    response: &'a str,
}

/// The response of a node's HTTP port to a [`Probe`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reply {
    Served,
    Missing,
    /// Another server has the port: until the proxy takes it over, or because the proxy yields it.
    Foreign,
}

impl Probe<'_> {
    async fn obstacle(&self, state: &ClusterState, is_late: bool) -> Option<String> {
        let nodes = state.proxy_nodes();
        let Some(port) = state.proxy_ports()[0].filter(|_| !nodes.is_empty()) else {
            return Some("the proxy is not serving HTTP".to_owned());
        };
        let mut replies = Vec::new();
        for id in nodes {
            if let Some(node) = state.node(id) {
                replies.push((node.description.hostname.as_str(), self.send(node, port).await));
            }
        }
        let name = awaited_node(&replies, is_late)?;
        Some(format!("node {name} does not serve the challenge on port {port}"))
    }

    async fn send(&self, node: &Node, port: u16) -> Reply {
        let client = Client::new(Connector::default());
        for address in &node.description.addresses {
            let address = SocketAddr::new(address.ip(), port);
            let url = format!("http://{address}/.well-known/acme-challenge/{}", self.token);
            let request = Request::get(url).header(HOST, self.host).body(Bytes::new());
            if let Ok(request) = request
                && let Ok(Ok(response)) = timeout(PROBE_TIMEOUT, exchange(&client, request)).await
            {
                if response.body().trim_ascii_end() == self.response.as_bytes() {
                    return Reply::Served;
                }
                let is_proxy = response.headers().get(SERVER).is_some_and(|it| it == "Caddy");
                return if is_proxy { Reply::Missing } else { Reply::Foreign };
            }
        }
        Reply::Missing
    }
}

fn awaited_node<'a>(replies: &[(&'a str, Reply)], is_late: bool) -> Option<&'a str> {
    let skips_foreign = is_late && replies.iter().any(|(_, reply)| *reply == Reply::Served);
    let is_awaited = |reply| reply == Reply::Missing || (reply == Reply::Foreign && !skips_foreign);
    replies.iter().find(|(_, reply)| is_awaited(*reply)).map(|(name, _)| *name)
}

#[cfg(test)]
mod tests {
    use super::{Reply, awaited_node};

    #[test]
    fn only_a_node_whose_port_stays_with_another_server_is_skipped() {
        let replies = [("a", Reply::Foreign), ("b", Reply::Served), ("c", Reply::Missing)];
        assert_eq!(awaited_node(&replies[..2], false), Some("a"));
        assert_eq!(awaited_node(&replies[..2], true), None);
        assert_eq!(awaited_node(&replies[..1], true), Some("a"));
        assert_eq!(awaited_node(&replies, true), Some("c"));
    }
}
