use std::collections::BTreeSet;

use bramble_cluster::{
    InputState, NodeId, ServiceId, ServiceMode, VOLUME_LABEL, VolumeCopy, operation::Restore,
};

use super::{Site, on, with};
use crate::{
    operation::{RestorePlanner, VolumeToRestore},
    rehearsal::{
        rehearse,
        survival::{Verdict, survival},
    },
    volumes::{
        MoveError, best_node_for,
        initial_node::{Criteria, choose},
        inputs::observe,
        plan_move,
    },
    world::{id, spec},
};

const FILMS: &str = "/srv/films";
const MOUNT: &str = "/srv/films:ro";

impl Site {
    fn put_films(&mut self, node: u128) {
        self.inputs.insert((id(node), FILMS.to_owned()), VolumeCopy::default());
    }

    /// Deploys a player whose films are only on node 3, which is the busiest.
    fn deploy_player(&mut self) -> ServiceId {
        self.deploy(on(3, spec("load", 4)));
        self.put_films(3);
        let player = self.deploy(with("player", 1, &[MOUNT]));
        assert_eq!(self.nodes(player), [3]);
        player
    }
}

#[test]
fn a_task_waits_for_its_input_until_another_node_has_it() {
    let mut site = Site::new();
    let player = site.deploy_player();
    assert_eq!(site.world.state.volumes().named(FILMS).count(), 0, "an input is not a volume");
    site.world.drain(3);
    site.run();
    site.assert_says(player, "/srv/films is missing or empty on 2 nodes");
    site.put_films(2);
    site.run();
    assert_eq!(site.nodes(player), [2]);
}

#[test]
fn only_the_leave_label_starts_a_task_without_a_lost_input() {
    let mut site = Site::new();
    let player = site.deploy_player();
    site.destroy(3);
    assert_eq!(site.nodes(player), [0]);
    site.assert_says(player, "waits for the files in /srv/films");
    site.world.change(player, |service| {
        service.labels.insert(VOLUME_LABEL.to_owned(), "leave".to_owned());
    });
    site.run();
    assert!(matches!(site.nodes(player)[..], [1 | 2]));
}

#[test]
fn global_services_and_constraints_use_the_path_of_their_own_node() {
    let mut site = Site::new();
    site.deploy_player();
    let mut global = with("exporter", 1, &[MOUNT]);
    global.mode = ServiceMode::Global;
    let global = site.deploy(global);
    assert_eq!(BTreeSet::from_iter(site.nodes(global)), BTreeSet::from([1, 2, 3]));
    let constrained = site.deploy(on(2, with("second", 1, &[MOUNT])));
    assert_eq!(site.nodes(constrained), [2]);
}

#[test]
fn rehearsals_report_an_input_that_only_one_node_has() {
    let mut site = Site::new();
    let player = site.deploy_player();
    let voters = BTreeSet::from([id(1)]);
    for is_only_copy in [true, false] {
        let state = &site.world.state;
        let rehearsal = rehearse(state, &voters, id(1), site.world.now, &[id(3)].into());
        let moved = rehearsal.moves.iter().find(|moved| moved.origin.service == player);
        assert_eq!(moved.map(|moved| moved.to), (!is_only_copy).then_some(id(2)));
        assert_eq!(rehearsal.volumes.iter().any(|volume| volume.name == FILMS), is_only_copy);
        let verdict = survival(state, &voters, id(1), site.world.now)[&player].verdict;
        assert_eq!(verdict == Verdict::Stops, is_only_copy);
        site.put_films(2);
        site.run();
    }
}

#[test]
fn an_emptied_directory_differs_from_an_unmounted_disk() {
    let empty = |fingerprint| VolumeCopy { is_empty: true, fingerprint, ..VolumeCopy::default() };
    assert_eq!(observe(InputState::Present(7), Some(&empty(7))), InputState::Empty);
    assert_eq!(observe(InputState::Present(7), Some(&empty(8))), InputState::Lost(7));
    assert_eq!(observe(InputState::Lost(7), None), InputState::Lost(7));
    assert_eq!(observe(InputState::Empty, None), InputState::Empty);
}

#[test]
fn volumes_are_moved_and_restored_only_to_a_node_with_the_input() {
    let mut site = Site::new();
    site.deploy(on(2, spec("load", 4)));
    site.put_films(3);
    site.deploy(with("player", 1, &["index", MOUNT]));
    site.put_films(2);
    site.run();
    let state = &site.world.state;
    let move_to =
        |node: u128| plan_move(state, site.volume("index", 3), state.node(id(node)).unwrap());
    assert!(matches!(move_to(1), Err(MoveError::Input(..))));
    assert_eq!(move_to(2).unwrap().len(), 1);

    site.destroy(3);
    let lost = site.volume("index", 3);
    assert_eq!(best_node_for(&site.world.state, lost), Some(id(2)));
    let saved = [VolumeToRestore {
        name: "index".to_owned(),
        saved: Some(lost.copy.id),
        ..VolumeToRestore::default()
    }];
    let restore = |site: &Site, node: Option<NodeId>| {
        let work = Restore { may_stop: true, ..Restore::default() };
        let planned = RestorePlanner::new(&site.world.state, node).plan(&saved, work);
        planned.map(|operation| operation.parts()[0].node)
    };
    assert_eq!(restore(&site, None), Ok(id(2)));
    assert!(restore(&site, Some(id(1))).unwrap_err().contains(FILMS));
    site.inputs.clear();
    site.run();
    assert_eq!(restore(&site, Some(id(1))), Ok(id(1)), "a lost input prevents no restore");
}

#[test]
fn initial_data_goes_to_the_node_with_the_input() {
    let site = Site::new();
    let services = [with("player", 1, &["index", MOUNT])];
    let free = [(id(1), 9), (id(2), 1), (id(3), 9)].into();
    let mut criteria = Criteria { services: &services, free, ..Criteria::default() };
    criteria.files.paths.insert(FILMS.to_owned(), BTreeSet::from([id(2)]));
    assert_eq!(choose(&site.world.state, &criteria).map(|node| node.id), Ok(id(2)));
    criteria.chosen = Some(id(1));
    assert!(choose(&site.world.state, &criteria).unwrap_err().contains(FILMS));
}
