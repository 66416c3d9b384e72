//! Retirements, as far as the planner decides them.

use std::sync::Arc;

use bramble_cluster::{
    Availability, BACKUP_LABEL, BACKUP_TARGET_LABEL, Command, Constraint, ConstraintOperator,
    DIRECTORY_LABEL, Node, Role,
};

use super::{
    Site, on,
    shared_folders::{MEDIA, household},
    with,
};
use crate::{
    problems,
    retirement::{Facts, Plan, Retirement, Step, Trashed, losses, next_step, plan},
    world::{id, spec},
};

fn node(site: &Site, number: u128) -> &Node {
    site.world.state.node(id(number)).unwrap()
}

fn start(site: &mut Site, number: u128, successor: u128, facts: &Facts) -> Plan {
    let heir = node(site, successor);
    let plan = plan(&site.world.state, node(site, number), Some(heir), facts).unwrap();
    let commands = plan.retirement.start(node(site, number), heir);
    site.world.apply(commands);
    plan
}

fn step(site: &Site, number: u128) -> Step {
    next_step(&site.world.state, node(site, number), &Retirement::of(node(site, number)).unwrap())
}

#[test]
fn a_successor_inherits_the_name_that_a_constraint_needs_until_a_cancellation() {
    let mut site = Site::new();
    site.deploy(on(2, with("db", 1, &["rows"])));
    site.world.label(2, "room", "attic");
    let before = [node(&site, 2).spec.clone(), node(&site, 3).spec.clone()];
    assert_eq!(start(&mut site, 2, 3, &Facts::default()).obstacles, []);
    assert_eq!(step(&site, 2), Step::Move("rows".to_owned(), id(3)));
    assert!(node(&site, 3).has_name("pi-2") && node(&site, 3).spec.labels["room"] == "attic");

    let stop = Retirement::end(&site.world.state, node(&site, 2), Some("no space"), site.world.now);
    site.world.apply(stop);
    let [problem] = problems::list(&site.world.state, site.world.now).try_into().unwrap();
    assert_eq!(problem.remedies[0].command, "bramble node retire pi-2 --to pi-3");
    let cancel = Retirement::end(&site.world.state, node(&site, 2), None, site.world.now);
    site.world.apply(cancel);
    assert_eq!([node(&site, 2).spec.clone(), node(&site, 3).spec.clone()], before);
}

#[test]
fn data_that_appears_after_the_plan_is_not_abandoned() {
    let mut site = Site::new();
    site.deploy(on(2, with("db", 1, &["/srv/db"])));
    let plan = start(&mut site, 2, 3, &Facts::default());
    assert_eq!(
        Vec::from_iter(plan.obstacles.iter().map(|kept| &kept.item)),
        ["bind mount /srv/db"]
    );
    assert!(matches!(step(&site, 2), Step::Release(_)));
    site.put(2, "later");
    site.put(3, "later");
    site.run();
    assert!(
        matches!(step(&site, 2), Step::Stop(reason) if reason.starts_with("later cannot move"))
    );
}

#[test]
fn a_node_that_fails_midway_is_awaited_and_one_that_returns_is_not_restored() {
    let mut site = Site::new();
    site.deploy(on(2, with("db", 1, &["rows"])));
    start(&mut site, 2, 3, &Facts::default());
    site.world.fail_node(2);
    site.run();
    assert!(matches!(step(&site, 2), Step::Wait(_)));
    assert_eq!(losses(&site.world.state, node(&site, 2)).len(), 1);
    let cancel = Retirement::end(&site.world.state, node(&site, 2), None, site.world.now);
    site.world.apply(cancel);

    let refusals = [(site.volume("rows", 2).copy.id, "it is probably empty".to_owned())].into();
    let plan = start(&mut site, 2, 3, &Facts { refusals, ..Facts::default() });
    assert!(plan.obstacles[0].reason.ends_with("that you choose: it is probably empty"));
    let cancel = Retirement::end(&site.world.state, node(&site, 2), None, site.world.now);
    site.world.apply(cancel);

    let restorable = [(site.volume("rows", 2).copy.id, "yesterday".to_owned())].into();
    assert_eq!(start(&mut site, 2, 3, &Facts { restorable, ..Facts::default() }).obstacles, []);
    assert_eq!(step(&site, 2), Step::Restore);
    let unrestored = Retirement { needs_restore: false, ..Retirement::of(node(&site, 2)).unwrap() };
    assert!(matches!(next_step(&site.world.state, node(&site, 2), &unrestored), Step::Stop(_)));
    site.world.record_heartbeat(2);
    site.run();
    assert!(matches!(step(&site, 2), Step::Stop(reason) if reason.contains("has returned")));
}

