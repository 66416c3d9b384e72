use bramble_cluster::{
    CONTAINER_NAME_LABEL, DesiredState, OVERLAP_LABEL, RestartCondition, TaskState, UpdateOrder,
};

use super::{changes::deployment, *};
use crate::{
    health,
    volumes::handover::{check_orphans, order_warning},
};

fn is_withheld(world: &World, service: ServiceId) -> bool {
    let task = &world.claims(service)[0];
    let assigned = assignment(&world.state, task.node.unwrap(), 1).tasks;
    assigned.iter().find(|assigned| assigned.id == task.id).unwrap().is_withheld
}

fn answer(world: &World, service: ServiceId) -> String {
    why_service(&world.state, world.now, world.state.service(service).unwrap()).answer
}

fn on_device(mut spec: ServiceSpec, kind: &str, device: &str) -> ServiceSpec {
    if let MountKind::Volume { options, .. } =
        &mut Arc::make_mut(&mut spec.task).container.mounts[0].kind
    {
        *options = [("type".into(), kind.into()), ("device".into(), device.into())].into();
    }
    spec
}

#[test]
fn a_new_writer_waits_until_the_departing_one_has_stopped() {
    let departures: [fn(&mut World, ServiceId); 3] = [
        |world, id| world.apply(vec![Command::RemoveService { id }]),
        |world, id| world.change_task(id, |task| task.container.mounts.clear()),
        |world, id| world.scale(id, 0),
    ];
    let old = |source| with("old", 1, &[source]);
    for (old, new, waits) in [
        (old("data"), "data", true),
        (old("/srv/db"), "/srv/db/base/", true),
        (old("/srv/db/base"), "/srv/db", true),
        (on_device(old("disk"), "none", "/mnt/usb"), "/mnt/usb/db", true),
        (old("/srv/db"), "/srv/db2", false),
        (old("data:ro"), "data", false),
        (old("data"), "data:ro", false),
    ] {
        for depart in departures {
            let mut world = World::new(1);
            let old = world.create(old.clone());
            world.converge();
            let holder = world.claims(old).remove(0);
            depart(&mut world, old);
            let service = world.create(with("new", 1, &[new]));
            world.settle();
            assert_eq!(is_withheld(&world, service), waits, "{new}");
            assert_eq!(answer(&world, service).contains("old to stop writing to"), waits);
            world.report(&holder, TaskState::Shutdown);
            assert!(!is_withheld(&world, service));
        }
    }
}

#[test]
fn a_share_is_held_from_another_node_and_services_may_share_on_purpose() {
    let mut world = World::new(2);
    let on_share = |name| on_device(with(name, 1, &["nas"]), "nfs", ":/export");
    let old = world.create(on_share("old"));
    world.converge();
    let (holder, new) = (world.claims(old).remove(0), world.create(on_share("new")));
    world.settle();
    assert!(world.claims(new)[0].node != holder.node && !is_withheld(&world, new));
    world.apply(vec![Command::RemoveService { id: old }]);
    assert!(is_withheld(&world, new));
    world.report(&holder, TaskState::Shutdown);
    assert!(!is_withheld(&world, new));
}

#[test]
fn a_single_writer_of_a_stored_stack_stops_first_unless_it_allows_the_overlap() {
    for (is_stored, label, warning) in [
        (true, "false", Some("is ignored")),
        (true, "true", None),
        (false, "false", Some("corrupts")),
    ] {
        let (mut world, mut spec) = (World::new(1), with("shop_db", 1, &["data"]));
        (spec.update.order, spec.rollback.order) =
            (UpdateOrder::StartFirst, UpdateOrder::StartFirst);
        spec.labels.insert(OVERLAP_LABEL.into(), label.into());
        let stack = deployment(&world, "shop", vec![spec]);
        let (id, spec) = stack.services[0].clone();
        world.apply(vec![match is_stored {
            true => Command::DeployStack(Box::new(stack)),
            false => Command::CreateService { id, spec: Box::new(spec.clone()) },
        }]);
        let found = order_warning(&world.state, &spec);
        assert_eq!(found.map(|text| text.contains(warning.unwrap())), warning.map(|_| true));
        for is_rollback in [false, true] {
            world.converge();
            let (version, message) = (Default::default(), String::new());
            match is_rollback {
                true => world.apply(vec![Command::RollbackService {
                    id,
                    version,
                    message,
                    reason: None,
                }]),
                false => world.change_task(id, |task| task.force_update += 1),
            }
            world.settle();
            let stops_first =
                world.alive(id).iter().all(|task| task.desired != DesiredState::Running);
            assert_eq!(stops_first, warning == Some("is ignored"));
        }
    }
}

#[test]
fn an_orphan_keeps_its_data_and_container_name_until_it_is_pruned() {
    let labelled = |name, source, key: &str, value: &str| {
        let mut spec = with(name, 1, &[source]);
        spec.labels.insert(key.into(), value.into());
        spec
    };
    let mut world = World::new(1);
    let first =
        deployment(&world, "shop", vec![labelled("shop_db", "data", CONTAINER_NAME_LABEL, "db")]);
    world.apply(vec![Command::DeployStack(Box::new(first.clone()))]);
    for (spec, is_refused) in [
        (with("shop_new", 1, &["data"]), true),
        (labelled("shop_new", "other", CONTAINER_NAME_LABEL, "db"), true),
        (labelled("shop_new", "data", OVERLAP_LABEL, "true"), false),
        (with("shop_new", 1, &["data:ro"]), false),
    ] {
        let mut next = deployment(&world, "shop", vec![spec]);
        assert_eq!(check_orphans(&world.state, &next).is_err(), is_refused);
        next.removed_services.push(first.services[0].0);
        assert_eq!(check_orphans(&world.state, &next), Ok(()));
    }
}

#[test]
fn a_server_that_exits_cleanly_is_a_problem_and_a_setup_command_is_not() {
    for (seconds, problems) in [(1, 0), (60, 1)] {
        let (mut world, mut spec) = (World::new(1), with("db", 1, &["data"]));
        Arc::make_mut(&mut spec.task).restart.condition = RestartCondition::OnFailure;
        let service = world.create(spec);
        world.converge();
        world.advance_clock(Duration::from_secs(seconds));
        world.report(&world.claims(service)[0], TaskState::Complete);
        assert_eq!(health::of_cluster(&world.state, world.now).len(), problems);
        assert!(answer(&world, service).contains("with status 0"));
    }
}

#[test]
fn a_plain_volume_in_place_of_a_declared_disk_is_a_problem() {
    for is_mount in [false, true] {
        let mut site = Site::new();
        site.put(1, "photos").is_mount = is_mount;
        let service = site.deploy(on_device(with("app", 1, &["photos"]), "none", "/mnt/usb"));
        assert_eq!(answer(&site.world, service).contains("not on /mnt/usb"), !is_mount);
    }
}
