use std::time::Duration;

use bramble_cluster::{
    Timestamp,
    acme::{Acme, AcmeChange, AcmeCommand, Certificate, LocalCa},
};
use proptest::{
    collection::vec,
    prelude::{ProptestConfig, proptest},
    test_runner::RngSeed,
};

use super::{CLOCK_GRACE, Clocks, Plan, Subjects, local_name, plan};

const DAY: Duration = Duration::from_secs(86_400);
const TODAY: u32 = 22_000;

fn clocks(wall: u32, cluster: u32, leading_for: Duration) -> Clocks {
    let [wall, cluster] = [wall, cluster].map(|day| Timestamp::default() + DAY * day);
    Clocks { wall, cluster, leading_for }
}

fn routes(count: usize) -> Subjects {
    (0..count).map(|it| format!("app{it}.local")).map(|it| (it.clone(), [it].into())).collect()
}

/// Carries out the plan, and checks that no further write follows.
fn settle(ca: &mut LocalCa, count: usize, clocks: Clocks) {
    let Plan { issue, forget } = plan(ca, routes(count), clocks);
    ca.certificates.retain(|name, _| !forget.contains(name));
    for (name, names, [not_before, not_after]) in issue {
        assert!(not_after.since(not_before) < DAY * 825);
        let certificate = Certificate { not_before, not_after, ..Certificate::default() };
        ca.certificates.insert(name, (names, certificate));
    }
    assert_eq!(plan(ca, routes(count), clocks), Plan::default());
}

#[test]
fn a_leader_that_boots_with_a_wrong_clock_keeps_good_certificates() {
    let mut ca = LocalCa { is_enabled: true, ..LocalCa::default() };
    settle(&mut ca, 2, clocks(TODAY, TODAY, Duration::ZERO));
    for wall in [0, TODAY - 1_000, TODAY + 5_000] {
        assert_eq!(plan(&ca, routes(2), clocks(wall, TODAY, Duration::ZERO)), Plan::default());
    }
    assert_eq!(plan(&ca, routes(3), clocks(0, 0, DAY)), Plan::default());
}

#[test]
fn only_valid_node_names_are_certified() {
    assert_eq!(local_name("NAS.example.org").as_deref(), Some("nas.local"));
    for hostname in ["", "my pi", "küche", "-pi", "*", &"a".repeat(64)] {
        assert_eq!(local_name(hostname), None);
    }
}

#[test]
fn a_stale_write_does_not_bring_back_a_removed_ca() {
    let mut acme = Acme::default();
    let mut put = |revision, root: Option<&str>| {
        let ca = root.map(|root| LocalCa { root: root.to_owned(), ..LocalCa::default() }.into());
        let change = AcmeChange::SetLocalCa(revision, ca);
        acme.apply(&AcmeCommand { generation: 0, change }).is_ok()
    };
    assert!(put(0, Some("first")) && !put(0, Some("rival")));
    assert!(put(1, None) && !put(1, Some("first")));
    assert!(put(0, Some("second")) && !put(1, Some("first")));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn every_route_has_a_valid_certificate_once_the_clock_is_right(
        history in vec((0..45_000_u32, 0..6_usize), 0..8),
        count in 0..6_usize,
    ) {
        let (mut ca, mut cluster) = (LocalCa { is_enabled: true, ..LocalCa::default() }, 0);
        for (wall, count) in history.into_iter().chain([(TODAY, count)]) {
            cluster = wall.max(cluster);
            settle(&mut ca, count, clocks(wall, cluster, CLOCK_GRACE));
        }
        let now = Timestamp::default() + DAY * TODAY;
        assert!(ca.certificates.keys().eq(routes(count).keys()));
        for (_, certificate) in ca.certificates.values() {
            assert!(certificate.not_before <= now && now + DAY * 270 < certificate.not_after);
        }
    }
}