#[test]
fn the_last_manager_leaves_only_after_a_pinned_worker_has_its_vote() {
    let mut site = Site::new();
    for worker in [2, 3] {
        site.world.change_node(worker, |spec| spec.role = Some(Role::Worker));
    }
    site.run();
    start(&mut site, 1, 2, &Facts::default());
    let Step::Release(commands) = step(&site, 1) else { panic!("{:?}", step(&site, 1)) };
    assert!(commands.iter().all(|command| matches!(command, Command::UpdateNode { .. })));
    site.world.apply(commands);
    assert_eq!(node(&site, 1).spec.availability, Availability::Drain);
    assert!(matches!(step(&site, 1), Step::Wait(_)));
    site.run();
    assert_eq!(site.world.sessions.voters, [id(2)].into());
    assert_eq!(step(&site, 1), Step::Leave);
}

#[test]
fn an_input_that_only_the_node_has_cannot_move() {
    let mut site = Site::new();
    let mut spec = with("player", 1, &["/srv/media"]);
    Arc::make_mut(&mut spec.task).container.mounts[0].is_read_only = true;
    site.deploy(on(2, spec));
    for (holders, expected) in [(vec![2], vec!["bind mount /srv/media"]), (vec![2, 3], vec![])] {
        let mut facts = Facts::default();
        facts.files.paths.insert("/srv/media".to_owned(), holders.into_iter().map(id).collect());
        let plan = plan(&site.world.state, node(&site, 2), Some(node(&site, 3)), &facts).unwrap();
        assert_eq!(Vec::from_iter(plan.obstacles.iter().map(|kept| &kept.item)), expected);
    }
}

#[test]
fn a_successor_cannot_be_retired_while_it_takes_over() {
    let mut site = Site::new();
    start(&mut site, 2, 3, &Facts::default());
    let refusal = plan(&site.world.state, node(&site, 3), None, &Facts::default()).unwrap_err();
    assert!(refusal.contains("is taking over"), "{refusal}");
}

#[test]
fn a_mount_of_local_files_moves_only_if_it_is_a_stacks_directory() {
    let mut site = Site::new();
    site.deploy(on(2, with("db", 1, &["rows"])));
    site.put(2, "device").is_mount = true;
    let adopted = site.put(2, "adopted");
    adopted.is_mount = true;
    adopted.labels.insert(DIRECTORY_LABEL.to_owned(), "./data".to_owned());
    site.run();
    let plan = start(&mut site, 2, 3, &Facts::default());
    assert_eq!(Vec::from_iter(plan.obstacles.iter().map(|kept| &kept.item)), ["volume device"]);
    assert!(plan.steps.contains(&"Move volume adopted to pi-3".to_owned()), "{:?}", plan.steps);
}

#[test]
fn containers_and_trash_entries_that_the_plan_did_not_list_are_noticed() {
    let mut site = Site::new();
    let facts = |containers: &[&str], entry: &str| Facts {
        containers: containers.iter().map(ToString::to_string).collect(),
        trash: vec![Trashed { id: entry.to_owned(), is_layer: true }],
        ..Facts::default()
    };
    let retirement = start(&mut site, 2, 3, &facts(&["shell"], "listed")).retirement;
    assert_eq!(retirement.overlooked(&facts(&["shell"], "listed")), None);
    assert_eq!(retirement.overlooked(&facts(&["new"], "listed")).unwrap(), "container new");
    assert_eq!(retirement.overlooked(&facts(&[], "abc")).unwrap(), "trash entry abc");
    let accepting = Retirement { abandons_layers: true, ..retirement };
    assert_eq!(accepting.overlooked(&facts(&[], "abc")), None);
}

