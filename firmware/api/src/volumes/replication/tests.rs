//! The tests take the steps that the leader and the nodes would.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Command, CopyId, NodeState, REPLICATION_AVAILABLE, REPLICATION_LABEL, Replication,
    ReplicationCommand, ReplicationSecret, ReplicationStep as Step, Version, VolumeCommand,
    VolumeCopy, VolumeId, VolumeReport, format::SchemaCapabilities,
};
use bramble_control::volumes::status::MirrorStatus;
use serde_json::{Value, json};

use crate::fixture::{TestResponse, World, admission, node_id, unique};

const FIRST: CopyId = CopyId::from_random(1);

/// A volume on the second node. The first node is the leader.
struct Subject {
    world: Arc<World>,
    id: VolumeId,
}

fn world() -> Arc<World> {
    let world = World::new(3);
    for mut node in [1, 2, 3].map(admission) {
        node.description.capabilities = SchemaCapabilities::own().clone();
        node.description
            .engine_labels
            .insert(REPLICATION_LABEL.into(), REPLICATION_AVAILABLE.into());
        world.apply(vec![Command::AdmitNode(Box::new(node))]);
    }
    world
}

#[track_caller]
fn expect(response: &TestResponse, status: u16, text: &str) {
    let body = String::from_utf8_lossy(&response.body);
    assert!(
        response.status == status && body.contains(text),
        "expected {status} {text}, got {} {body}",
        response.status
    );
}

async fn until(is_done: impl AsyncFn() -> bool) {
    let done = async {
        while !is_done().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), done).await.unwrap();
}

async fn create(world: &World, node: u8, name: &str, size: &str) -> TestResponse {
    world
        .node(node)
        .post(
            "/volumes/create",
            &json!({"Name": name, "DriverOpts": {"replicas": "2", "size": size}}),
        )
        .await
}

async fn deploy(world: &World, service: &str, volume: &str) -> TestResponse {
    let compose = format!(
        "services: {{web: {{image: whoami, {service}}}}}\nvolumes: {{db: {{name: db, {volume}}}}}"
    );
    world.node(1).post(unique("/bramble/stacks/shop"), &json!({"Compose": compose})).await
}

impl Subject {
    async fn report(world: &Arc<World>, name: &str) -> Self {
        let control = world.control(2);
        until(async || control.engine.volumes().find(name).await.is_some()).await;
        let id = control.engine.volumes().identity(name).await.unwrap().id;
        let copies = vec![VolumeCopy { id, name: name.to_owned(), ..VolumeCopy::default() }];
        world.apply(vec![Command::Volume(VolumeCommand::Report(VolumeReport {
            node: node_id(2),
            copies,
            ..VolumeReport::default()
        }))]);
        Self { world: Arc::clone(world), id }
    }

    async fn plain(world: &Arc<World>, name: &str) -> Self {
        expect(&world.node(2).post("/volumes/create", &json!({"Name": name})).await, 201, name);
        Self::report(world, name).await
    }

    /// A volume that syncs to the third node.
    async fn syncing(world: &Arc<World>, name: &str) -> Self {
        let it = Self::plain(world, name).await;
        expect(&it.post("replicate?size=64m").await, 200, "converting");
        it.import();
        it.step(Step::Place(node_id(3)));
        it.step(Step::Register { node: node_id(3), copy: CopyId::from_random(2), size: 64 << 20 });
        it
    }

    fn import(&self) {
        let imported = Step::Imported { copy: FIRST, secret: ReplicationSecret::default() };
        for step in [Step::Convert, imported, Step::Claim(FIRST), Step::Mounted(FIRST)] {
            self.step(step);
        }
    }

    fn record(&self) -> Option<Replication> {
        self.world.state().volumes().get(self.id)?.replication.clone()
    }

    fn step(&self, step: Step) {
        self.world.apply(vec![Command::Volume(step.at(self.id, self.record().unwrap().epoch))]);
    }

    fn delete_images(&self) -> usize {
        let retired = self.world.state().volumes().survey().retired.clone();
        self.world
            .apply(retired.iter().map(|it| ReplicationCommand::Deleted(*it).into()).collect());
        retired.len()
    }

    fn observe(&self, status: MirrorStatus) {
        self.world.control(2).mirrors.set(self.id, Some(status));
    }

    async fn post(&self, action: &str) -> TestResponse {
        self.world
            .node(3)
            .post(&format!("/bramble/volumes/{}/{action}", self.id), &Value::Null)
            .await
    }
}

