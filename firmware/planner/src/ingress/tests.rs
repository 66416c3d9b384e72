use bramble_cluster::{
    Command, PortConfig, PortProtocol, PublishMode, ServiceId, ServiceSpec, TaskId,
    format::SchemaCapabilities,
    ingress::{IngressCommand, IngressSettings, PROXY_SERVICE, ROUTE_LABEL},
};
use proptest::prelude::{prop, proptest};

use super::{
    RouteState, image_advance, mapped, next_command, problems, route_state, upstreams, urls,
};
use crate::world::{World, admission, id, spec};

fn update_nodes(world: &mut World) {
    for number in 1..=2 {
        let mut description = admission(number).description;
        description.capabilities = SchemaCapabilities::own().clone();
        world.apply(vec![Command::DescribeNode { id: id(number), description }]);
    }
}

fn cluster() -> World {
    let mut world = World::new(2);
    update_nodes(&mut world);
    world
}

/// Returns the number of commands that the proxy needed.
fn converge(world: &mut World) -> usize {
    for count in 0..5 {
        let content = format!("{:?}", upstreams(&world.state)).into_bytes();
        let Some(command) = next_command(&world.state, || content.into()) else {
            world.converge();
            return count;
        };
        world.apply(vec![command]);
    }
    panic!("the proxy does not converge");
}

fn routed(name: &str) -> ServiceSpec {
    let labels = [(ROUTE_LABEL.to_owned(), format!("{name}.local:80"))].into();
    ServiceSpec { labels, ..spec(name, 1) }
}

fn publishing(name: &str, published: u16, mode: PublishMode) -> ServiceSpec {
    let mut service = spec(name, 1);
    let (name, protocol, host_ips) = (String::new(), PortProtocol::Tcp, Vec::new());
    let port = PortConfig { name, protocol, target: 80, published, mode, host_ips };
    service.endpoint.ports.push(port);
    service
}

fn tasks(world: &World, service: ServiceId) -> Vec<TaskId> {
    world.alive(service).iter().map(|task| task.id).collect()
}

fn first_state(world: &World) -> RouteState {
    route_state(&world.state, &world.state.routes()[0]).0
}

#[test]
fn the_same_proxy_tasks_run_from_the_first_route_to_the_last() {
    let mut world = cluster();
    let namesake = world.create(spec("bramble-ingress", 1));
    assert_eq!(converge(&mut world), 0);
    let photos = world.create(routed("photos"));
    assert_eq!(first_state(&world), RouteState::Starting);
    converge(&mut world);
    let proxies = tasks(&world, PROXY_SERVICE);
    assert_eq!((proxies.len(), first_state(&world)), (2, RouteState::Ready));
    let wiki = world.create(routed("wiki"));
    assert_eq!(converge(&mut world), 1);
    world.scale(photos, 0);
    world.converge();
    assert_eq!((converge(&mut world), first_state(&world)), (0, RouteState::Stopped));
    assert_eq!(tasks(&world, PROXY_SERVICE), proxies);
    world.apply([photos, wiki].map(|id| Command::RemoveService { id }).into());
    converge(&mut world);
    assert!(world.state.services().keys().eq([&namesake]));
    assert!(world.state.secrets_and_configs().is_empty() && mapped(&world.state).is_none());
}

#[test]
fn routes_wait_until_all_nodes_support_them() {
    let mut world = World::new(2);
    world.create(routed("photos"));
    assert_eq!((converge(&mut world), mapped(&world.state)), (0, None));
    assert!(problems(&world.state)[0].starts_with("update node pi-1 first"));
    update_nodes(&mut world);
    converge(&mut world);
    assert_eq!(first_state(&world), RouteState::Ready);
}

#[test]
fn the_proxy_yields_a_port_and_can_move_to_another() {
    for mode in [PublishMode::Ingress, PublishMode::Host] {
        let mut world = cluster();
        let photos = world.create(routed("photos"));
        converge(&mut world);
        let traefik = world.create(publishing("traefik", 80, mode));
        world.converge();
        converge(&mut world);
        assert!(world.state.runs(&world.alive(traefik)[0]));
        assert_eq!(first_state(&world), RouteState::Blocked);
        assert!(problems(&world.state)[0].starts_with("port 80 is used by service traefik"));
        assert!(urls(&world.state).is_empty());
        let settings = Box::new(IngressSettings { http_port: 8080, ..IngressSettings::default() });
        world.apply(vec![Command::Ingress(IngressCommand::Configure(settings))]);
        converge(&mut world);
        assert_eq!(world.state.proxy_ports(), [Some(8080), Some(443)]);
        assert_eq!(urls(&world.state)[&photos], ["http://photos.local:8080"]);
        assert!(problems(&world.state).is_empty());
    }
}

#[test]
fn only_a_former_default_image_advances() {
    let tested = IngressSettings::default().image;
    for (image, expected) in [("caddy:2", tested.as_str()), ("caddy:2.8", "caddy:2.8")] {
        let mut world = cluster();
        let settings = IngressSettings { image: image.to_owned(), ..IngressSettings::default() };
        world.apply(vec![Command::Ingress(IngressCommand::Configure(Box::new(settings)))]);
        assert!(image_advance(&world.state).is_none(), "there is no proxy");
        world.create(routed("photos"));
        converge(&mut world);
        world.apply(Vec::from_iter(image_advance(&world.state)));
        assert_eq!(world.state.ingress_settings().image, expected);
        assert!(image_advance(&world.state).is_none());
    }
}

#[test]
fn a_sidecar_is_reached_through_its_network_owner() {
    let mut world = cluster();
    let (vpn, torrent) = (world.create(spec("vpn", 1)), world.create(routed("torrent")));
    converge(&mut world);
    world.change_task(torrent, |task| task.network_of = "vpn".to_owned());
    assert_eq!(mapped(&world.state).unwrap().upstreams[&vpn], upstreams(&world.state)[0].1.ip());
}

proptest! {
    #[test]
    fn the_proxy_has_exactly_the_free_ports_while_there_are_routes(
        toggles in prop::collection::vec(0..4_usize, 0..12)
    ) {
        let mut world = cluster();
        let http = publishing("http", 80, PublishMode::Ingress);
        let specs = [routed("a"), routed("b"), http, publishing("https", 443, PublishMode::Host)];
        for index in toggles {
            match world.state.service_by_name(&specs[index].name).map(|it| it.id) {
                Some(id) => world.apply(vec![Command::RemoveService { id }]),
                None => drop(world.create(specs[index].clone())),
            }
            converge(&mut world);
            let has = |name: &str| world.state.service_by_name(name).is_some();
            let ports = [("http", 80), ("https", 443)]
                .map(|(name, port)| ((has("a") || has("b")) && !has(name)).then_some(port));
            assert_eq!(world.state.proxy_ports(), ports);
            assert_eq!(world.state.proxy_nodes().len(), if ports == [None, None] { 0 } else { 2 });
        }
    }
}
