use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bramble_cluster::{
    Command, Constraint, ConstraintOperator, ENCRYPTED_OPTION, NetworkAttachment, NetworkId,
    NetworkSpec, NodeDescription, NodeDevice, PortConfig, PortProtocol, PublishMode, ServiceId,
    TaskSpec, TaskState, UpdateOrder, UsbDevice,
};

use crate::world::{MIB, World, id, spec};

fn create(
    world: &mut World,
    name: &str,
    replicas: u32,
    change: impl FnOnce(&mut TaskSpec),
) -> ServiceId {
    let mut spec = spec(name, replicas);
    change(Arc::make_mut(&mut spec.task));
    let service = world.create(spec);
    world.converge();
    service
}

fn pending_reason(world: &World, service: ServiceId) -> String {
    let waiting = world.claims(service).into_iter().find(|task| task.node.is_none());
    waiting.expect("a waiting task").status.error.to_string()
}

fn room(value: &str) -> Constraint {
    Constraint {
        attribute: "node.labels.room".to_owned(),
        operator: ConstraintOperator::Equal,
        value: value.to_owned(),
    }
}

#[test]
fn every_filter_gives_a_one_line_reason() {
    let mut world = World::new(4);
    for node in [2, 3, 4] {
        world.label(node, "room", "kitchen");
    }
    create(&mut world, "full", 1, |task| {
        task.resources.reserved_memory_bytes = 924 * MIB;
        task.placement.constraints = vec![room("kitchen")];
    });
    let full = world.state.tasks().values().next().unwrap().node.unwrap();
    for node in [2, 3, 4].into_iter().filter(|node| id(*node) != full) {
        world.drain(node);
    }
    let service = create(&mut world, "web", 1, |task| {
        task.resources.reserved_memory_bytes = 512 * MIB;
        task.placement.constraints = vec![room("kitchen")];
    });
    assert_eq!(
        pending_reason(&world, service),
        "no suitable node: 2 drained, 1 does not have label room=kitchen, insufficient memory on \
         1 node (needs 512 MiB, 100 MiB free)"
    );
}

#[test]
fn a_waiting_task_runs_as_soon_as_a_node_fits() {
    let mut world = World::new(1);
    let service =
        create(&mut world, "web", 1, |task| task.placement.constraints = vec![room("attic")]);
    assert_eq!(
        pending_reason(&world, service),
        "no suitable node: 1 does not have label room=attic"
    );
    world.label(1, "room", "attic");
    world.converge();
    assert_eq!(world.spread(service), [1]);
    assert_eq!(world.claims(service)[0].status.error, "");
}

#[test]
fn an_explanation_follows_the_cluster_but_not_faster_than_once_a_second() {
    let mut world = World::new(2);
    let service =
        create(&mut world, "web", 1, |task| task.placement.constraints = vec![room("attic")]);
    assert_eq!(pending_reason(&world, service), "no suitable node: 2 do not have label room=attic");
    world.drain(2);
    world.settle();
    world.advance_clock(Duration::from_secs(1));
    world.settle();
    assert_eq!(
        pending_reason(&world, service),
        "no suitable node: 1 drained, 1 does not have label room=attic"
    );
}

#[test]
fn reservations_fill_a_node_and_not_more() {
    let mut world = World::new(2);
    let service = create(&mut world, "web", 8, |task| {
        task.resources.reserved_memory_bytes = 300 * MIB;
    });
    assert_eq!(world.spread(service), [3, 3]);
    assert_eq!(
        pending_reason(&world, service),
        "no suitable node: insufficient memory on 2 nodes (needs 300 MiB, at most 124 MiB free)"
    );
}

#[test]
fn cpu_is_reserved_like_memory() {
    let mut world = World::new(1);
    let service = create(&mut world, "web", 3, |task| {
        task.resources.reserved_nano_cpus = 1_750_000_000;
    });
    assert_eq!(world.spread(service), [2]);
    assert_eq!(
        pending_reason(&world, service),
        "no suitable node: insufficient CPU on 1 node (needs 1.75 cores, 0.5 cores free)"
    );
}

