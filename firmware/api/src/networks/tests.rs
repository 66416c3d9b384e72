//! Tests of the network endpoints, with the request bodies of `docker` 28.2.

use std::net::IpAddr;

use bramble_cluster::{Command, Subnet, TaskState};
use futures_util::FutureExt;
use serde_json::{Value, json};

use crate::fixture::{Client, World, create, node, node_id, web, with};

/// The request of `docker network create NAME` without flags.
fn bare(name: &str) -> Value {
    json!({
        "Driver": "bridge", "Scope": "", "IPAM": {"Driver": "default", "Options": {}, "Config": []},
        "Internal": false, "Attachable": false, "Ingress": false, "ConfigOnly": false,
        "ConfigFrom": null, "Options": {}, "Labels": {}, "Name": name,
    })
}

/// The request with `--driver overlay` and one additional field.
fn overlay(name: &str, field: &str, value: Value) -> Value {
    let mut request = bare(name);
    request["Driver"] = json!("overlay");
    request[field] = value;
    request
}

async fn create_network(node: &Client, request: &Value) -> String {
    let response = node.post("/networks/create", request).await;
    assert_eq!(response.status, 201, "{}", String::from_utf8_lossy(&response.body));
    response.json()["Id"].as_str().expect("a valid ID").to_owned()
}

/// The names of the networks that match the filters.
async fn names(node: &Client, filters: &Value) -> Vec<String> {
    let filters: String = form_urlencoded::byte_serialize(filters.to_string().as_bytes()).collect();
    let response = node.get(&format!("/networks?filters={filters}")).await;
    assert_eq!(response.status, 200, "{}", String::from_utf8_lossy(&response.body));
    let networks = response.json();
    let networks = networks.as_array().expect("a JSON array").iter();
    networks.map(|network| network["Name"].as_str().expect("a valid name").to_owned()).collect()
}

#[tokio::test]
async fn a_network_has_the_requested_settings() {
    let world = World::new(2);
    let node = world.node(2);
    let mut request = overlay("back", "Labels", json!({"a": "b"}));
    request["Attachable"] = json!(true);
    request["IPAM"]["Config"] = json!([
        {"Subnet": "10.9.0.0/24", "IPRange": "10.9.0.128/25", "Gateway": "10.9.0.9"},
    ]);
    let response = node.post("/networks/create", &request).await;
    assert_eq!((response.status, &response.json()["Warning"]), (201, &json!("")));
    let id = response.json()["Id"].clone();
    let mut inspected = node.get("/v1.47/networks/back").await.json();
    assert!(inspected["Created"].take().as_str().is_some_and(|at| at.starts_with("2026-")));
    assert_eq!(
        inspected,
        json!({
            "Name": "back", "Id": id, "Created": null, "Scope": "swarm", "Driver": "overlay",
            "EnableIPv4": true, "EnableIPv6": false,
            "IPAM": {
                "Driver": "default",
                "Options": null,
                "Config": [
                    {"Subnet": "10.9.0.0/24", "IPRange": "10.9.0.128/25", "Gateway": "10.9.0.9"},
                ],
            },
            "Internal": false, "Attachable": true, "Ingress": false,
            "ConfigFrom": {"Network": ""}, "ConfigOnly": false,
            "Containers": {}, "Options": {}, "Labels": {"a": "b"},
        })
    );
    let prefix = &id.as_str().expect("a valid ID")[..12];
    assert_eq!(node.get(&format!("/networks/{prefix}")).await.json()["Name"], "back");
}

