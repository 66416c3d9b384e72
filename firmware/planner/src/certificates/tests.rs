use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bramble_cluster::{
    Timestamp,
    acme::{
        Acme, AcmeChallenge, AcmeChange, AcmeCommand, AcmeEntry, AcmeOrder, AcmeSettings,
        Certificate,
    },
};
use proptest::{
    collection::vec,
    prelude::{ProptestConfig, any, proptest},
    test_runner::RngSeed,
};

use super::{Action, Condition, Plan, WEEK, condition, fail, order_at, plan, succeed};

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);
const START: Timestamp = Timestamp::from_millis(1_800_000_000_000);
const HOST: &str = "photos.example.org";

fn enabled() -> Acme {
    let settings = AcmeSettings { is_enabled: true, ..AcmeSettings::default() };
    Acme { settings, ..Acme::default() }
}

fn apply(acme: &mut Acme, change: AcmeChange) {
    acme.apply(&AcmeCommand { generation: acme.generation, change }).unwrap();
}

fn configure(acme: &mut Acme, change: impl FnOnce(&mut AcmeSettings)) {
    let mut settings = acme.settings.clone();
    change(&mut settings);
    apply(acme, AcmeChange::Configure(settings));
}

fn put(acme: &Acme, name: &str, change: impl FnOnce(&mut AcmeEntry)) -> AcmeCommand {
    let mut entry = acme.entries.get(name).map(|it| AcmeEntry::clone(it)).unwrap_or_default();
    change(&mut entry);
    let change = AcmeChange::Put { name: name.to_owned(), entry: Box::new(entry) };
    AcmeCommand { generation: acme.generation, change }
}

fn edit(acme: &mut Acme, name: &str, change: impl FnOnce(&mut AcmeEntry)) {
    acme.apply(&put(acme, name, change)).unwrap();
}

fn certificate(now: Timestamp, days: u32) -> Certificate {
    let chain = now.as_millis().to_string();
    Certificate { chain, not_before: now, not_after: now + DAY * days, ..Certificate::default() }
}

/// The plan without polls for renewal information.
fn planned(acme: &Acme, hosts: &[&str], now: Timestamp) -> Plan {
    let hosts: BTreeSet<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let checks: BTreeMap<_, _> =
        acme.entries.keys().map(|name| (name.clone(), now + DAY * 999)).collect();
    plan(acme, &hosts, &checks, now)
}

fn is_due(acme: &Acme, name: &str, hosts: &[&str], now: Timestamp) -> bool {
    planned(acme, hosts, now).actions.contains(&(Action::Order, name.to_owned()))
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 128,
        rng_seed: RngSeed::Fixed(8555),
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_renewal_windows_avoid_both_expiry_and_the_weekly_limit(
        days in 6_u32..100,
        windows in vec((any::<bool>(), 0_u32..12, 0_u32..3), 30),
    ) {
        let (mut acme, mut now, mut issued) = (enabled(), START, Vec::new());
        for (has_window, root, length) in windows {
            assert!(is_due(&acme, HOST, &[HOST], now));
            let start = now + DAY * root * root - DAY * 30;
            let window = has_window.then_some((start, start + DAY * length));
            let certificate = Certificate { window, ..certificate(now, days) };
            edit(&mut acme, HOST, |entry| succeed(entry, certificate, now));
            issued.push(now);
            assert!(issued.iter().filter(|at| **at + WEEK > now).count() <= 5);
            let next = planned(&acme, &[HOST], now).wake_at.unwrap_or(now);
            assert!(has_window || next == now + DAY * days * 2 / 3);
            now = next;
            assert_eq!(condition(&acme, HOST, now), Condition::Valid);
        }
    }

    #[test]
    fn flapping_routes_keep_their_certificate_and_their_backoff(
        steps in vec((0_u32..10, any::<bool>()), 200),
    ) {
        let (mut acme, mut now, mut failures, mut issued) = (enabled(), START, Vec::new(), 0);
        for (minutes, is_routed) in steps {
            now = now + MINUTE * minutes;
            let hosts = ["stays.example.org", "broken.example.org", HOST];
            let hosts = &hosts[..if is_routed { 3 } else { 1 }];
            for (action, name) in planned(&acme, hosts, now).actions {
                assert_eq!(action, Action::Order);
                if name.starts_with("broken") {
                    edit(&mut acme, &name, |entry| fail(entry, String::new(), None, now));
                    failures.push(now);
                } else {
                    edit(&mut acme, &name, |entry| succeed(entry, certificate(now, 90), now));
                    issued += 1;
                }
            }
            assert!(planned(&acme, hosts, now).actions.is_empty());
            assert!(failures.iter().filter(|at| **at + MINUTE * 60 > now).count() < 5);
            assert!(!is_routed || condition(&acme, HOST, now) == Condition::Valid);
        }
        assert_eq!(issued, 2);
    }

    /// Each leader reads, then writes its next step, at arbitrary later times.
    #[test]
    fn competing_leaders_finalize_one_order(turns in vec(0_usize..3, 60)) {
        let (mut acme, mut finalized) = (enabled(), BTreeSet::new());
        let mut writes: [Option<AcmeCommand>; 3] = [None, None, None];
        for (turn, leader) in turns.into_iter().enumerate() {
            if let Some(command) = writes[leader].take() {
                let before = acme.clone();
                assert!(acme.apply(&command).is_ok() || acme == before);
            } else if is_due(&acme, HOST, &[HOST], START) {
                writes[leader] = Some(put(&acme, HOST, |entry| match entry.order.clone() {
                    Some(order) => {
                        finalized.insert(order.url);
                        succeed(entry, certificate(START, 90), START);
                    }
                    None => {
                        let url = turn.to_string();
                        entry.order = Some(AcmeOrder { url, ..AcmeOrder::default() });
                    }
                }));
            }
        }
        assert_eq!(finalized.len(), 1);
    }
}