#[tokio::test]
async fn a_volume_is_converted_grown_and_converted_back() {
    let it = Subject::plain(&world(), "db").await;
    for (query, status, text) in [
        ("", 400, "requires a `size`"),
        ("size=big", 400, "such as 4g"),
        ("size=1k", 400, "between"),
        ("replicas=3&size=1g", 400, "1 or 2"),
        ("replicas=1", 409, "is not replicated"),
        ("size=1g", 200, "converting"),
    ] {
        expect(&it.post(&format!("replicate?{query}")).await, status, text);
    }
    it.step(Step::Abort("the disk is full".into()));
    expect(&it.world.node(1).get("/bramble/volumes?all=1").await, 200, "the disk is full");
    let (retry, _) = tokio::join!(it.post("replicate?size=64m"), async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        it.delete_images()
    });
    expect(&retry, 200, r#""Error":""}"#);
    it.import();
    expect(&it.post("replicate?size=32m").await, 400, "cannot shrink");
    expect(
        &it.post("replicate?size=1g").await,
        200,
        r#""Size":67108864,"RequestedSize":1073741824"#,
    );
    assert_eq!(
        it.world.node(2).get("/volumes/db").await.json()["Options"],
        json!({"replicas": "2", "size": "1g"})
    );
    expect(&it.post("replicate?replicas=1").await, 200, "reverting");
    it.step(Step::Convert);
    it.step(Step::Exported(FIRST));
    let path = format!("/bramble/volumes/{}/replication", it.id);
    expect(&it.world.node(3).get(&path).await, 200, r#""State":"reverting""#);
    it.delete_images();
    expect(&it.world.node(3).get(&path).await, 200, r#""State":"plain""#);
}

#[tokio::test]
async fn creation_gives_a_replicated_volume_or_none() {
    expect(&create(&World::new(2), 2, "db", "1g").await, 400, "update or remove it");
    let world = world();
    let requested = async |name: &str| {
        let it = Subject::report(&world, name).await;
        until(async || it.record().is_some()).await;
        it
    };
    let (failed, ()) = tokio::join!(create(&world, 2, "big", "1t"), async {
        requested("big").await.step(Step::Abort("no space".into()))
    });
    expect(&failed, 409, "no space");
    expect(&world.node(2).get("/volumes/big").await, 404, "no such volume");
    let (created, ()) =
        tokio::join!(create(&world, 2, "db", "1g"), async { requested("db").await.import() });
    expect(&created, 201, r#""replicas":"2""#);
    expect(&create(&world, 2, "db", "1g").await, 201, r#""size":"1g""#);
    expect(&create(&world, 2, "db", "2g").await, 409, "is smaller");
    expect(&create(&world, 2, "", "1g").await, 400, "needs a name");
    expect(
        &world.node(3).post("/volumes/create", &json!({"Name": "db"})).await,
        409,
        "its primary is board2",
    );
    Subject::plain(&world, "old").await;
    expect(&create(&world, 2, "old", "1g").await, 409, "bramble volume replicate old");
    expect(&world.node(2).get("/volumes/old").await, 200, "old");
}

#[tokio::test]
async fn only_the_primary_removes_a_replicated_volume_by_name() {
    let world = world();
    let it = Subject::syncing(&world, "db").await;
    world.control(3).engine.volumes().create("db", [].into(), [].into()).await.unwrap();
    expect(&world.node(3).delete("/volumes/db").await, 204, "");
    expect(&world.node(3).delete(&format!("/volumes/{}", it.id)).await, 404, "");
    assert!(it.record().is_some());
    let (primary, delete) = (world.node(2), async {
        until(async || it.record().is_none()).await;
        assert_eq!(it.delete_images(), 2);
    });
    expect(&tokio::join!(primary.delete("/volumes/db"), delete).0, 204, "");
}

#[tokio::test]
async fn a_removal_that_asks_for_the_trash_keeps_a_replicated_volume() {
    let world = world();
    let volume = Subject::syncing(&world, "db").await;
    let response = world.node(2).delete("/bramble/volumes/db?force=1&trash=1").await;
    expect(&response, 400, "bramble volume replicate db --replicas 1");
    assert!(volume.record().is_some());
    assert!(world.state().volumes().survey().retired.is_empty());
}

#[tokio::test]
async fn an_import_is_told_to_convert_its_replicated_volume() {
    let world = world();
    let id = VolumeId::from_random(7);
    let labels = [("bramble.supplied".to_owned(), "shop:1".to_owned())].into();
    let copies = vec![VolumeCopy { id, name: "db".to_owned(), labels, ..VolumeCopy::default() }];
    let report = VolumeReport { node: node_id(2), copies, ..VolumeReport::default() };
    world.apply(vec![Command::Volume(VolumeCommand::Report(report))]);
    let volume = Subject { world: Arc::clone(&world), id };
    expect(&volume.post("replicate?size=64m").await, 200, "converting");
    volume.import();

    let mount = json!({"Type": "volume", "Source": "db", "Target": "/data"});
    let task = json!({"ContainerSpec": {"Image": "whoami", "Mounts": [mount]}});
    let request = json!({"Services": [{"Name": "shop_web", "TaskTemplate": task}]});
    let plan = world.node(1).post("/bramble/stacks/shop/data-plan", &request).await;
    expect(&plan, 200, "bramble volume replicate db --replicas 1");
    assert_eq!(plan.json()["Volumes"][0]["State"], "unsupported");
}

#[tokio::test]
async fn a_stale_copy_is_promoted_only_with_consent() {
    let it = Subject::syncing(&world(), "db").await;
    it.step(Step::Add(FIRST));
    it.step(Step::Drop(FIRST));
    expect(&it.post("promote?accept-loss=1&to=board3").await, 409, "is available");
    it.world.apply(vec![Command::SetNodeState {
        id: node_id(2),
        version: Version(0),
        state: NodeState::Down,
        message: String::new(),
    }]);
    for path in ["/bramble/why", "/bramble/why?of=db", "/bramble/volumes?all=1"] {
        expect(&it.world.node(3).get(path).await, 200, "promote db --node board3 --accept-loss");
    }
    for query in ["", "accept-loss=0", "accept-loss=off"] {
        expect(&it.post(&format!("promote?{query}")).await, 400, "confirm with --accept-loss");
    }
    expect(&it.post("promote?accept-loss=1&to=board1").await, 409, "no copy on board1");
    assert_eq!(it.record().unwrap().forced, None);
    expect(&it.post("promote?accept-loss=1").await, 200, "is failing over to board3");
    assert_eq!(it.record().unwrap().forced, Some(node_id(3)));
}

#[tokio::test]
async fn every_view_shows_the_state_and_the_progress() {
    let it = Subject::syncing(&world(), "db").await;
    let (client, labels) = (it.world.node(3), format!(r#"volume="db",id="{}""#, it.id));
    it.observe(MirrorStatus {
        is_connected: true,
        resync_percent: Some(42),
        ..MirrorStatus::default()
    });
    for path in
        ["volumes", "volumes?all=1", "replicated-volumes", "why", "why?of=db", "why?of=board3"]
    {
        expect(
            &client.get(&format!("/bramble/{path}")).await,
            200,
            "is syncing from board2 to board3 (42%)",
        );
    }
    let metrics = client.get("/metrics/cluster").await;
    expect(&metrics, 200, r#"kind="volume_degraded",object="volume""#);
    expect(&metrics, 200, &format!(r#"{labels},state="syncing"}} 1"#));
    expect(
        &metrics,
        200,
        &format!(r#"bramble_volume_copies_in_sync{{instance="board1",{labels}}} 1"#),
    );
    expect(
        &metrics,
        200,
        &format!(r#"bramble_volume_resync_ratio{{instance="board2",{labels}}} 0.42"#),
    );
    let rehearsal = client.get("/bramble/rehearsal?lose=board2").await;
    expect(&rehearsal, 200, r#"is not in sync","sync_percent":42"#);
    expect(&rehearsal, 200, "1 volume would be unavailable");

    it.step(Step::Add(FIRST));
    expect(&client.get("/bramble/why").await, 200, "The cluster is healthy");
    let rehearsal = client.get("/bramble/rehearsal?lose=board2").await;
    expect(&rehearsal, 200, "fails over to board3");
    assert_eq!(rehearsal.json()["is_fine"], true);
    it.observe(MirrorStatus { is_frozen: true, ..MirrorStatus::default() });
    expect(&client.get("/bramble/why?of=db").await, 200, "blocks writes on board2");
}

#[tokio::test]
async fn a_deployment_keeps_a_conversion() {
    let (world, mounts) = (world(), "volumes: ['db:/db', './data:/data']");
    expect(&deploy(&world, mounts, "labels: {}").await, 200, "");
    let spec = || world.state().service_by_name(unique("shop_web")).unwrap().spec.task.clone();
    let both =
        [Subject::syncing(&world, "db").await, Subject::syncing(&world, unique("shop.data")).await];
    let before = (spec(), both.each_ref().map(Subject::record));
    for volume in [
        "labels: {}",
        "driver_opts: {replicas: 2, size: 32m}",
        "driver_opts: {replicas: 1}",
        "labels: {}",
    ] {
        expect(&deploy(&world, mounts, volume).await, 200, "");
    }
    assert_eq!((spec(), both.each_ref().map(Subject::record)), before);
    expect(
        &deploy(&world, mounts, "driver_opts: {type: tmpfs, device: tmpfs}").await,
        400,
        "different driver options",
    );
}

#[tokio::test]
async fn a_deployment_can_request_replication_of_an_existing_volume() {
    let (world, mounts, options) =
        (world(), "volumes: ['db:/db']", "driver_opts: {replicas: 2, size: 4g}");
    Subject::plain(&world, "db").await;
    expect(
        &deploy(&world, &format!("{mounts}, deploy: {{mode: global}}"), options).await,
        400,
        "global service",
    );
    expect(&deploy(&world, mounts, "labels: {}").await, 200, "");
    expect(&deploy(&world, mounts, options).await, 200, "");
    let state = world.state();
    let service = state.service_by_name(unique("shop_web")).unwrap();
    assert_eq!(service.spec.task.container.mounts[0].replicated_size(), Some(4 << 30));
}