#[tokio::test]
async fn a_network_without_a_driver_is_local() {
    let world = World::new(2);
    let node = world.node(1);
    // The request that docker-py sends for a network without options.
    let python = json!({
        "Name": "two", "Driver": null, "Options": null, "IPAM": null, "CheckDuplicate": null,
    });
    for request in [bare("one"), python] {
        let name = &request["Name"];
        let created = node.post("/networks/create", &request).await.json();
        assert_eq!(created["Warning"], "", "{name}");
        let id = created["Id"].as_str().expect("a valid ID");
        let network = node.get(&format!("/networks/{}", &id[..12])).await.json();
        assert_eq!((&network["Name"], &network["Driver"]), (name, &json!("bridge")));
        assert_eq!(network["Scope"], "local");
        let taken = node.post("/networks/create", &request).await;
        assert_eq!(taken.status, 409);
    }
    let subnet = |network: Value| network["IPAM"]["Config"][0]["Subnet"].clone();
    assert_eq!(subnet(node.get("/networks/bridge").await.json()), "172.17.0.0/16");
    assert_eq!(subnet(node.get("/networks/two").await.json()), "172.19.0.0/16");
    assert_eq!(names(&world.node(2), &json!({"driver": ["bridge"]})).await, ["bridge"]);
    let for_services = node.get("/networks/one?scope=swarm").await;
    assert_eq!(for_services.status, 404);
    assert!(for_services.message().contains("--driver overlay"), "{}", for_services.message());
    let mut overlapping = bare("three");
    overlapping["IPAM"]["Config"] = json!([{"Subnet": "172.18.5.0/24"}]);
    let refused = node.post("/networks/create", &overlapping).await;
    assert_eq!(refused.status, 403);
    assert!(refused.message().contains("Pool overlaps"), "{}", refused.message());
    assert_eq!(node.delete("/networks/one").await.status, 204);
    let pruned = node.post("/networks/prune", &Value::Null).await.json();
    assert_eq!(pruned, json!({"NetworksDeleted": ["two"]}));
}

/// Covers the typical use of `docker network create -d macvlan`.
#[tokio::test]
async fn a_macvlan_network_is_created_as_in_docker() {
    let world = World::new(1);
    let node = world.node(1);
    let mut request = overlay("home", "Driver", json!("macvlan"));
    request["Options"] = json!({"parent": "eth0", "macvlan_mode": "bridge"});
    request["IPAM"]["Config"] = json!([
        {"Subnet": "192.168.1.0/24", "IPRange": "192.168.1.192/27", "Gateway": "192.168.1.1"},
    ]);
    let response = node.post("/networks/create", &request).await;
    assert_eq!((response.status, &response.json()["Warning"]), (201, &json!("")));
    let inspected = node.get("/networks/home").await.json();
    assert_eq!((&inspected["Driver"], &inspected["Scope"]), (&json!("macvlan"), &json!("swarm")));
    assert_eq!(inspected["Options"]["parent"], "eth0");
    assert_eq!(names(&node, &json!({"driver": {"macvlan": true}})).await, ["home"]);
    request["Options"] = json!({"macvlan_mode": "vepa"});
    let response = node.post("/networks/create", &request).await;
    assert_eq!(response.status, 501);
    assert_eq!(response.message(), "macvlan_mode `vepa` is not supported: use `bridge`");
}

#[tokio::test]
async fn invalid_networks_are_rejected_without_changes() {
    let world = World::new(1);
    let node = world.node(1);
    let config = |config: Value| json!({"Driver": "default", "Options": {}, "Config": [config]});
    create_network(&node, &overlay("back", "IPAM", config(json!({"Subnet": "10.9.0.0/24"})))).await;
    let ipam = |value| overlay("new", "IPAM", config(value));
    let mut ingress = overlay("new", "EnableIPv6", json!(true));
    ingress["Ingress"] = json!(true);
    let cases = [
        (
            overlay("new", "Options", json!({"encrypted": ""})),
            501,
            "node board1's kernel has no WireGuard",
        ),
        (ingress, 501, "ingress network does not support IPv6"),
        (overlay("new", "Driver", json!("macvlan")), 400, "the IPv4 subnet of your LAN"),
        (overlay("new", "ConfigOnly", json!(true)), 501, "--config-only"),
        (overlay("new", "Driver", json!("weave")), 404, "unknown network driver `weave`"),
        (overlay("new", "Driver", json!("host")), 403, "only one `host` network is allowed"),
        (overlay("back", "Internal", json!(true)), 409, "network back already exists"),
        (ipam(json!({"Subnet": "10.9.0.128/25"})), 409, "overlaps 10.9.0.0/24 of network back"),
        (
            ipam(json!({"Subnet": "10.8.0.0"})),
            400,
            "IPAM.Config[0].Subnet: invalid subnet `10.8.0.0`",
        ),
        (ipam(json!({"Subnet": "10.8.0.0/31"})), 400, "too large or too small"),
        (ipam(json!({"Gateway": "10.8.0.1"})), 400, "requires a subnet"),
        (ipam(json!({"Subnet": "10.8.0.0/24", "Gateway": "10.7.0.1"})), 400, "gateway is not in"),
        (overlay("host", "Internal", json!(true)), 400, "a predefined network"),
        (overlay("", "Internal", json!(true)), 400, "invalid name"),
    ];
    let before = world.state().networks().clone();
    for (request, status, expected) in cases {
        let response = node.post("/networks/create", &request).await;
        let message = response.message();
        assert_eq!(response.status, status, "{message}");
        assert!(message.contains(expected), "`{message}` should contain `{expected}`");
    }
    assert_eq!(*world.state().networks(), before);
}

