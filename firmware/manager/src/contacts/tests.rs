//! Tests of liveness tracking.

use super::*;

const NODE: NodeId = NodeId::from_random(1);

fn at(milliseconds: u64) -> Timestamp {
    Timestamp::from_millis(milliseconds)
}

fn contacts() -> Contacts {
    let contacts = Contacts::new();
    contacts.begin_term(1, at(1_000), None);
    contacts
}

fn contact(contacts: &Contacts) -> Contact {
    let sessions = contacts.session_view(NODE, BTreeSet::new());
    sessions.contacts.get(&NODE).copied().unwrap()
}

#[test]
fn a_node_is_connected_until_its_session_ends() {
    let contacts = contacts();
    let (entry, _replaced) = contacts.open(1, (NODE, 7), at(1_100)).expect("open the session");
    entry.record_heartbeat(
        at(1_300),
        Some(SensorReadings { cpu_permille: 5, ..SensorReadings::default() }),
    );
    entry.record_heartbeat(at(1_200), None);
    assert_eq!(
        contact(&contacts),
        Contact { last_contact: at(1_300), is_connected: true, is_leaving: false }
    );
    drop(entry);
    assert_eq!(
        contact(&contacts),
        Contact { last_contact: at(1_300), is_connected: false, is_leaving: false }
    );
    assert_eq!(contacts.sensor_readings()[&NODE].cpu_permille, 5);
}

#[test]
fn session_changes_wake_the_planner_but_heartbeats_do_not() {
    let contacts = contacts();
    let mut changes = contacts.changes();
    let (entry, _replaced) = contacts.open(1, (NODE, 7), at(1_100)).expect("open the session");
    assert!(changes.has_changed().expect("the channel is open"));
    changes.mark_unchanged();
    entry.record_heartbeat(at(1_300), None);
    assert!(!changes.has_changed().expect("the channel is open"));
    entry.record_heartbeat(at(3_000), None);
    assert!(
        changes.has_changed().expect("the channel is open"),
        "a node that was down has returned"
    );
    changes.mark_unchanged();
    entry.mark_leaving();
    assert!(changes.has_changed().expect("the channel is open"));
    assert!(contact(&contacts).is_leaving);
    changes.mark_unchanged();
    drop(entry);
    assert!(changes.has_changed().expect("the channel is open"));
}

#[test]
fn the_same_daemon_on_a_new_connection_replaces_its_old_session() {
    let contacts = contacts();
    let (old, mut replaced) = contacts.open(1, (NODE, 7), at(1_100)).expect("open the session");
    let (new, _replaced) = contacts.open(1, (NODE, 7), at(1_200)).expect("open the session");
    assert!(replaced.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed));
    old.record_heartbeat(at(9_000), None);
    drop(old);
    assert!(contact(&contacts).is_connected, "the old session's end does not count");
    assert_eq!(contact(&contacts).last_contact, at(1_200));
    drop(new);
    assert!(!contact(&contacts).is_connected);
}

#[test]
fn a_duplicate_identity_is_rejected() {
    let contacts = contacts();
    let (entry, mut replaced) = contacts.open(1, (NODE, 7), at(1_100)).expect("open the session");
    let error = contacts.open(1, (NODE, 8), at(1_400)).unwrap_err();
    assert!(error.to_string().contains("cloned"), "{error}");
    assert!(replaced.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty));
    // A node that came back after a power cut takes over once the old session is silent.
    let (_new, _) = contacts.open(1, (NODE, 8), at(1_700)).expect("open the session");
    drop(entry);
    assert!(contact(&contacts).is_connected);
}

#[test]
fn a_restarted_daemon_is_accepted_immediately() {
    let contacts = contacts();
    drop(contacts.open(1, (NODE, 7), at(1_100)).expect("open the session"));
    contacts.open(1, (NODE, 8), at(1_110)).expect("open the session");
}

#[test]
fn a_new_term_starts_without_contacts() {
    let contacts = contacts();
    let (entry, mut replaced) = contacts.open(1, (NODE, 7), at(1_100)).expect("open the session");
    contacts.begin_term(2, at(2_000), Some(NODE));
    assert!(replaced.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed));
    entry.record_heartbeat(at(2_100), None);
    let sessions = contacts.session_view(NODE, BTreeSet::new());
    assert_eq!((sessions.leading_since, sessions.former_leader), (at(2_000), Some(NODE)));
    assert!(sessions.contacts.is_empty());
    contacts.end_term(1);
    assert_eq!(contacts.term(), Some(2), "ending an old term does not end the new one");
    contacts.end_term(2);
    assert_eq!(contacts.term(), None);
}

#[test]
fn a_session_opened_before_the_leader_loop_starts_is_kept() {
    let contacts = contacts();
    let (_entry, _replaced) = contacts.open(2, (NODE, 7), at(2_000)).expect("open the session");
    contacts.begin_term(2, at(2_010), None);
    assert!(contact(&contacts).is_connected);
    assert_eq!(contacts.session_view(NODE, BTreeSet::new()).leading_since, at(2_000));
}
