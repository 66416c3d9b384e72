use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_cluster::{Constraint, ConstraintOperator, ServiceId, TaskState};
use proptest::prelude::{ProptestConfig, proptest};

use crate::world::{World, id, spec};

fn sidecar(world: &mut World, name: &str, owner: &str) -> ServiceId {
    let mut spec = spec(name, 1);
    Arc::make_mut(&mut spec.task).network_of = owner.to_owned();
    world.create(spec)
}

#[test]
fn a_sidecar_waits_for_its_owner_and_draws_it_to_a_suitable_node() {
    let mut world = World::new(3);
    let app = sidecar(&mut world, "app", "vpn");
    world.converge();
    assert!(world.claims(app)[0].status.error.contains("does not exist"));
    let vpn = world.create(spec("vpn", 1));
    for node in 1..=3 {
        world.change_task(app, |task| {
            let (attribute, value) = ("node.id".to_owned(), id(node).to_string());
            task.placement.constraints =
                vec![Constraint { attribute, operator: ConstraintOperator::Equal, value }];
        });
        world.run_for(Duration::from_secs(10));
        assert_eq!([app, vpn].map(|it| world.claims(it)[0].node), [Some(id(node)); 2]);
    }
}

/// A sidecar task never overlaps the replacement of its owner task, and the group recovers.
fn check_faults(faults: &[(u8, u128)]) {
    let mut world = World::new(3);
    let vpn = world.create(spec("vpn", 1));
    let group = [vpn, sidecar(&mut world, "app", "vpn"), sidecar(&mut world, "second", "app")];
    let mut joined = BTreeMap::new();
    for &(fault, node) in faults {
        let service = group[usize::try_from(node).unwrap() - 1];
        match fault {
            0 => world.fail_node(node),
            1 => world.record_heartbeat(node),
            2 => world.alive(service).iter().for_each(|it| world.report(it, TaskState::Failed)),
            3 => world.change_task(service, |task| task.force_update += 1),
            4 => world.advance_clock(Duration::from_secs(2)),
            _ => drop(world.run_agents()),
        }
        world.step();
        for task in group[1..].iter().flat_map(|it| world.alive(*it)) {
            for owner in world.alive(vpn).iter().filter(|it| it.node == task.node) {
                assert_eq!(*joined.entry(task.id).or_insert(owner.id), owner.id);
            }
        }
    }
    (1..=3).for_each(|node| world.record_heartbeat(node));
    world.run_for(Duration::from_secs(30));
    let nodes =
        group.map(|it| Vec::from_iter(world.alive(it).iter().map(|it| (it.node, it.status.state))));
    assert!(nodes.iter().all(|it| *it == [(nodes[0][0].0, TaskState::Running)]), "{nodes:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    #[test]
    fn a_group_stays_together(faults in proptest::collection::vec((0..9_u8, 1..=3_u128), 0..60)) {
        check_faults(&faults);
    }
}
