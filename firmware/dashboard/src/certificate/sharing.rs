//! All members serve the leader's certificate, so a browser that accepted it follows a failover.
//!
//! Each node keeps a copy in its own file, not in the Raft log: workers and locked managers need it
//! too, and earlier releases can read that file. A leader without a valid copy asks the other nodes
//! before it issues one. A copy is valid for one cluster CA, so rotating the CA replaces it.
//! The local CA's certificate is in the log, and reaches each node's file in the same way.

use std::{future::ready, path::PathBuf, sync::Arc, time::Duration};

use axum::{Json, Router, routing::get};
use bramble_cluster::{NodeId, acme::LocalCa, chain};
use bramble_control::{Control, peer};
use jiff::{Timestamp, tz::TimeZone};
use ring::digest::{SHA256, digest};
use tokio::time::{Instant, sleep};

use super::{DashboardCertificate, StoredCertificate};

const PATH: &str = "/bramble/dashboard/certificate";
/// How often a node checks its own view of the cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time between requests to the leader doubles up to this while that view is unchanged.
const REFRESH_MAX: Duration = Duration::from_secs(300);

/// Everything that can make a certificate obsolete.
#[derive(PartialEq, Eq)]
struct View {
    leader: NodeId,
    year: i16,
    /// Unknown on a worker.
    authority: Option<String>,
}

impl View {
    fn of(control: &Control) -> Option<Self> {
        let cluster = &control.cluster;
        let leader = (cluster.leader)()?;
        if leader == cluster.node && !cluster.leadership.borrow().is_leader_here {
            return None;
        }
        let now = Timestamp::from_millisecond((cluster.now)().as_millis().try_into().ok()?).ok()?;
        let state = cluster.state();
        let authority =
            state.cluster().map(|it| hex::encode(digest(&SHA256, &it.authority.certificate)));
        Some(Self { leader, year: now.to_zoned_datetime(TimeZone::UTC).year(), authority })
    }

    fn accepts(&self, stored: &StoredCertificate) -> bool {
        stored.authority.is_some()
            && (self.authority.is_none() || self.authority == stored.authority)
            && !stored.is_due(self.year)
    }

    /// Chooses a certificate when the leader's `own` is not the cluster's.
    fn choose(
        &self,
        own: StoredCertificate,
        others: Vec<StoredCertificate>,
        hostname: &str,
    ) -> Option<StoredCertificate> {
        let authority = Some(self.authority.clone()?);
        others.into_iter().find(|other| self.accepts(other)).or_else(|| {
            // A browser may have accepted it already, but former members must not know its key.
            let is_usable = own.authority.is_none() && !own.is_due(self.year);
            let chosen = if is_usable {
                own
            } else {
                StoredCertificate::generate(hostname, self.year).ok()?
            };
            Some(StoredCertificate { authority, ..chosen })
        })
    }
}

impl DashboardCertificate {
    /// The route that returns the shared certificate with its key. Serve it only to members.
    pub fn peer_routes(&self) -> Router {
        let certificate = self.clone();
        let shared =
            move || ready(Json(Some(certificate.stored()).filter(|it| it.authority.is_some())));
        Router::new().route(PATH, get(shared))
    }

    /// Keeps this certificate, and its copy in `proxy_dir`, equal to the cluster's.
    pub async fn share(self, control: Arc<Control>, proxy_dir: PathBuf) -> ! {
        let (mut previous, mut delay, mut due) = (None, POLL_INTERVAL, Instant::now());
        let mut authorities = (None, None);
        loop {
            // A worker learns of a change to either CA only from its map.
            let (view, mapped) = {
                let map = control.node.network_map();
                (
                    View::of(&control),
                    (map.authority, map.ingress.as_ref().and_then(|it| it.local_ca)),
                )
            };
            if view != previous || mapped != authorities {
                (delay, due) = (POLL_INTERVAL, Instant::now());
            }
            if let Some(view) = view.as_ref().filter(|_| Instant::now() >= due) {
                if let Some(next) = self.successor(&control, view).await {
                    let (certificate, directory) = (self.clone(), proxy_dir.clone());
                    let replace = move || certificate.replace(next, &directory);
                    if let Err(error) = bramble_threads::blocking(replace).await {
                        tracing::warn!("{}", chain(&error));
                    }
                }
                (delay, due) = ((delay * 2).min(REFRESH_MAX), Instant::now() + delay);
            }
            (previous, authorities) = (view, mapped);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The certificate that must replace this one, if any.
    async fn successor(&self, control: &Control, view: &View) -> Option<StoredCertificate> {
        let own = self.stored();
        if view.leader != control.cluster.node {
            let offered: Option<StoredCertificate> =
                peer::query_one(control, view.leader, PATH).await?;
            return offered.filter(|offered| view.accepts(offered) && *offered != own);
        }
        let shared = match view.accepts(&own) {
            true => own.clone(),
            false => Self::adopt(control, view, own.clone()).await?,
        };
        let state = control.cluster.state();
        let issued = state
            .certificate_for(LocalCa::DASHBOARD)
            .map(|it| [it.chain.clone(), String::from_utf8_lossy(&it.key).into_owned()]);
        Some(StoredCertificate { issued, ..shared }).filter(|next| *next != own)
    }

    /// Finds or creates the cluster's self-signed certificate, on a leader that lacks it.
    async fn adopt(
        control: &Control,
        view: &View,
        own: StoredCertificate,
    ) -> Option<StoredCertificate> {
        // The other nodes are known only from the network map.
        let map = control.node.network_map();
        let node = map.nodes.get(&view.leader)?;
        let others = peer::ask_others::<Option<StoredCertificate>>(control, PATH).await;
        // A node that fails may never return, and a new certificate costs only a browser warning.
        let offered = others.into_iter().filter_map(|answer| answer.result.ok().flatten());
        view.choose(own, offered.collect(), &node.hostname)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(year: i16, authority: &str) -> View {
        View { leader: NodeId::default(), year, authority: Some(authority.to_owned()) }
    }

    #[test]
    fn the_first_certificate_is_kept_until_renewal_or_ca_rotation() {
        let [bootstrap_node, newcomer] =
            ["a", "b"].map(|name| StoredCertificate::generate(name, 2026).unwrap());
        let shared = view(2026, "ca").choose(bootstrap_node.clone(), Vec::new(), "a").unwrap();
        assert_eq!(shared.certificate, bootstrap_node.certificate);
        let later = view(2027, "ca");
        assert!(later.accepts(&shared) && !later.accepts(&newcomer));
        let elected = later.choose(newcomer, vec![shared.clone()], "b").unwrap();
        assert_eq!(elected.certificate, shared.certificate);
        for view in [view(2028, "ca"), view(2026, "rotated")] {
            let next = view.choose(shared.clone(), vec![shared.clone()], "a").unwrap();
            assert!(!view.accepts(&shared) && view.accepts(&next) && next.key != shared.key);
        }
    }
}
