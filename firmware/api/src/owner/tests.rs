//! The password of a card.

use std::sync::Arc;

use bramble_cluster::{Command, format::Vocabulary};
use bramble_control::{
    admin::{self, Attempt, set_password},
    password::ClaimWindow,
};

use crate::fixture::{World, admission};

/// "open sesame".
const IMAGER_HASH: &str = "$5$Zx8/kq.1Ab$CHsVBbFmlpoidf6nfspBE4CgIw1Q91w/9UAY60lqQbB";

/// Two nodes of this release, with an image, after the first hour by the cluster's clock.
fn older_world() -> Arc<World> {
    let world = World::new(2);
    for mut node in [1, 2].map(admission) {
        node.description.understands = Vocabulary::own().clone();
        world.apply(vec![Command::DescribeNode { id: node.id, description: node.description }]);
        world.pass_an_hour();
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
async fn concurrent_first_sign_ins_replace_imagers_hash_for_good() {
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
async fn after_a_clock_jump_only_the_founders_first_hour_opens_a_cluster_with_content() {
    let world = older_world();
    for (leader, window, is_open) in [
        (1, ClaimWindow::Pending, false),
        (1, ClaimWindow::Rebooted, false),
        (1, ClaimWindow::Closed, false),
        (2, ClaimWindow::Joined, false),
        (1, ClaimWindow::Joined, true),
    ] {
        world.lead(Some(leader));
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
async fn the_password_of_a_card_becomes_the_owners_and_its_hash_stays_that() {
    let world = World::new(2);
    let control = world.control(2);
    assert!(set_password(&control, "short").await.is_err());
    let hash = set_password(&control, "open sesame").await.expect("it is taken");
    assert!(hash.starts_with("pbkdf2-sha256:") && !hash.contains("sesame"), "{hash}");
    let known = world.state().owner_password().cloned();
    // The same password on the next card changes nothing, nor does the hash on this one.
    assert_eq!(set_password(&control, "open sesame").await, Ok(hash.clone()));
    assert_eq!(world.state().owner_password().cloned(), known);
    let other = set_password(&control, "open barley").await.expect("it is taken");
    assert_eq!(set_password(&control, &hash).await, Ok(hash), "it is older");
    assert_ne!(world.state().owner_password().cloned(), known);

    let afresh = World::new(1);
    assert_eq!(set_password(&afresh.control(1), &other).await, Ok(other));
    assert!(afresh.state().owner_password().is_some());
}
