//! Tests of the admin password that an SD card supplies.

use std::sync::Arc;

use bramble_cluster::{Command, format::SchemaCapabilities};
use bramble_control::{
    admin::{self, Attempt, set_password},
    password::ClaimWindow,
};

use crate::fixture::{World, admission};

/// The hash of "open sesame".
const IMAGER_HASH: &str = "$5$Zx8/kq.1Ab$CHsVBbFmlpoidf6nfspBE4CgIw1Q91w/9UAY60lqQbB";

/// Two nodes of this release, with an image, after the first hour by the cluster's clock.
fn older_world() -> Arc<World> {
    let world = World::new(2);
    for mut node in [1, 2].map(admission) {
        node.description.capabilities = SchemaCapabilities::own().clone();
        world.apply(vec![Command::DescribeNode { id: node.id, description: node.description }]);
        world.advance_one_hour();
    }
    world
}

fn attempt(password: &str) -> Attempt {
    Attempt {
        password: password.to_owned(),
        client: String::new(),
        name: String::new(),
        days: None,
    }
}

#[tokio::test]
async fn concurrent_first_sign_ins_permanently_replace_the_imager_hash() {
    let world = older_world();
    let control = world.control(2);
    admin::import_password(&control, IMAGER_HASH).await.unwrap();
    assert!(admin::check_password(&control, &attempt("open barley")).await.is_err());
    assert!(admin::status(&control).await.unwrap().is_imported);
    let correct = attempt("open sesame");
    let check = || admin::check_password(&control, &correct);
    assert_eq!(tokio::join!(check(), check()), (Ok(()), Ok(())));
    admin::import_password(&control, IMAGER_HASH).await.unwrap();
    assert!(world.state().has_administrator());
}

#[tokio::test]
async fn after_a_clock_jump_a_used_cluster_is_claimable_only_in_its_first_hour() {
    let world = older_world();
    for (leader, window, is_open) in [
        (1, ClaimWindow::Pending, false),
        (1, ClaimWindow::Rebooted, false),
        (1, ClaimWindow::Closed, false),
        (2, ClaimWindow::Joined, false),
        (1, ClaimWindow::Joined, true),
    ] {
        world.set_leader(Some(leader));
        let control = world.control(leader);
        control.passwords.window.send_replace(window);
        let result = admin::choose_password(&control, attempt("open sesame")).await;
        assert_eq!(
            (result.is_ok(), world.state().has_administrator()),
            (is_open, is_open),
            "{window:?}"
        );
    }
}

#[tokio::test]
async fn a_configured_password_sets_the_admin_password_and_its_hash_does_not_reset_it() {
    let world = World::new(2);
    let control = world.control(2);
    assert!(set_password(&control, "short").await.is_err());
    let hash = set_password(&control, "open sesame").await.expect("accepted");
    assert!(hash.starts_with("pbkdf2-sha256:") && !hash.contains("sesame"), "{hash}");
    let known = world.state().admin_password().cloned();
    // Neither the same password on another card nor the hash on this one changes the state.
    assert_eq!(set_password(&control, "open sesame").await, Ok(hash.clone()));
    assert_eq!(world.state().admin_password().cloned(), known);
    let other = set_password(&control, "open barley").await.expect("accepted");
    assert_eq!(set_password(&control, &hash).await, Ok(hash), "it is older");
    assert_ne!(world.state().admin_password().cloned(), known);

    let afresh = World::new(1);
    assert_eq!(set_password(&afresh.control(1), &other).await, Ok(other));
    assert!(afresh.state().admin_password().is_some());
}