#[test]
fn there_are_no_more_replicas_on_a_node_than_allowed() {
    let mut world = World::new(2);
    let service = create(&mut world, "web", 5, |task| task.placement.max_replicas_per_node = 2);
    assert_eq!(world.spread(service), [2, 2]);
    assert_eq!(pending_reason(&world, service), "no suitable node: 2 at the limit of 2 per node");
}

#[test]
fn tasks_with_the_same_host_port_go_to_different_nodes() {
    let mut world = World::new(2);
    let mut web = spec("web", 3);
    web.endpoint.ports.push(PortConfig {
        name: String::new(),
        protocol: PortProtocol::Tcp,
        target: 80,
        published: 8080,
        mode: PublishMode::Host,
        host_ips: Vec::new(),
    });
    let service = world.create(web);
    world.converge();
    assert_eq!(world.spread(service), [1, 1]);
    assert_eq!(
        pending_reason(&world, service),
        "no suitable node: port 8080/tcp is in use on 2 nodes"
    );
}

#[test]
fn tasks_are_spread_over_the_values_of_a_label_before_the_nodes() {
    let mut world = World::new(4);
    for (node, room) in [(1, "attic"), (2, "attic"), (3, "attic"), (4, "cellar")] {
        world.label(node, "room", room);
    }
    let service = create(&mut world, "web", 6, |task| {
        task.placement
            .preferences
            .push(bramble_cluster::SpreadPreference { attribute: "node.labels.room".to_owned() });
    });
    assert_eq!(world.spread(service), [1, 1, 1, 3]);
}

#[test]
fn tasks_of_one_service_spread_before_the_nodes_totals_even_out() {
    let mut world = World::new(2);
    create(&mut world, "other", 4, |task| {
        task.placement.constraints = vec![Constraint {
            attribute: "node.hostname".to_owned(),
            operator: ConstraintOperator::Equal,
            value: "pi-1".to_owned(),
        }];
    });
    let service = create(&mut world, "web", 4, |_| {});
    assert_eq!(world.spread(service), [2, 2]);
    let single = create(&mut world, "single", 1, |_| {});
    assert_eq!(world.spread(single), [0, 1], "the total task count breaks the tie");
}

#[test]
fn a_node_where_a_service_keeps_failing_is_avoided() {
    let mut world = World::new(2);
    let service = create(&mut world, "web", 1, |_| {});
    let bad = world.claims(service)[0].node;
    for _ in 0..200 {
        let task = world.claims(service)[0].clone();
        if task.node == bad && !task.status.state.is_terminal() {
            world.report(&task, TaskState::Failed);
        }
        world.advance_clock(Duration::from_millis(500));
        world.converge();
    }
    assert_ne!(world.claims(service)[0].node, bad);
    assert_eq!(world.spread(service).iter().sum::<usize>(), 1);
}

#[test]
fn older_tasks_get_freed_resources_first() {
    let mut world = World::new(1);
    let big = |task: &mut TaskSpec| task.resources.reserved_memory_bytes = 700 * MIB;
    let first = create(&mut world, "first", 1, big);
    let second = create(&mut world, "second", 1, big);
    let third = create(&mut world, "third", 1, big);
    world.scale(first, 0);
    world.converge();
    assert_eq!(world.spread(second), [1]);
    assert_eq!(world.spread(third), [0]);
}

