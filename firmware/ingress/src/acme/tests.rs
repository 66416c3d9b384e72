//! Jobs against a mock CA. `tests/fleet/certificates.rs` runs whole clusters against Pebble.

mod authority;
mod providers;
mod servers;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bramble_cluster::{
    ClusterState, Command, Entry, Outcome,
    acme::{Acme, AcmeChange, AcmeCommand, AcmeDns, AcmeFailure, AcmeSettings, DnsProvider},
};
use bramble_control::{acme::wall_clock, cluster::Propose};
use bramble_http::Connector;
use bramble_planner::certificates::plan;
use futures_util::{FutureExt, future::join_all};
use serde_json::json;
use tokio::sync::watch;

use self::{
    authority::{Authority, problem, sign},
    servers::{reply, with},
};
use super::{
    certificate,
    failure::Kind,
    job::{Job, Shared},
    order, start,
};

const HOST: &str = "photos.example.test";

struct World {
    authority: Arc<Mutex<Authority>>,
    state: watch::Sender<Arc<ClusterState>>,
}

fn apply(state: &watch::Sender<Arc<ClusterState>>, commands: Vec<Command>) -> Vec<Outcome> {
    let (entry, mut outcomes) = (Entry { at: wall_clock(), commands }, Vec::new());
    state.send_modify(|state| outcomes = Arc::make_mut(state).apply(&entry));
    outcomes
}

impl World {
    async fn new() -> Self {
        let authority = Arc::new(Mutex::new(Authority::default()));
        let (web, zone) = (Arc::clone(&authority), Arc::clone(&authority));
        let api = servers::http(move |request| web.lock().unwrap().handle(&request)).await;
        let resolvers = vec![servers::dns(move |it| zone.lock().unwrap().resolve(it)).await];
        let (provider, token) = (DnsProvider::DuckDns, b"hunter2".to_vec().into());
        let world = Self { authority, state: watch::Sender::default() };
        world.change(AcmeChange::Configure(AcmeSettings {
            is_enabled: true,
            directory: format!("{api}/directory"),
            dns: Some(AcmeDns { provider, token, api, resolvers }),
            ..AcmeSettings::default()
        }));
        world
    }

    fn ca(&self) -> MutexGuard<'_, Authority> {
        self.authority.lock().unwrap()
    }

    fn acme(&self) -> Acme {
        self.state.borrow().acme().cloned().unwrap_or_default()
    }

    fn failure(&self) -> AcmeFailure {
        self.acme().entries[HOST].failure.clone().unwrap()
    }

    fn change(&self, change: AcmeChange) {
        let command = AcmeCommand { generation: self.acme().generation, change };
        assert!(apply(&self.state, vec![Command::Acme(Box::new(command))])[0].is_ok());
    }

    /// A leader that loses its quorum after some writes.
    fn leader(&self, writes: usize) -> Arc<Shared> {
        let (state, count) = (self.state.clone(), AtomicUsize::new(0));
        let propose: Propose = Arc::new(move |commands| {
            let has_quorum = count.fetch_add(1, Ordering::Relaxed) < writes;
            let outcomes = if has_quorum { apply(&state, commands) } else { Vec::new() };
            std::future::ready(Ok(outcomes)).boxed()
        });
        Shared::new(self.state.subscribe(), propose, Connector::default())
    }

    fn job(&self, writes: usize) -> Job {
        Job::new(&self.leader(writes), &self.acme(), HOST)
    }

    /// Runs a new leader until nothing is due.
    async fn settle(&self, hosts: &[&str]) {
        let hosts: BTreeSet<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let (leader, mut checks) = (self.leader(usize::MAX), BTreeMap::new());
        for _ in 0..20 {
            let acme = self.acme();
            let actions = plan(&acme, &hosts, &checks, wall_clock()).actions;
            if actions.is_empty() {
                return;
            }
            let jobs = actions.iter().map(|(action, name)| start(&leader, &acme, name, *action));
            let times = join_all(jobs.map(|job| job.future)).await;
            for ((_, name), at) in actions.into_iter().zip(times) {
                checks.insert(name, at.unwrap_or_default());
            }
        }
        panic!("the plan does not converge: {:?}", self.acme());
    }
}

#[tokio::test]
async fn losing_the_leader_at_any_write_issues_one_certificate() {
    for writes in 0.. {
        let world = World::new().await;
        let mut deposed = world.job(usize::MAX);
        let is_finished = order::obtain(&mut world.job(writes)).await.is_ok();
        world.settle(&[HOST]).await;
        assert_eq!(order::obtain(&mut deposed).await.unwrap_err().kind, Kind::Rejected);
        assert!(world.acme().certificate_for(HOST).is_some(), "{:?}", world.acme());
        let ca = world.ca();
        assert_eq!((ca.issued, ca.text.as_str()), (1, ""), "after {writes} writes");
        if is_finished {
            break;
        }
    }
}

