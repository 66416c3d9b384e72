//! The password of a card.

use bramble_control::admin::set_password;

use crate::fixture::World;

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
