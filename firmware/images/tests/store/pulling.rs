//! Images that come from registries, honest and others.

use std::{collections::BTreeSet, fs};

use bramble_cluster::chain;
use bramble_images::{Access, Credentials, Proxies, Registries, RegistryOptions, RegistrySource};

use crate::{
    fetching::holder,
    registry::{Fault, Registry, pull},
    scene::Scene,
};

fn user(password: &str) -> Option<Credentials> {
    let (username, password) = ("me".to_owned(), password.to_owned());
    Some(Credentials { username, password, ..Credentials::default() })
}

#[tokio::test]
async fn an_image_is_pulled_once_and_named() {
    let (from, image) = holder();
    let to = Scene::new();
    let registry = Registry::start(&from.images(), &image, &[], &[]).await;
    let pulled = pull(&to.store, &registry, None).await.unwrap();
    assert!(pulled.is_news);
    assert_eq!(pulled.image.blobs, image.blobs);
    assert!(pulled.image.names.contains(&registry.name().full()));
    assert!(pulled.image.named_at.as_millis() > 0, "a person named it");
    registry.asked.lock().unwrap().clear();
    let pulled = pull(&to.store, &registry, None).await.unwrap();
    assert!(!pulled.is_news);
    let asked = registry.asked.lock().unwrap().clone();
    assert!(asked.iter().all(|it| !it.contains("/blobs/")), "{asked:?}");
}

#[tokio::test]
async fn a_registry_lets_in_whom_it_knows() {
    let (from, image) = holder();
    let to = Scene::new();
    let registry = Registry::start(&from.images(), &image, &[Fault::Locked], &[]).await;
    let error = chain(&pull(&to.store, &registry, user("wrong")).await.unwrap_err());
    assert!(error.ends_with("unauthorized: incorrect username or password"), "{error}");
    let error = chain(&pull(&to.store, &registry, None).await.unwrap_err());
    let expected = "repository does not exist or may require 'docker login'";
    assert!(error.contains(expected) && !error.contains("secret"), "{error}");
    pull(&to.store, &registry, user("secret")).await.unwrap();
}

#[tokio::test]
async fn whoever_has_the_blobs_for_a_registry_hears_no_token() {
    let (from, image) = holder();
    let to = Scene::new();
    let store = Registry::start(&from.images(), &image, &[], &[]).await;
    let faults = [Fault::Locked, Fault::Elsewhere(store.address().port())];
    let registry = Registry::start(&from.images(), &image, &faults, &[]).await;
    pull(&to.store, &registry, user("secret")).await.unwrap();
    let asked = store.asked.lock().unwrap().clone();
    assert!(asked.iter().any(|it| it.contains("/blobs/")), "{asked:?}");
    assert!(!asked.iter().any(|it| it.contains("authorization")), "{asked:?}");
}

#[tokio::test]
async fn a_registry_that_only_a_proxy_knows_the_way_to_is_reached() {
    let (from, image) = holder();
    let to = Scene::new();
    // What is asked of a proxy for a server without TLS is what the server is asked, but for the address.
    let registry = Registry::start(&from.images(), &image, &[], &[]).await;
    let proxy = format!("http://me:secret@{}", registry.address());
    let proxies = Proxies::new("", &proxy, "").unwrap();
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
async fn a_transfer_that_is_cut_goes_on_where_it_was() {
    let (from, image) = holder();
    for faults in [&[][..], &[Fault::Rangeless]] {
        let to = Scene::new();
        let cuts = [100_000, 0, 1, 300_000];
        let registry = Registry::start(&from.images(), &image, faults, &cuts).await;
        let pulled = pull(&to.store, &registry, None).await.unwrap();
        assert_eq!(pulled.image.blobs, image.blobs);
        assert_eq!(fs::read_dir(to.images().join("partial")).unwrap().count(), 0);
    }
}

#[tokio::test]
async fn a_registry_that_lies_harms_nothing() {
    let (from, image) = holder();
    for (fault, reason) in [
        (Fault::Swapped, "sent data that does not match the digest"),
        (Fault::Endless, "did not report the blob's size"),
        (Fault::Limited, "the rate limit of registry"),
        (Fault::Elsewhere(1), "Connection refused"),
    ] {
        let to = Scene::new();
        let registry = Registry::start(&from.images(), &image, &[fault], &[]).await;
        let error = chain(&pull(&to.store, &registry, None).await.unwrap_err());
        assert!(error.contains(reason), "{fault:?}: {error}");
        assert!(to.store.list().is_empty(), "{fault:?}: a lie was believed");
    }
}

#[tokio::test]
async fn a_tag_counts_as_pulled_until_a_user_assigns_it() {
    let (from, image) = holder();
    let to = Scene::new();
    let registry = Registry::start(&from.images(), &image, &[], &[]).await;
    let digest = pull(&to.store, &registry, None).await.unwrap().image.digest;
    to.store.tag(digest, "alias:1".parse().unwrap()).await.unwrap();
    assert_eq!(to.store.pulled_tags(digest).await, BTreeSet::from([registry.name().full()]));
    to.store.tag(digest, registry.name()).await.unwrap();
    assert!(to.store.pulled_tags(digest).await.is_empty());
}