#[test]
fn the_plan_for_a_dead_node_names_a_service_that_no_other_node_can_run() {
    let mut site = Site::new();
    site.world.label(2, "stick", "zigbee");
    let mut hub = spec("hub", 1);
    let constraint = Constraint {
        attribute: "node.labels.stick".to_owned(),
        operator: ConstraintOperator::Equal,
        value: "zigbee".to_owned(),
    };
    Arc::make_mut(&mut hub.task).placement.constraints.push(constraint);
    site.deploy(hub);
    site.world.fail_node(2);
    site.world.converge();
    let items = |successor: Option<&Node>| {
        let plan = plan(&site.world.state, node(&site, 2), successor, &Facts::default()).unwrap();
        Vec::from_iter(plan.obstacles.into_iter().map(|obstacle| obstacle.item))
    };
    assert_eq!(items(None), ["service hub"]);
    assert_eq!(items(Some(node(&site, 3))), [""; 0]);
}

#[test]
fn the_checkpoint_of_an_update_that_ends_during_a_retirement_is_noticed() {
    let mut site = Site::new();
    let facts = |update: &str| Facts {
        checkpoints: [(update.to_owned(), "shop".to_owned())].into(),
        ..Facts::default()
    };
    let Plan { retirement, obstacles, .. } = start(&mut site, 2, 3, &facts("first"));
    assert_eq!(obstacles[0].item, "checkpoint of stack shop");
    assert_eq!(retirement.overlooked(&facts("first")), None);
    assert_eq!(retirement.overlooked(&facts("second")).unwrap(), "a checkpoint of stack shop");
}

#[test]
fn the_plan_names_the_backups_that_join_their_data_or_are_lost() {
    let mut site = Site::new();
    let mut notes = on(3, with("notes", 1, &["pages"]));
    notes.labels.insert(BACKUP_LABEL.to_owned(), "@daily".to_owned());
    notes.labels.insert(BACKUP_TARGET_LABEL.to_owned(), "pi-2/backups:".to_owned());
    site.deploy(notes);
    for (successor, is_on_share) in [(1, false), (3, true), (3, false)] {
        site.put(2, "backups").is_shared = is_on_share;
        site.run();
        let heir = Some(node(&site, successor));
        let steps = plan(&site.world.state, node(&site, 2), heir, &Facts::default()).unwrap().steps;
        let is_named = steps.iter().any(|step| step.starts_with("Leave pages without a backup"));
        assert_eq!(is_named, successor == 3 && !is_on_share, "{steps:?}");
    }
    site.world.fail_node(2);
    site.run();
    let Plan { retirement, steps, .. } = start(&mut site, 2, 1, &Facts::default());
    let steps = steps.join("\n");
    assert!(steps.contains("without the backups of pages that pi-2 stores"), "{steps}");
    assert!(steps.contains("any entries of the trash"), "{steps}");
    site.world.change_node(2, |spec| spec.role = Some(Role::Worker));
    site.run();
    site.world.apply(retirement.finish(&site.world.state, node(&site, 2)));
    assert_eq!(site.world.state.volumes().named("backups").count(), 0);
}

#[test]
fn a_shared_folder_that_stays_behind_shows_its_backup_and_then_is_a_problem() {
    let mut site = household();
    let restorable = [(site.volume(MEDIA, 2).copy.id, "yesterday".to_owned())].into();
    let obstacles = start(&mut site, 2, 3, &Facts { restorable, ..Facts::default() }).obstacles;
    let reason = |name: &str| {
        &obstacles.iter().find(|obstacle| obstacle.item.ends_with(name)).unwrap().reason
    };
    assert!(reason("Media").ends_with("(its newest backup is from yesterday)"));
    assert!(reason("Downloads").ends_with("(no backup of it can be chosen)"));

    site.destroy(2);
    let problems = problems::list(&site.world.state, site.world.now);
    let title = format!("Volume {MEDIA} is unavailable");
    assert!(problems.iter().any(|problem| problem.title == title), "{problems:?}");
}

#[test]
fn the_volume_of_an_idle_service_is_a_problem_once_its_node_has_left() {
    let mut site = Site::new();
    site.put(2, "rows");
    let db = site.deploy(with("db", 1, &["rows"]));
    site.world.scale(db, 0);
    site.run();
    let is_reported = |site: &Site| {
        let problems = problems::list(&site.world.state, site.world.now);
        problems.iter().any(|problem| problem.title == "Volume rows is unavailable")
    };
    assert!(!is_reported(&site));
    site.destroy(2);
    assert!(is_reported(&site));
    site.world.apply(vec![Command::RemoveService { id: db }]);
    assert!(!is_reported(&site));
}
