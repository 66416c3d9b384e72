use bramble_cluster::{Placement, SpreadPreference};

use super::{TaskCounts, spread};
use crate::{draft::Draft, liveness, view::View, world::World};

/// Four nodes, two rooms with two shelves each.
fn shelves() -> World {
    let mut world = World::new(4);
    for (node, room, shelf) in
        [(1, "attic", "top"), (2, "attic", "low"), (3, "cellar", "top"), (4, "cellar", "top")]
    {
        world.label(node, "room", room);
        world.label(node, "shelf", shelf);
    }
    world
}

fn by(attributes: &[&str]) -> Placement {
    let preferences = attributes
        .iter()
        .map(|attribute| SpreadPreference { attribute: format!("node.labels.{attribute}") })
        .collect();
    Placement { preferences, ..Placement::default() }
}

fn task_counts(claims: &[u32]) -> TaskCounts {
    TaskCounts {
        next_failure_expiry: None,
        claims: claims.to_vec(),
        alive: claims.to_vec(),
        added: Vec::new(),
        failures: vec![0; claims.len()],
    }
}

/// Runs a check on the nodes of a world.
fn with_nodes(world: &World, check: impl FnOnce(&View<'_>)) {
    let mut draft = Draft::new(&world.state, world.now);
    let node_states = liveness::node_states(&world.state, &world.sessions, &mut draft);
    check(&View::new(&world.state, &world.sessions, &node_states, world.now));
}

#[test]
fn a_group_is_counted_within_the_groups_before_it() {
    with_nodes(&shelves(), |view| {
        let spread = spread(view, &by(&["room", "shelf"]), &[1, 2, 3, 4]);
        let groups: Vec<_> = (0..4).map(|index| Vec::from_iter(spread.groups(index))).collect();
        assert_eq!(groups, [[3, 1], [3, 2], [7, 7], [7, 7]]);
    });
}

#[test]
fn nodes_without_the_label_are_a_group_of_their_own() {
    let mut world = World::new(3);
    world.label(1, "room", "attic");
    with_nodes(&world, |view| {
        let spread = spread(view, &by(&["room"]), &[5, 1, 1]);
        assert_eq!([0, 1].map(|index| Vec::from_iter(spread.groups(index))), [[5], [2]]);
    });
}

#[test]
fn a_move_is_a_gain_only_where_it_makes_a_count_more_even() {
    with_nodes(&shelves(), |view| {
        let placement = Placement::default();
        for (claims, from, to, is_gain) in [
            ([2, 0, 0, 0], 0, 1, true),
            ([1, 0, 0, 0], 0, 1, false),
            ([3, 2, 0, 0], 0, 1, false),
            ([0, 2, 0, 0], 0, 1, false),
            ([2, 2, 0, 0], 0, 0, false),
        ] {
            let spread = spread(view, &placement, &claims);
            let gain = spread.gain(from, to, &view.nodes, &task_counts(&claims));
            assert_eq!(gain.is_some(), is_gain, "{claims:?}");
        }
    });
}

#[test]
fn a_preference_gain_outranks_a_per_node_gain() {
    with_nodes(&shelves(), |view| {
        let claims = [3, 0, 1, 0];
        let task_counts = task_counts(&claims);
        let spread = spread(view, &by(&["room"]), &claims);
        let across = spread.gain(0, 3, &view.nodes, &task_counts);
        let within = spread.gain(0, 1, &view.nodes, &task_counts);
        assert!(across > within && within.is_some());
    });
}
