use bramble_cluster::TaskState;
use proptest::prelude::{ProptestConfig, proptest};

use super::*;
use crate::separations;

pub(super) fn role(role: &str, mut spec: ServiceSpec) -> ServiceSpec {
    spec.labels.insert("bramble.colocate".to_owned(), role.to_owned());
    spec
}

#[test]
fn a_service_goes_to_the_data_of_its_peer_and_returns_after_an_outage() {
    let mut site = Site::new();
    site.put(3, "data");
    let app = site.world.create(role("host", spec("app", 1)));
    let db = site.deploy(role("host", with("db", 1, &["data"])));
    assert_eq!([site.nodes(app), site.nodes(db)], [[3], [3]]);
    assert_eq!(site.world.state.tasks_of(app).count(), 1);
    site.world.fail_node(3);
    site.run();
    assert!(matches!(site.nodes(app)[..], [1 | 2]));
    site.world.record_heartbeat(3);
    site.run();
    assert_eq!([site.nodes(app), site.nodes(db)], [[3], [3]]);
}

#[test]
fn services_that_cannot_meet_keep_running_and_are_reported() {
    let mut site = Site::new();
    site.put(3, "data");
    let both = [with("db", 1, &["data"]), on(1, spec("app", 1))].map(|spec| site.deploy(spec));
    let before = both.map(|it| site.world.claims(it)[0].id);
    for service in both {
        site.world.change(service, |spec| *spec = role("host", spec.clone()));
    }
    site.run();
    assert_eq!(both.map(|it| site.world.claims(it)[0].id), before);
    let found = separations(&site.world.state, site.world.now, |_| true);
    assert!(found["app"].starts_with("can run on pi-1, but not together with db on pi-3"));
}

#[test]
fn backends_gather_only_once_there_is_a_proxy() {
    let mut site = Site::new();
    let both = ["one", "two"].map(|name| site.deploy(role("backend", spec(name, 1))));
    assert_ne!(site.nodes(both[0]), site.nodes(both[1]));
    site.deploy(role("proxy", on(3, spec("traefik", 1))));
    assert_eq!(both.map(|it| site.nodes(it)), [[3], [3]]);
}

fn check_faults(faults: &[(u8, u128)]) {
    let mut world = World::new(3);
    let group = ["a", "b", "c"].map(|name| world.create(role("host", spec(name, 1))));
    for &(fault, node) in faults {
        let service = group[usize::try_from(node).unwrap() - 1];
        match fault {
            0 => world.fail_node(node),
            1 => world.record_heartbeat(node),
            2 => world.alive(service).iter().for_each(|it| world.report(it, TaskState::Failed)),
            3 => world.change_task(service, |task| task.force_update += 1),
            4 => world.advance_clock(Duration::from_secs(2)),
            5 => world.drain(node.min(2)),
            _ => drop(world.run_agents()),
        }
        world.step();
    }
    (1..=3).for_each(|node| world.record_heartbeat(node));
    world.run_for(Duration::from_secs(40));
    let nodes = group.map(|it| Vec::from_iter(world.alive(it).iter().map(|it| it.node)));
    assert!(nodes.iter().all(|it| *it == [nodes[0][0]]), "{nodes:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn a_group_reunites(faults in proptest::collection::vec((0..10_u8, 1..=3_u128), 0..60)) {
        check_faults(&faults);
    }
}
