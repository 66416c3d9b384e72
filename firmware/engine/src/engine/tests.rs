use std::time::Duration;

use bramble_containers::Layout;
use bramble_images::ImageStoreOptions;
use bramble_network::ContainerLinks;
use tempfile::TempDir;
use tokio::time::timeout;

use super::*;
use crate::{EnvironmentSource, NetworkEnvironment, Networks, wait::Condition};

/// An engine without a supervisor, so its containers cannot run.
fn engine(directory: &TempDir) -> Engine {
    let images = ImageStore::open(ImageStoreOptions::new(directory.path().join("images"))).unwrap();
    let layout = Layout::new(directory.path().join("run"), directory.path(), "/");
    let links = ContainerLinks::new(directory.path().join("links"));
    let environment: EnvironmentSource = Arc::new(NetworkEnvironment::default);
    let networks =
        Networks::open(layout.data_dir(), layout.run_dir(), &links, environment).unwrap();
    Engine::open(Options { supervisor: Supervisor::absent(layout), images, networks }).unwrap()
}

fn container(first_digits: &str) -> Container {
    let id = format!("{first_digits:0<64}").parse().unwrap();
    Container { id, ..Container::default() }
}

fn register(engine: &Engine, first_digits: &str, name: &str) -> Id {
    engine.register(container(first_digits), name.to_owned()).unwrap().id
}

#[tokio::test]
async fn containers_are_found_by_id_name_and_id_prefix() {
    let directory = tempfile::tempdir().unwrap();
    let engine = engine(&directory);
    let (one, two) = (register(&engine, "abc1", "web"), register(&engine, "abc2", "abc"));
    for name in [&one.to_string(), "web", "/web", "abc1"] {
        assert_eq!(engine.find(name).unwrap().id, one, "{name}");
    }
    assert_eq!(engine.find("abc").unwrap().id, two, "a name wins over an ID prefix");
    assert!(matches!(engine.find("ab"), Err(EngineError::Ambiguous { .. })));
    for name in ["", "/", "webb", "f"] {
        assert!(matches!(engine.find(name), Err(EngineError::NotFound { .. })), "{name}");
    }
}

#[tokio::test]
async fn names_are_unique_and_reusable_after_a_rename() {
    let directory = tempfile::tempdir().unwrap();
    let engine = engine(&directory);
    let (one, two) = (register(&engine, "1", "web"), register(&engine, "2", ""));
    assert!(names::is_valid_name(&engine.get(two).unwrap().name), "a name is generated");
    let taken = engine.rename(two, "web").await.unwrap_err().to_string();
    assert!(
        taken.starts_with("Conflict. The container name \"/web\" is already in use by"),
        "{taken}"
    );
    engine.rename(one, "/old-web").await.unwrap();
    engine.rename(two, "web").await.unwrap();
    assert!(engine.rename(two, "a b").await.is_err());
    // The names survive a daemon restart.
    drop(engine);
    let engine = self::engine(&directory);
    assert_eq!(engine.find("old-web").unwrap().id, one);
    assert_eq!(engine.find("web").unwrap().id, two);
}

#[tokio::test]
async fn wait_observes_exits_from_the_time_of_the_call() {
    let directory = tempfile::tempdir().unwrap();
    let engine = engine(&directory);
    let id = register(&engine, "1", "web");
    let [next, removed] = [Condition::NextExit, Condition::Removed].map(|it| engine.wait(id, it));
    assert_eq!(
        engine.wait(id, Condition::NotRunning).unwrap().await.code,
        0,
        "the container is not running"
    );
    engine.notify_exit(id, 7);
    assert_eq!(next.unwrap().await.code, 7);
    let mut removed = Box::pin(removed.unwrap());
    assert!(timeout(Duration::from_millis(20), &mut removed).await.is_err());
    engine.remove_record(id).await.unwrap();
    assert_eq!(removed.await.code, 7, "waiting for removal returns the exit code");
    assert!(engine.wait(id, Condition::NextExit).is_err());
}
