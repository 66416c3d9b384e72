use std::{collections::BTreeSet, sync::Arc};

use bramble_cluster::{
    Command, Content, DesiredState, Digest, Image, NodeDescription, Peer, SecretOrConfigFile,
    SecretOrConfigId, SecretOrConfigKind, SecretOrConfigSpec, TaskState, Timestamp, Version,
    format,
};

use crate::{
    assignment, network_map,
    world::{World, admission, id, spec},
};

fn image(byte: u8, named_at: u64) -> Image {
    Image {
        digest: Digest::from_bytes([byte; 32]),
        names: BTreeSet::from(["docker.io/library/whoami:latest".to_owned()]),
        size: 1,
        holders: BTreeSet::new(),
        named_at: Timestamp::from_millis(named_at),
    }
}

fn report_image(world: &mut World, number: u128, image: Image) {
    world.apply(vec![Command::ReportImages { node: id(number), images: vec![image] }]);
}

#[test]
fn an_assignment_contains_exactly_the_nodes_tasks() {
    let mut world = World::new(2);
    let service = world.create(spec("web", 4));
    world.settle();
    let assigned = assignment(&world.state, id(1), 7);
    assert_eq!((assigned.generation.term, assigned.generation.version), (7, world.state.version()));
    assert_eq!(assigned.tasks.len(), 2);
    for task in &assigned.tasks {
        assert_eq!((task.service, task.service_name.as_str()), (service, "web"));
        assert_eq!(task.desired, DesiredState::Running);
        assert_eq!(task.status.state, TaskState::Assigned);
    }
}

/// Measures the deltas sent to 50 nodes with 40 tasks each when one task is replaced.
#[test]
fn a_changed_task_costs_each_node_less_than_a_kilobyte() {
    let mut world = World::new(50);
    for service in 0..20 {
        world.create(spec(&format!("service-{service}"), 100));
    }
    world.converge();
    assert_eq!(network_map(&world.state, 1).tasks.len(), 2_000);
    let sent = |world: &World| {
        let assignments = (1..=50).map(|node| assignment(&world.state, id(node), 1));
        (network_map(&world.state, 1), assignments.collect::<Vec<_>>())
    };
    let (map, assignments) = sent(&world);
    let task = map.tasks.keys().next().copied().unwrap();
    let task = world.state.task(task).unwrap().clone();
    world.report(&task, TaskState::Failed);
    world.advance_clock(crate::timing::RESTART_MIN);
    world.converge();
    let (new_map, new_assignments) = sent(&world);
    let shared = format::encode(&new_map.change_from(Some(&map))).len();
    assert!(new_map.tasks.len() == 2_000 && new_map.tasks != map.tasks);
    for (old, new) in assignments.iter().zip(&new_assignments) {
        let bytes = shared + format::encode(&new.change_from(Some(old))).len();
        assert!(bytes < 1_000, "{bytes} bytes");
    }
}

#[test]
fn ended_tasks_stay_so_that_their_logs_can_be_read() {
    let mut world = World::new(1);
    let service = world.create(spec("web", 1));
    world.converge();
    let first = world.claims(service)[0].clone();
    world.report(&first, TaskState::Failed);
    world.advance_clock(crate::timing::RESTART_MIN);
    world.converge();
    let assigned = assignment(&world.state, id(1), 1);
    let old = assigned.tasks.iter().find(|task| task.id == first.id).unwrap();
    assert_eq!(old.status.state, TaskState::Failed);
    assert_eq!(assigned.tasks.len(), 2);
}

#[test]
fn a_name_resolves_to_the_last_tagged_image_and_lists_its_holders() {
    let mut world = World::new(3);
    let address = "192.0.2.3:7420".parse().unwrap();
    let description = NodeDescription { addresses: vec![address], ..admission(3).description };
    world.apply(vec![Command::DescribeNode { id: id(3), description }]);
    report_image(&mut world, 2, image(1, 100));
    report_image(&mut world, 3, image(2, 200));
    world.create(spec("web", 3));
    world.settle();
    let assigned = assignment(&world.state, id(1), 1);
    assert_eq!(assigned.tasks[0].image, Some(Digest::from_bytes([2; 32])));
    assert_eq!(assigned.tasks[0].image_holders, [Peer { id: id(3), addresses: vec![address] }]);
    let own = assignment(&world.state, id(3), 1);
    assert!(own.tasks[0].image_holders.is_empty(), "the node has the image");
}

#[test]
fn a_digest_in_the_specification_decides() {
    let mut world = World::new(2);
    report_image(&mut world, 1, image(1, 100));
    report_image(&mut world, 2, image(2, 200));
    let mut web = spec("web", 2);
    Arc::make_mut(&mut web.task).container.image.digest = Some(Digest::from_bytes([1; 32]));
    world.create(web);
    world.settle();
    let assigned = assignment(&world.state, id(2), 1);
    assert_eq!(assigned.tasks[0].image, Some(Digest::from_bytes([1; 32])));
    assert_eq!(assigned.tasks[0].image_holders[0].id, id(1));
}