#[tokio::test]
async fn a_network_with_ipv6_shows_the_addresses_of_both_families() {
    let world = World::new(1);
    let node = world.node(1);
    create_network(&node, &overlay("back", "EnableIPv6", json!(true))).await;
    let network = node.get("/networks/back").await.json();
    assert_eq!(network["EnableIPv6"], true);
    let subnet = |index: usize| -> Subnet {
        let text = network["IPAM"]["Config"][index]["Subnet"].as_str().expect("a valid subnet");
        text.parse().expect("a valid subnet")
    };
    assert!(subnet(0).is_ipv4() && !subnet(1).is_ipv4());
    let service = create(&node, &with("/TaskTemplate/Networks", json!([{"Target": "back"}]))).await;
    let task = world.run_task(service, 1, 1);
    let network = node.get("/networks/back").await.json();
    let container = &network["Containers"][task.to_string()];
    for (field, subnet) in [("IPv4Address", subnet(0)), ("IPv6Address", subnet(1))] {
        let text = container[field].as_str().expect("a string");
        let ip = text.split_once('/').and_then(|(ip, _)| ip.parse().ok());
        assert!(ip.is_some_and(|ip| subnet.contains(ip)), "{field}: {container}");
    }
    let tasks = node.get("/tasks").await.json();
    let addresses = &tasks[0]["NetworksAttachments"][0]["Addresses"];
    assert_eq!(addresses, &json!([container["IPv4Address"], container["IPv6Address"]]));
}

#[tokio::test]
async fn encryption_needs_kernel_support_on_every_reachable_node() {
    let world = World::new(2);
    let set_key = |number: u8| {
        let mut description = node(&world.state(), number).description.clone();
        description.tunnel_key = Some([number; 32]);
        world.apply(vec![Command::DescribeNode { id: node_id(number), description }]);
    };
    let request = overlay("back", "Options", json!({"encrypted": ""}));
    set_key(1);
    let refused = world.node(1).post("/networks/create", &request).await;
    assert_eq!(refused.status, 501);
    assert!(refused.message().starts_with("node board2's kernel has no WireGuard"));
    set_key(2);
    let created = world.node(1).post("/networks/create", &request).await;
    assert_eq!((created.status, &created.json()["Warning"]), (201, &json!("")));
    let network = world.node(1).get("/networks/back").await.json();
    assert_eq!(network["Options"], json!({"encrypted": ""}));
}

#[tokio::test]
async fn ignored_options_cause_warnings() {
    let world = World::new(1);
    let options = json!({"com.docker.network.driver.mtu": "1400", "encrypted": "false"});
    let mut request = overlay("back", "Options", options);
    request["Colour"] = json!("red");
    let created = world.node(1).post("/networks/create", &request).await.json();
    let warning = created["Warning"].as_str().expect("a string");
    assert!(warning.contains("Colour: it is ignored"), "{warning}");
    assert!(warning.contains("com.docker.network.driver.mtu: it is ignored"), "{warning}");
    let network = world.node(1).get("/networks/back").await.json();
    assert_eq!(network["Options"], json!({"com.docker.network.driver.mtu": "1400"}));
}

#[tokio::test]
async fn list_filters_match_docker() {
    let world = World::new(1);
    let node = world.node(1);
    create_network(&node, &overlay("back", "Labels", json!({"tier": "2"}))).await;
    let used = create_network(&node, &overlay("used", "Labels", json!({}))).await;
    create(&node, &with("/TaskTemplate/Networks", json!([{"Target": used}]))).await;
    let cases = [
        (json!({}), vec!["back", "bridge", "host", "ingress", "none", "used"]),
        // Traefik and Portainer look for these.
        (json!({"scope": {"swarm": true}}), vec!["back", "host", "ingress", "used"]),
        (json!({"driver": {"overlay": true}}), vec!["back", "ingress", "used"]),
        (json!({"type": {"builtin": true}}), vec!["bridge", "host", "none"]),
        (json!({"type": ["custom"]}), vec!["back", "ingress", "used"]),
        (json!({"name": ["ck"]}), vec!["back"]),
        (json!({"id": [used[..8]]}), vec!["used"]),
        (json!({"label": ["tier=2"]}), vec!["back"]),
        (json!({"dangling": ["true"]}), vec!["back", "ingress"]),
        (json!({"dangling": ["false"]}), vec!["bridge", "host", "none", "used"]),
    ];
    for (filters, expected) in cases {
        let mut found = names(&node, &filters).await;
        found.sort();
        assert_eq!(found, expected, "{filters}");
    }
    assert_eq!(node.get("/networks?filters=%7B%22type%22:%5B%22x%22%5D%7D").await.status, 400);
}