#[test]
fn the_administrator_ends_a_backoff_but_not_a_retry_after() {
    for retry_after in [None, Some(DAY)] {
        let mut failed = enabled();
        edit(&mut failed, HOST, |entry| fail(entry, String::new(), retry_after, START));
        let due = |acme: &Acme| order_at(acme, &acme.entries[HOST], START).since(START);
        assert_eq!(due(&failed), retry_after.unwrap_or(MINUTE));
        assert!(is_due(&failed, HOST, &[HOST], START - DAY), "the clock was ahead");

        let (mut renewed, mut changed) = (failed.clone(), failed.clone());
        apply(&mut renewed, AcmeChange::Renew(HOST.to_owned()));
        configure(&mut changed, |settings| settings.email.push('a'));
        assert_eq!([due(&renewed), due(&changed)], [retry_after.unwrap_or_default(); 2]);
        assert!(changed.apply(&put(&failed, HOST, |_| {})).is_err());
        configure(&mut changed, |settings| settings.directory.push('a'));
        assert_eq!(due(&changed), Duration::ZERO);
    }
}

#[test]
fn a_certificate_serves_until_a_wildcard_or_another_ca_replaces_it() {
    let mut acme = enabled();
    edit(&mut acme, HOST, |entry| succeed(entry, certificate(START, 90), START));
    configure(&mut acme, |settings| settings.directory.push('a'));
    assert!(is_due(&acme, HOST, &[HOST], START));
    configure(&mut acme, |settings| settings.wildcards = ["example.org".to_owned()].into());
    let plan = planned(&acme, &[HOST, "b.example.org", "a.b.example.org"], START);
    let names: Vec<&str> = plan.actions.iter().map(|(_, name)| name.as_str()).collect();
    assert_eq!(names, ["*.example.org", "a.b.example.org"]);
    let conditions = [74, 75, 90].map(|days| condition(&acme, HOST, START + DAY * days));
    assert_eq!(conditions, [Condition::Valid, Condition::Expiring, Condition::Expired]);
    let later = planned(&acme, &[HOST], START + DAY * 91);
    assert_eq!(later.actions[0], (Action::Forget, HOST.to_owned()));
}

#[test]
fn a_failure_under_a_fast_clock_does_not_stop_renewal_checks() {
    let mut acme = enabled();
    edit(&mut acme, HOST, |entry| succeed(entry, certificate(START, 90), START));
    edit(&mut acme, HOST, |entry| fail(entry, String::new(), None, START + DAY * 365));
    let plan = plan(&acme, &[HOST.to_owned()].into(), &BTreeMap::new(), START);
    assert_eq!(plan.actions, [(Action::CheckRenewal, HOST.to_owned())]);
}

#[test]
fn private_names_are_ordered_only_from_a_private_ca() {
    let (mut acme, hosts) = (enabled(), [HOST, "nas.lan", "nas.home.arpa"]);
    assert_eq!(planned(&acme, &hosts, START).actions.len(), 3);
    acme.settings.directory = "https://acme-v02.api.letsencrypt.org/directory".to_owned();
    assert_eq!(planned(&acme, &hosts, START).actions, [(Action::Order, HOST.to_owned())]);
    assert_eq!(condition(&acme, "nas.lan", START), Condition::Off);
}

#[test]
fn without_routes_or_consent_only_a_challenge_is_cleaned_up() {
    assert_eq!(planned(&Acme::default(), &[HOST], START), Plan::default());
    let mut acme = enabled();
    edit(&mut acme, HOST, |entry| succeed(entry, certificate(START, 90), START));
    assert_eq!(planned(&acme, &[], START + DAY * 99), Plan::default());
    let challenge = AcmeChallenge::Http { token: String::new(), key_authorization: String::new() };
    edit(&mut acme, HOST, |entry| entry.challenge = Some(challenge));
    assert_eq!(planned(&acme, &[], START).actions, [(Action::CleanUp, HOST.to_owned())]);
}