#[test]
fn a_node_whose_kernel_has_no_wireguard_runs_no_task_of_an_encrypted_network() {
    let mut world = World::new(3);
    let options = [(ENCRYPTED_OPTION.to_owned(), String::new())].into();
    let spec = NetworkSpec { name: "back".to_owned(), options, ..NetworkSpec::default() };
    let network = NetworkId::from_random(100);
    world.apply(vec![Command::CreateNetwork { id: network, spec: Box::new(spec) }]);
    world.settle();
    let on = |target: String| {
        move |task: &mut TaskSpec| {
            task.networks = vec![NetworkAttachment { target, aliases: Vec::new() }];
        }
    };
    let [by_name, by_id] = [("a", "back".to_owned()), ("b", network.to_string())]
        .map(|(name, target)| create(&mut world, name, 2, on(target)));
    let plain = create(&mut world, "plain", 3, |_| {});
    assert!(world.claims(plain).iter().all(|task| task.node.is_some()));
    for service in [by_name, by_id] {
        assert_eq!(
            pending_reason(&world, service),
            "no suitable node: its encrypted network needs WireGuard, which is missing on 3 nodes"
        );
    }
    let mut description = world.state.node(id(2)).unwrap().description.clone();
    description.tunnel_key = Some([7; 32]);
    world.apply(vec![Command::DescribeNode { id: id(2), description }]);
    world.converge();
    for service in [by_name, by_id] {
        assert!(world.claims(service).iter().all(|task| task.node == Some(id(2))));
    }
}

#[test]
fn a_task_follows_its_device_to_another_node() {
    let mut world = World::new(3);
    let stick = NodeDevice {
        path: "/dev/ttyUSB0".to_owned(),
        usb: Some(UsbDevice { vendor: 0x10c4, product: 0xea60, serial: "7".to_owned() }),
        ..NodeDevice::default()
    };
    let plug = |world: &mut World, number: u128, devices: Vec<NodeDevice>| {
        let description = world.state.node(id(number)).unwrap().description.clone();
        let description = NodeDescription { devices, ..description };
        world.apply(vec![Command::DescribeNode { id: id(number), description }]);
        world.converge();
    };
    let service = create(&mut world, "zigbee", 1, |task| {
        let device = "usb:10c4:ea60:/dev/zigbee".parse().expect("a valid device");
        task.container.privileges.devices = vec![device];
    });
    assert_eq!(
        pending_reason(&world, service),
        "no suitable node: device usb:10c4:ea60 is missing on 3 nodes"
    );
    plug(&mut world, 2, vec![stick.clone()]);
    let nodes =
        |world: &World| world.claims(service).iter().map(|task| task.node).collect::<Vec<_>>();
    assert_eq!(nodes(&world), [Some(id(2))]);
    plug(&mut world, 2, Vec::new());
    assert_eq!(nodes(&world), [None], "it cannot run without its device");
    assert!(world.alive(service).is_empty());
    plug(&mut world, 3, vec![stick]);
    assert_eq!(nodes(&world), [Some(id(3))]);
}

#[test]
fn a_node_at_its_limit_takes_the_successor_of_its_own_task_and_no_other() {
    let mut world = World::new(4);
    let service = create(&mut world, "web", 4, |task| task.placement.max_replicas_per_node = 1);
    // Load the nodes so that those of the last slots rank first.
    for (node, replicas) in [(1, 3), (2, 2), (3, 1)] {
        world.label(node, "room", &node.to_string());
        create(&mut world, &format!("load{node}"), replicas, |task| {
            task.placement.constraints.push(room(&node.to_string()));
        });
    }
    let placements = |world: &World| {
        BTreeSet::from_iter(world.claims(service).iter().map(|task| (task.slot, task.node)))
    };
    let before = placements(&world);
    world.change(service, |spec| {
        (spec.update.order, spec.update.parallelism) = (UpdateOrder::StartFirst, 0);
        Arc::make_mut(&mut spec.task).force_update += 1;
    });
    world.step();
    assert_eq!(world.claims(service).len(), 8);
    assert_eq!(placements(&world), before);
}

#[test]
fn a_node_with_more_memory_gets_more_services_but_no_more_replicas() {
    let mut world = World::new(2);
    let mut description = world.state.node(id(2)).unwrap().description.clone();
    description.resources.memory_bytes = 3_800 * MIB;
    world.apply(vec![Command::DescribeNode { id: id(2), description }]);
    for number in 0..10 {
        create(&mut world, &format!("app{number}"), 1, |_| {});
    }
    let pair = create(&mut world, "pair", 2, |_| {});
    world.run_for(Duration::from_secs(120));
    assert_eq!(world.spread(pair), [1, 1]);
    assert_eq!([1, 2].map(|node| world.state.running_on(id(node))), [3, 9]);
}