#[tokio::test]
async fn builtin_networks_are_usable_but_not_removable() {
    let world = World::new(1);
    let node = world.node(1);
    for name in ["bridge", "host", "none"] {
        let found = node.get(&format!("/networks/{name}?scope=swarm")).await.json();
        assert_eq!((&found["Name"], &found["Scope"]), (&json!(name), &json!("swarm")));
        let id = found["Id"].as_str().expect("a valid ID");
        let spec = with("/TaskTemplate/Networks", json!([{"Target": id}]));
        let service = create(
            &node,
            &Value::Object({
                let mut spec = spec.as_object().expect("a service").clone();
                spec.insert("Name".to_owned(), json!(format!("on-{name}")));
                spec
            }),
        )
        .await;
        let state = world.state();
        let networks = &state.service(service).expect("the service exists").spec.task.networks;
        assert_eq!(networks[0].target, name);
        let refused = node.delete(&format!("/networks/{id}")).await;
        assert_eq!(refused.status, 403);
        assert_eq!(
            refused.message(),
            format!("{name} is a pre-defined network and cannot be removed")
        );
    }
    let refused = node.delete("/networks/ingress").await;
    assert_eq!(refused.status, 403);
    assert!(refused.message().contains("--ingress"), "{}", refused.message());
    let ingress = json!([{"Target": "ingress"}]);
    let refused = node.post("/services/create", &with("/TaskTemplate/Networks", ingress)).await;
    assert_eq!(refused.status, 400);
    assert!(refused.message().contains("ingress network"), "{}", refused.message());
}

/// `docker stack rm` removes a network right after its service, while the tasks are stopping.
#[tokio::test]
async fn network_removal_waits_for_stopping_tasks() {
    let world = World::new(1);
    let node = world.node(1);
    create_network(&node, &overlay("back", "Labels", json!({}))).await;
    let spec = with("/TaskTemplate/Networks", json!([{"Target": "back"}]));
    let service = create(&node, &spec).await;
    let task = world.run_task(service, 1, 1);
    let refused = node.delete("/networks/back").await;
    assert_eq!(refused.status, 409);
    assert_eq!(refused.message(), "network back is in use by service web");
    let connected = node.post("/networks/back/connect", &json!({"Container": "c"})).await;
    assert_eq!(connected.status, 501);
    assert!(connected.message().contains("--network-add back"), "{}", connected.message());
    assert_eq!(node.delete("/services/web").await.status, 200);
    let mut removal = std::pin::pin!(node.delete("/networks/back"));
    for _ in 0..50 {
        assert!(removal.as_mut().now_or_never().is_none(), "the removal waits for the task");
        tokio::task::yield_now().await;
    }
    world.report(task, 1, TaskState::Shutdown);
    let removed = removal.await;
    assert_eq!(removed.status, 204, "{}", String::from_utf8_lossy(&removed.body));
    assert_eq!(node.delete("/networks/back").await.message(), "network back not found");
}

#[tokio::test]
async fn prune_removes_unused_networks() {
    let world = World::new(1);
    let node = world.node(1);
    for (name, labels) in [("old", json!({})), ("kept", json!({"keep": "1"})), ("used", json!({}))]
    {
        create_network(&node, &overlay(name, "Labels", labels)).await;
    }
    create(&node, &with("/TaskTemplate/Networks", json!([{"Target": "used"}]))).await;
    // docker network prune --force --filter until=24h, and --filter label!=keep
    let day = "/networks/prune?filters=%7B%22until%22%3A%7B%2224h%22%3Atrue%7D%7D";
    assert_eq!(node.post(day, &Value::Null).await.json(), json!({"NetworksDeleted": null}));
    let unlabelled = "/networks/prune?filters=%7B%22label%21%22%3A%7B%22keep%22%3Atrue%7D%7D";
    let pruned = node.post(unlabelled, &Value::Null).await.json();
    assert_eq!(pruned, json!({"NetworksDeleted": ["old"]}));
    let pruned = node.post("/networks/prune", &Value::Null).await.json();
    assert_eq!(pruned, json!({"NetworksDeleted": ["kept"]}));
    assert_eq!(names(&node, &json!({"type": ["custom"]})).await.len(), 2);
}

