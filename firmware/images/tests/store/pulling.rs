//! Tests of pulls from correct and faulty registries.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::Instant,
};

use bramble_cluster::chain;
use bramble_images::{Access, Credentials, Proxies, Registries, RegistryOptions, RegistrySource};
use serde_json::json;

use crate::{
    archives::{Tar, descriptor, gzip, hex_of, image_for, oci_of},
    fetching::holder,
    fixture::Fixture,
    registry::{Fault, Registry, pull},
};

fn user(password: &str) -> Option<Credentials> {
    let (username, password) = ("me".to_owned(), password.to_owned());
    Some(Credentials { username, password, ..Credentials::default() })
}

#[tokio::test]
async fn an_image_is_pulled_once_and_named() {
    let (from, image) = holder();
    let to = Fixture::new();
    let registry = Registry::start(&from.images(), &image, &[], &[]).await;
    let pulled = pull(&to.store, &registry, None).await.unwrap();
    assert!(pulled.is_new);
    assert_eq!(pulled.image.blobs, image.blobs);
    assert!(pulled.image.names.contains(&registry.name().full()));
    assert!(pulled.image.named_at.as_millis() > 0, "a user named the image");
    registry.requests.lock().unwrap().clear();
    let pulled = pull(&to.store, &registry, None).await.unwrap();
    assert!(!pulled.is_new);
    let requests = registry.requests.lock().unwrap().clone();
    assert!(requests.iter().all(|it| !it.contains("/blobs/")), "{requests:?}");
}

#[tokio::test]
async fn a_private_registry_needs_valid_credentials() {
    let (from, image) = holder();
    let to = Fixture::new();
    let registry = Registry::start(&from.images(), &image, &[Fault::Private], &[]).await;
    let error = chain(&pull(&to.store, &registry, user("wrong")).await.unwrap_err());
    assert!(error.ends_with("unauthorized: incorrect username or password"), "{error}");
    let error = chain(&pull(&to.store, &registry, None).await.unwrap_err());
    let expected = "repository does not exist or may require 'docker login'";
    assert!(error.contains(expected) && !error.contains("secret"), "{error}");
    pull(&to.store, &registry, user("secret")).await.unwrap();
}

#[tokio::test]
async fn a_redirect_target_receives_no_token() {
    let (from, image) = holder();
    let to = Fixture::new();
    let store = Registry::start(&from.images(), &image, &[], &[]).await;
    let faults = [Fault::Private, Fault::Redirect(store.address().port())];
    let registry = Registry::start(&from.images(), &image, &faults, &[]).await;
    pull(&to.store, &registry, user("secret")).await.unwrap();
    let requests = store.requests.lock().unwrap().clone();
    assert!(requests.iter().any(|it| it.contains("/blobs/")), "{requests:?}");
    assert!(!requests.iter().any(|it| it.contains("authorization")), "{requests:?}");
}

#[tokio::test]
async fn a_registry_is_reached_through_a_proxy() {
    let (from, image) = holder();
    let to = Fixture::new();
    // The stub can act as the proxy, because a plain HTTP proxy request differs only in its URL.
    let registry = Registry::start(&from.images(), &image, &[], &[]).await;
    let proxy = format!("http://me:secret@{}", registry.address());
    let proxies = Proxies::new(&proxy, &proxy, "").unwrap();
    let insecure = vec!["nowhere.invalid".to_owned()];
    let registries =
        Registries::new(RegistryOptions { insecure, proxies, ..RegistryOptions::default() });
    let name = "nowhere.invalid/app:1".parse().unwrap();
    let source = RegistrySource::new(registries.session(&name, None, Access::Pull));
    let sources: Vec<Box<dyn bramble_images::BlobSource>> = vec![Box::new(source)];
    let fetched = to.store.fetch(image.digest, BTreeSet::new(), sources, |_| {}).await.unwrap();
    assert_eq!(fetched.blobs, image.blobs);
}

#[tokio::test]
async fn an_interrupted_pull_resumes() {
    let (from, image) = holder();
    for faults in [&[][..], &[Fault::IgnoresRange]] {
        let to = Fixture::new();
        let cuts = [100_000, 0, 1, 300_000];
        let registry = Registry::start(&from.images(), &image, faults, &cuts).await;
        let pulled = pull(&to.store, &registry, None).await.unwrap();
        assert_eq!(pulled.image.blobs, image.blobs);
        assert_eq!(fs::read_dir(to.images().join("partial")).unwrap().count(), 0);
    }
}