#[test]
fn holders_that_are_down_are_not_named() {
    let mut world = World::new(2);
    report_image(&mut world, 2, image(1, 100));
    world.create(spec("web", 1));
    world.fail_node(2);
    world.settle();
    let assigned = assignment(&world.state, id(1), 1);
    assert!(assigned.tasks[0].image_holders.is_empty());
    assert_eq!(assigned.tasks[0].image, Some(Digest::from_bytes([1; 32])));
}

#[test]
fn one_node_pulls_a_missing_image_and_the_others_copy_it() {
    let mut world = World::new(3);
    let mut web = spec("web", 3);
    Arc::make_mut(&mut web.task).container.image.digest = Some(Digest::from_bytes([7; 32]));
    world.create(web);
    world.settle();
    let holders = |world: &World| {
        [1, 2, 3].map(|node| {
            let task = assignment(&world.state, id(node), 1).tasks.remove(0);
            task.image_holders.iter().map(|holder| holder.id).collect::<Vec<_>>()
        })
    };
    let [fetcher, others @ ..] = holders(&world);
    assert_eq!((fetcher, others), (vec![], [vec![id(1)], vec![id(1)]]));
    report_image(&mut world, 3, image(7, 1));
    assert_eq!(holders(&world), [vec![id(3)], vec![id(3)], vec![]]);
}

#[test]
fn only_the_pulling_node_gets_registry_credentials() {
    let mut world = World::new(3);
    let login = Content::from(b"me and my password".to_vec());
    let mut web = spec("web", 3);
    web.registry_login = login.clone();
    Arc::make_mut(&mut web.task).container.image.digest = Some(Digest::from_bytes([7; 32]));
    world.create(web);
    world.settle();
    let has_login = |world: &World, node| {
        let assigned = assignment(&world.state, id(node), 1);
        assigned.tasks.iter().any(|task| task.registry_login == login)
    };
    assert_eq!([1, 2, 3].map(|node| has_login(&world, node)), [true, false, false]);
    report_image(&mut world, 3, image(7, 1));
    assert_eq!([1, 2, 3].map(|node| has_login(&world, node)), [false; 3]);
    world.fail_node(3);
    world.settle();
    assert_eq!(
        [1, 2].map(|node| has_login(&world, node)),
        [true, false],
        "the only holder is down"
    );
}

#[test]
fn the_map_lists_current_and_rollback_images() {
    let mut world = World::new(2);
    let [first, second] = [1, 2].map(|byte| Digest::from_bytes([byte; 32]));
    let service = world.create(spec("web", 1));
    world.change_task(service, |task| task.container.image.digest = Some(first));
    world.settle();
    assert_eq!(network_map(&world.state, 1).images[&service], BTreeSet::from([first]));
    world.change_task(service, |task| task.container.image.digest = Some(second));
    world.settle();
    assert_eq!(network_map(&world.state, 1).images[&service], BTreeSet::from([first, second]));
}

proptest::proptest! {
    #[test]
    fn only_reloading_tasks_get_the_latest_secret_while_running(
        contents in proptest::collection::vec(0_u8..3, 1..6),
        reloads: bool,
    ) {
        let (mut world, secret, kind) =
            (World::new(2), SecretOrConfigId::from_random(1), SecretOrConfigKind::Secret);
        let name = || "password".to_owned();
        let with = |byte| {
            let (labels, content) = (Default::default(), vec![byte].into());
            Box::new(SecretOrConfigSpec {
                kind, name: name(), labels, content, has_templates: false
            })
        };
        world.apply(vec![Command::CreateSecretOrConfig { id: secret, spec: with(9) }]);
        let (mut web, revision) = (spec("web", 1), world.state.version());
        let task = Arc::make_mut(&mut web.task);
        task.reload_signal = reloads.then_some(1);
        let (name, target) = (name(), name());
        task.container.secrets_and_configs = vec![SecretOrConfigFile {
            kind, id: secret, name, revision, target, user: 0, group: 0, mode: 0
        }];
        let service = world.create(web);
        world.converge();
        let first = world.claims(service)[0].id;
        for byte in contents {
            world.apply(vec![Command::UpdateSecretOrConfig {
                id: secret, version: Version(0), spec: with(byte)
            }]);
            world.converge();
            let sent = [1, 2]
                .map(|node| assignment(&world.state, id(node), 1).secrets_and_configs.into_values());
            let sent: Vec<u8> = sent.into_iter().flatten().map(|it| it.content[0]).collect();
            assert_eq!(sent, if reloads { vec![byte] } else { Vec::new() });
            assert_eq!(world.claims(service)[0].id == first, reloads);
        }
    }
}