/// Docker's Go clients reject a whole list if one address in it has the wrong format.
#[tokio::test]
async fn service_and_task_addresses_use_the_format_of_go_clients() {
    let world = World::new(1);
    let node = world.node(1);
    let id = create_network(&node, &overlay("back", "Labels", json!({}))).await;
    let mut spec = web();
    spec["TaskTemplate"]["Networks"] = json!([{"Target": "back", "Aliases": ["www"]}]);
    spec["EndpointSpec"] = json!({"Mode": "vip", "Ports": [
        {"Protocol": "tcp", "TargetPort": 80, "PublishMode": "ingress"},
        {"Protocol": "tcp", "TargetPort": 91, "PublishedPort": 90, "PublishMode": "host"},
    ]});
    let response = node.post("/services/create", &spec).await.json();
    assert!(response.get("Warnings").is_none(), "{response}");
    let service = response["ID"].as_str().expect("a valid ID").parse().expect("a valid ID");
    let task = world.run_task(service, 1, 1);
    let inspected = node.get("/services/web").await.json();
    let attached = json!([{"Target": id, "Aliases": ["www"]}]);
    assert_eq!(inspected["Spec"]["TaskTemplate"]["Networks"], attached);
    assert!(inspected["Spec"]["EndpointSpec"]["Ports"][0].get("PublishedPort").is_none());
    assert_eq!(inspected["Endpoint"]["Ports"][0]["PublishedPort"], 30_000);
    let virtual_address = &inspected["Endpoint"]["VirtualIPs"][0];
    assert_eq!(virtual_address["NetworkID"], id);
    let in_network = |address: &Value| {
        let text = address.as_str().expect("a string");
        let (address, prefix) = text.split_once('/').expect("CIDR notation");
        let address: IpAddr = address.parse().expect("a valid address");
        Subnet::new(address, prefix.parse().expect("a number")).to_string()
    };
    let network = node.get("/networks/back?verbose=true").await.json();
    let subnet =
        network["IPAM"]["Config"][0]["Subnet"].as_str().expect("a valid subnet").to_owned();
    assert_eq!(in_network(&virtual_address["Addr"]), subnet);
    let tasks = node.get("/tasks").await.json();
    let attachments = tasks[0]["NetworksAttachments"].as_array().expect("a JSON array");
    let names = attachments.iter().map(|attachment| attachment["Network"]["Spec"]["Name"].clone());
    assert_eq!(names.collect::<Vec<_>>(), ["back", "ingress"]);
    assert_eq!(attachments[0]["Network"]["ID"], id);
    assert_eq!(in_network(&attachments[0]["Addresses"][0]), subnet);
    let ports = json!([{
        "Protocol": "tcp", "TargetPort": 91, "PublishedPort": 90, "PublishMode": "host",
    }]);
    assert_eq!(tasks[0]["Status"]["PortStatus"]["Ports"], ports);
    let container = &network["Containers"][task.to_string()];
    assert_eq!(container["Name"], format!("web.1.{task}"));
    assert_eq!(container["IPv4Address"], attachments[0]["Addresses"][0]);
    let web = &network["Services"]["web"];
    let plain = |text: &Value| text.as_str().is_some_and(|text| text.parse::<IpAddr>().is_ok());
    assert!(plain(&web["VIP"]) && plain(&web["Tasks"][0]["EndpointIP"]), "{web}");
    assert!(plain(&network["IPAM"]["Config"][0]["Gateway"]), "{network}");
}

#[tokio::test]
async fn without_published_ports_a_task_is_on_the_networks_that_it_names() {
    let world = World::new(1);
    let node = world.node(1);
    create_network(&node, &overlay("back", "Labels", json!({}))).await;
    let service = with("/TaskTemplate/Networks", json!([{"Target": "back"}]));
    let service = create(&node, &service).await;
    world.run_task(service, 1, 1);
    let tasks = node.get("/tasks").await.json();
    assert_eq!(tasks[0]["NetworksAttachments"].as_array().map(Vec::len), Some(1));
    assert_eq!(tasks[0]["Status"]["PortStatus"], json!({}));
}