#[tokio::test]
async fn a_misbehaving_registry_adds_no_image() {
    let (from, image) = holder();
    for (fault, reason) in [
        (Fault::WrongContent, "sent data that does not match the digest"),
        (Fault::Endless, "did not send the announced"),
        (Fault::RateLimited, "the rate limit of registry"),
        (Fault::Redirect(1), "Connection refused"),
    ] {
        let to = Fixture::new();
        let registry = Registry::start(&from.images(), &image, &[fault], &[]).await;
        let error = chain(&pull(&to.store, &registry, None).await.unwrap_err());
        assert!(error.contains(reason), "{fault:?}: {error}");
        assert!(to.store.list().is_empty(), "{fault:?}: invalid data was accepted");
    }
}

#[tokio::test]
async fn a_tag_counts_as_pulled_until_a_user_assigns_it() {
    let (from, image) = holder();
    let to = Fixture::new();
    let registry = Registry::start(&from.images(), &image, &[], &[]).await;
    let digest = pull(&to.store, &registry, None).await.unwrap().image.digest;
    to.store.tag(digest, "alias:1".parse().unwrap()).await.unwrap();
    assert_eq!(to.store.pulled_tags(digest).await, BTreeSet::from([registry.name().full()]));
    to.store.tag(digest, registry.name()).await.unwrap();
    assert!(to.store.pulled_tags(digest).await.is_empty());
}

#[tokio::test]
async fn a_pull_waits_out_server_errors_and_retry_after() {
    let (from, image) = &holder();
    let cases = [
        ("/manifests/", 4, 503, ""),
        ("/blobs/", 3, 502, ""),
        ("/manifests/", 1, 429, "2"),
        ("/blobs/", 1, 429, "2"),
        ("/manifests/", 2, 429, ""),
        ("/blobs/", 2, 429, ""),
    ];
    let pulls = cases.map(|(path, count, status, retry_after)| async move {
        let fault = Fault::Busy { path, count, status, retry_after };
        let registry = Registry::start(&from.images(), image, &[fault], &[]).await;
        let (to, start) = (Fixture::new(), Instant::now());
        assert_eq!(pull(&to.store, &registry, None).await.unwrap().image.blobs, image.blobs);
        assert!(start.elapsed().as_secs() >= retry_after.parse::<u64>().unwrap_or(0), "{fault:?}");
    });
    futures_util::future::join_all(pulls).await;
}

#[tokio::test]
async fn chunked_blobs_come_from_a_second_registry_with_an_anonymous_token() {
    let (from, image) = holder();
    let to = Fixture::new();
    let second =
        Registry::start(&from.images(), &image, &[Fault::Public, Fault::Chunked], &[9]).await;
    let faults = [Fault::Private, Fault::Redirect(second.address().port())];
    let first = Registry::start(&from.images(), &image, &faults, &[]).await;
    assert_eq!(pull(&to.store, &first, user("secret")).await.unwrap().image.blobs, image.blobs);
    assert_eq!(second.requests.lock().unwrap()[1], "GET /token");
}

#[tokio::test]
async fn an_update_check_downloads_no_manifest() {
    let (from, image) = holder();
    let registry = Registry::start(&from.images(), &image, &[Fault::Public], &[]).await;
    let mut lookup = Registries::default().lookup(&registry.name(), None);
    assert_eq!(lookup.digest().await.unwrap(), image.digest);
    let requests = registry.requests.lock().unwrap();
    assert!(!requests.iter().any(|it| it.starts_with("GET /v2/app")), "{requests:?}");
}

#[tokio::test]
async fn the_requested_arm_variant_is_pulled() {
    let mut blobs = BTreeMap::new();
    let manifests = [("arm64", "v8"), ("arm", "v6"), ("arm", "v7")].map(|(name, variant)| {
        let parts = image_for(&[Tar::new().file(variant, b"").end()], gzip, name);
        let mut manifest = descriptor(&parts, None);
        manifest["platform"] = json!({"os": "linux", "architecture": name, "variant": variant});
        blobs.extend(parts.blobs);
        manifest
    });
    let index = json!({"schemaVersion": 2, "manifests": manifests}).to_string().into_bytes();
    let root = json!({"digest": format!("sha256:{}", hex_of(&index)), "size": index.len()});
    blobs.insert(hex_of(&index), index);
    let (from, to) = (Fixture::new(), Fixture::new());
    let image = from.load(&oci_of(&blobs, &[root]).end()).unwrap().remove(0);
    let name = Registry::start(&from.images(), &image, &[], &[]).await.name();
    let pull = |version| to.store.pull_variant(&name, Some(version), None, |_| Vec::new(), |_| {});
    for (version, file) in [(7, "v7"), (6, "v6"), (8, "v7")] {
        pull(version).await.unwrap();
        assert!(to.layer(to.store.resolve(&name.full()).unwrap().layers[0]).join(file).exists());
    }
    let error = chain(&pull(5).await.unwrap_err());
    assert!(error.contains("does not support linux/arm/v5, only linux/arm64/v8"), "{error}");
}
