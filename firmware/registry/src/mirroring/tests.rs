use axum::{Router, body::Body, http::Request};
use bramble_api::{
    Client as ConnectionClient, Connections,
    fixture::{FakeNode, TestResponse, World},
};
use bramble_images::{
    FileContent, ImageBuilder, ImageStore, ImageStoreOptions, Proxies, Registries, RegistryOptions,
};
use tokio::{net::TcpListener, task::JoinHandle};

use super::AsMirror;

/// Serves a node's registry without authentication, as an upstream registry.
async fn serve(router: Router) -> (String, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind a port");
    let address = format!("http://{}", listener.local_addr().expect("a valid address"));
    let serving = tokio::spawn(async move {
        let connections = Connections::default();
        while let Ok((stream, client)) = listener.accept().await {
            tokio::spawn(connections.serve(
                stream,
                ConnectionClient::at(client.ip()),
                router.clone(),
            ));
        }
    });
    (address, serving)
}

fn archive(name: &str) -> Vec<u8> {
    let image = ImageBuilder::new().file("/tool", FileContent::Bytes(vec![b'a'; 300_000]), 0o755);
    let mut archive = Vec::new();
    image
        .write_archive(&name.parse().expect("a valid name"), &mut archive)
        .expect("in-memory write");
    archive
}

async fn send(world: &World, path: &str, is_mirror: bool) -> TestResponse {
    let mut request = Request::get(path).body(Body::empty()).expect("a valid request");
    if is_mirror {
        request.extensions_mut().insert(AsMirror);
    }
    world.node(1).request(request).await
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn a_missing_image_is_fetched_from_upstream_and_cached() {
    let upstream = World::with_routes(1, &[crate::routes]);
    for name in ["tool", "team/web", "team/later"] {
        assert_eq!(upstream.node(1).send("POST", "/images/load", archive(name)).await.status, 200);
    }
    let (address, serving) = serve(upstream.router(1)).await;
    let directory = tempfile::tempdir().expect("create the directory");
    // A dead proxy makes Docker Hub itself unreachable.
    let proxies = Proxies::new("http://127.0.0.1:1", "", "").expect("a valid address");
    let registries = RegistryOptions { mirrors: vec![address], proxies, ..Default::default() };
    let registries = Registries::new(registries);
    let options = ImageStoreOptions { registries, ..ImageStoreOptions::new(directory.path()) };
    let images = ImageStore::open(options).expect("open the image store");
    let world = World::with_routes(1, &[crate::routes]);
    world.add_node(1, FakeNode { images: Some(images), ..FakeNode::new(1) });

    let path = "/v2/library/tool/manifests/latest";
    assert_eq!(send(&world, path, false).await.status, 404, "only the mirror port mirrors");
    let manifest = send(&world, path, true).await;
    assert_eq!(manifest.status, 200, "{}", String::from_utf8_lossy(&manifest.body));
    let digest = manifest.headers["docker-content-digest"].to_str().expect("a digest").to_owned();
    let layer = manifest.json()["layers"][0]["digest"].as_str().expect("a layer").to_owned();
    let layer = format!("/v2/library/tool/blobs/{layer}");
    let first = send(&world, &layer, true).await;
    assert_eq!((first.status, first.headers["content-length"].len() > 2), (200, true));

    // Once the cluster registry has `team`, upstream repositories below it are not mirrored.
    assert_eq!(send(&world, "/v2/team/web/manifests/latest", true).await.status, 200);
    let own = archive("localhost:5000/team/own");
    assert_eq!(world.node(1).send("POST", "/images/load", own).await.status, 200);
    assert_eq!(send(&world, "/v2/team/later/manifests/latest", true).await.status, 404);

    serving.abort();
    let again = send(&world, &layer, false).await;
    assert_eq!((again.status, again.body), (200, first.body));
    for reference in ["latest", &digest] {
        let path = format!("/v2/library/tool/manifests/{reference}");
        assert_eq!(send(&world, &path, true).await.body, manifest.body, "{reference}");
    }
}
