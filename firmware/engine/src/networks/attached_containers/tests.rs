use std::sync::Mutex;

use bramble_cluster::{
    Applied, MappedAttachedContainer, NetworkDriver, OverlayAttachment, Subnet, Version,
};

use super::*;

const SHOP: NetworkId = NetworkId::from_random(1);
const ME: NodeId = NodeId::from_random(1);

fn run(number: u128) -> ContainerId {
    ContainerId::from_random(number)
}

fn subnet() -> Subnet {
    "10.0.1.0/24".parse().expect("parse the subnet")
}

fn attached_container(number: u128) -> AttachedContainer {
    let attachment =
        OverlayAttachment { network: SHOP, names: vec![format!("c{number}")], ips: Vec::new() };
    AttachedContainer {
        id: run(number),
        node: ME,
        attachments: vec![attachment],
        ..AttachedContainer::default()
    }
}

/// A map with one network and these containers, each with the last octet of its address.
fn map(attached_containers: &[(u128, u8)]) -> NetworkMap {
    let network = MappedNetwork {
        name: "shop".to_owned(),
        subnets: vec![subnet()],
        is_ingress: false,
        is_encrypted: false,
        driver: NetworkDriver::Mesh,
    };
    let mapped = |(number, last): &(u128, u8)| {
        let ip = [10, 0, 1, *last].into();
        let attachment = Attachment { network: SHOP, ip, subnet: subnet(), has_egress: true };
        let attachments = if *last == 0 { Vec::new() } else { vec![attachment] };
        let (names, error) = (names(&attached_container(*number)), String::new());
        (
            run(*number),
            MappedAttachedContainer { node: ME, attachments, names, error, is_node_up: true },
        )
    };
    NetworkMap {
        generation: Generation { term: 1, version: Version(1) },
        networks: [(SHOP, network)].into(),
        attached_containers: attached_containers.iter().map(mapped).collect(),
        ..NetworkMap::default()
    }
}

#[test]
fn only_added_and_removed_containers_are_proposed() {
    let desired: DesiredContainers =
        [(run(1), attached_container(1)), (run(2), attached_container(2))].into();
    let mut map = map(&[(2, 5), (3, 6), (4, 7)]);
    map.attached_containers.get_mut(&run(4)).expect("the container is in the map").node =
        NodeId::from_random(9);
    let no_rejections = BTreeMap::new();
    let expected = [
        Command::RemoveAttachedContainer { id: run(3) },
        Command::PutAttachedContainer(Box::new(attached_container(1))),
    ];
    assert_eq!(pending_commands(ME, &desired, &map, &no_rejections), expected);
    let rejected = [(run(1), Rejection::NotAttachable { network: "shop".to_owned() })].into();
    assert_eq!(
        pending_commands(ME, &desired, &map, &rejected),
        expected[..1],
        "a rejection is not retried"
    );
    let initial_map = NetworkMap { generation: Generation::default(), ..map };
    assert!(
        pending_commands(ME, &desired, &initial_map, &no_rejections).is_empty(),
        "nothing is proposed without a map"
    );
}

#[test]
fn a_container_adopts_an_address_reassigned_during_an_outage() {
    let attachment = |last: u8| Attachment {
        network: SHOP,
        ip: [10, 0, 1, last].into(),
        subnet: subnet(),
        has_egress: true,
    };
    let linked = LinkedContainer {
        attachments: vec![attachment(5)],
        attached_container: Some(attached_container(1)),
        ..LinkedContainer::default()
    };
    let view = |last| ClusterView { map: Arc::new(map(&[(1, last)])), ..ClusterView::default() };
    assert_eq!(view(5).reassigned(&linked), None);
    assert_eq!(view(0).reassigned(&linked), None, "nothing is decided yet");
    assert_eq!(view(9).reassigned(&linked).map(|it| it.attachments), Some(vec![attachment(9)]));
}

/// A stub cluster that accepts or rejects containers immediately.
async fn with_cluster(
    attached_containers: &Arc<AttachedContainers>,
    refuses: bool,
) -> tokio::task::JoinHandle<!> {
    let (sender, maps) = watch::channel(Arc::new(map(&[])));
    let sender = Arc::new(Mutex::new(sender));
    let propose: Propose = Arc::new(move |commands| {
        let sender = Arc::clone(&sender);
        Box::pin(async move {
            let outcome = match refuses {
                true => Err(Rejection::NotAttachable { network: "shop".to_owned() }),
                false => {
                    let known = |command: &Command| match command {
                        Command::PutAttachedContainer(attached) => Some((attached.id.bits(), 7)),
                        _ => None,
                    };
                    let known: Vec<_> = commands.iter().filter_map(known).collect();
                    sender.lock().expect("lock the sender").send_replace(Arc::new(map(&known)));
                    Ok(Applied::Done)
                }
            };
            Ok(vec![outcome; commands.len()])
        })
    });
    let attached_containers = Arc::clone(attached_containers);
    tokio::spawn(async move { attached_containers.reconcile(ME, maps, propose).await })
}

#[tokio::test]
async fn a_container_gets_its_addresses_or_the_rejection() {
    let attached_containers = Arc::new(AttachedContainers::new());
    attached_containers.recover(DesiredContainers::new());
    let cluster = with_cluster(&attached_containers, false).await;
    let attachments =
        attached_containers.register(attached_container(1)).await.expect("register the container");
    assert_eq!(attachments[0].ip.to_string(), "10.0.1.7");
    assert!(
        attached_containers.network("shop").await.is_some()
            && attached_containers.known("other").is_none()
    );
    cluster.abort();
    let attached_containers = Arc::new(AttachedContainers::new());
    attached_containers.recover(DesiredContainers::new());
    let _cluster = with_cluster(&attached_containers, true).await;
    let rejected = attached_containers
        .register(attached_container(1))
        .await
        .expect_err("the network is not attachable");
    assert!(rejected.to_string().contains("not manually attachable"), "{rejected}");
}