#[tokio::test]
async fn names_share_an_account_and_take_turns_at_a_slow_duckdns_record() {
    let world = World::new().await;
    world.ca().lag = 2;
    world.ca().faults.push(("newOrder", problem(400, "rejectedIdentifier")));
    world.settle(&["a.test", "b.test", "c.test", "d.test"]).await;
    let ca = world.ca();
    assert_eq!((ca.accounts, ca.issued, BTreeSet::from_iter(&ca.validated).len()), (1, 3, 3));
}

#[tokio::test]
async fn renewal_information_is_polled_without_writes_and_can_advance_the_renewal() {
    let world = World::new().await;
    let window = |year: u16| json!({"start": format!("{year}-01-01T00:00:00Z"), "end": format!("{year}-01-03T00:00:00Z")});
    world.ca().window = window(2200);
    world.settle(&[HOST]).await;
    let first = world.acme().certificate_for(HOST).cloned().unwrap();
    assert!(first.window.is_some());

    let information = |year| reply(200, json!({"suggestedWindow": window(year)}));
    world.ca().faults.push(("renewalInfo", with(information(2200), "retry-after", "80000")));
    let (before, next) = (wall_clock(), order::check_renewal(&mut world.job(0)).await.unwrap());
    assert!(next.since(before) > Duration::from_secs(79_000));

    world.ca().faults.push(("renewalInfo", information(2020)));
    world.settle(&[HOST]).await;
    assert_eq!(world.ca().issued, 2);
    let replaced = certificate::identifier(&first).unwrap().to_string();
    assert_eq!(world.ca().orders[1].request["replaces"], replaced);
    assert_ne!(world.acme().certificate_for(HOST).unwrap().key, first.key);

    world.ca().faults.push(("newOrder", problem(409, "alreadyReplaced")));
    world.change(AcmeChange::Renew(HOST.to_owned()));
    world.settle(&[HOST]).await;
    assert_eq!(world.ca().issued, 3);
}

#[tokio::test]
async fn retry_after_outlasts_a_new_leader_and_a_manual_renewal() {
    for (resource, value, seconds) in [
        ("newOrder", "7200", 7_200),
        ("directory", "Wed, 01 Jan 2200 00:00:00 GMT", 604_800),
        ("order", "18446744073709551615", 604_800),
        ("update", "3600", 3_600),
    ] {
        let world = World::new().await;
        world.ca().faults.push((resource, with(problem(429, "rateLimited"), "retry-after", value)));
        world.settle(&[HOST]).await;
        world.change(AcmeChange::Renew(HOST.to_owned()));
        world.settle(&[HOST]).await;
        let failure = world.failure();
        assert_eq!(failure.retry_after, Some(failure.at + Duration::from_secs(seconds)));
        assert_eq!(world.ca().issued, 0);
    }
}

#[tokio::test]
async fn bad_nonces_a_lost_account_and_a_failed_download_cost_no_second_order() {
    let world = World::new().await;
    let mut faults = vec![("finalize", problem(400, "badNonce")); 10];
    faults.push(("newOrder", problem(400, "accountDoesNotExist")));
    faults.push(("certificate", reply(502, "<html>")));
    faults.push(("certificate", reply(200, "<html>")));
    world.ca().faults = faults;
    world.settle(&[HOST]).await;
    assert!(world.failure().message.contains("cannot be read"));
    world.change(AcmeChange::Renew(HOST.to_owned()));
    world.settle(&[HOST]).await;
    assert!(world.acme().certificate_for(HOST).is_some(), "{:?}", world.acme());
    let ca = world.ca();
    assert_eq!((ca.accounts, ca.orders.len(), ca.issued, ca.faults.len()), (2, 1, 1, 0));
}

#[tokio::test]
async fn a_wrong_clock_or_directory_stops_before_registration() {
    let world = World::new().await;
    world.ca().date = Some("Wed, 01 Jan 2200 00:00:00 GMT");
    world.settle(&[HOST]).await;
    assert!(world.failure().message.contains("clock is not set"));
    let directory = json!({"newNonce": "not a URL", "newAccount": "", "newOrder": ""});
    world.ca().faults.push(("directory", reply(200, directory)));
    world.change(AcmeChange::Renew(HOST.to_owned()));
    world.settle(&[HOST]).await;
    assert!(world.failure().message.contains("no ACME directory"));
    assert_eq!(world.ca().accounts, 0);
}

#[test]
fn a_chain_must_match_the_name_and_the_key() {
    let [key, other] = [(); 2].map(|()| certificate::generate_key().unwrap());
    let chain = sign(certificate::signing_request(HOST, &key).unwrap());
    for (name, chain, key, expected) in [
        ("other.test", chain.clone(), key.clone(), "another name"),
        (HOST, chain, other, "another key"),
        (HOST, "<html>".to_owned(), key, "cannot be read"),
    ] {
        assert!(certificate::accept(name, chain, key, "").unwrap_err().message.contains(expected));
    }
}
