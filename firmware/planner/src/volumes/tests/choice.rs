use bramble_cluster::{
    BackupName, Command, Entry, STACK_LABEL, ServiceId, VolumeCommand, VolumeId,
};

use super::{Site, with};
use crate::{
    backup::Lineage,
    problems::{self, Problem},
    volumes::{choice::Choice, plan_move},
    world::id,
};

const VOLUMES: [&str; 4] = ["config", "files", "rows", "notes"];

/// Node 2 returns after its volumes were restored on node 3. The first two services are one stack.
fn returned() -> (Site, [ServiceId; 3]) {
    let mut site = Site::new();
    let lost = VOLUMES.map(|name| site.put(2, name).id);
    let mut specs = [
        with("app", 1, &["config", "files"]),
        with("db", 1, &["rows"]),
        with("wiki", 1, &["notes"]),
    ];
    for spec in &mut specs[..2] {
        spec.labels.insert(STACK_LABEL.to_owned(), "share".to_owned());
    }
    let services = specs.map(|spec| site.deploy(spec));
    site.world.fail_node(2);
    site.run();
    for (name, lost) in VOLUMES.into_iter().zip(lost) {
        let backup =
            BackupName::parse(&format!("{name}-19700101T000001Z-{lost}-1.tar.zst")).unwrap();
        let copy = site.put(3, name);
        Lineage::extend(&mut copy.labels, Some(lost), Some(&backup));
        let restored = copy.id;
        site.run();
        site.command(VolumeCommand::Use { id: restored, replaces: Some(lost) });
    }
    assert!(raised(&site).is_empty());
    site.world.record_heartbeat(2);
    site.run();
    assert_eq!(services.map(|service| site.nodes(service)), [[3], [3], [3]]);
    (site, services)
}

fn raised(site: &Site) -> Vec<Problem> {
    let mut all = problems::list(&site.world.state, site.world.now);
    all.retain(|problem| problem.kind == problems::ProblemKind::NewerData);
    all
}

fn subjects(site: &Site) -> Vec<String> {
    raised(site).into_iter().map(|problem| problem.subject.name).collect()
}

fn choice(site: &Site, node: u128) -> Choice<'_> {
    Choice::of(&site.world.state, site.volume("files", node)).unwrap()
}

#[test]
fn a_returned_node_raises_one_problem_for_each_application_with_both_times() {
    let (site, _) = returned();
    assert_eq!(subjects(&site), ["share", "wiki"]);
    let problem = raised(&site).remove(0);
    let divergence = site.volume("files", 2).divergence.unwrap();
    assert!(divergence.offline_at < divergence.replaced_at);
    let offline = site.world.state.settings().local_time(divergence.offline_at);
    for text in ["(config, files, rows)", "backup of 1970-01-01 00:00:01 UTC", offline.as_str()] {
        assert!(problem.cause.contains(text), "{}", problem.cause);
    }
    assert_eq!(problem.remedies[0].command, "bramble volume use config --all --node pi-2");
    assert_eq!(problem.remedies[1].command, "bramble volume dismiss config --node pi-2");
}

#[test]
fn an_application_switches_to_its_returned_copies_and_back() {
    let (mut site, services) = returned();
    for node in [2, 3] {
        let command = choice(&site, node).switch();
        site.command(command);
        assert_eq!(services.map(|service| site.nodes(service)), [[node], [node], [3]]);
        assert_eq!(subjects(&site), ["wiki"]);
    }
}

#[test]
fn dismissed_copies_end_the_problem_and_stay_available() {
    let (mut site, services) = returned();
    let command = choice(&site, 2).dismiss();
    site.command(command);
    assert_eq!(subjects(&site), ["wiki"]);
    assert_eq!(services.map(|service| site.nodes(service)), [[3], [3], [3]]);
    assert_eq!(choice(&site, 2).names(), ["config", "files", "rows"]);
}

#[test]
fn a_switch_that_fails_for_one_copy_changes_none() {
    let (mut site, _) = returned();
    let VolumeCommand::UseAll(mut switches) = choice(&site, 2).switch() else { panic!() };
    *switches.values_mut().next_back().unwrap() = VolumeId::from_random(1);
    let before = site.world.state.volumes().clone();
    let commands = vec![Command::Volume(VolumeCommand::UseAll(switches))];
    let outcomes = site.world.state.apply(&Entry { at: site.world.now, commands });
    assert!(outcomes[0].is_err());
    assert_eq!(*site.world.state.volumes(), before);
}

#[test]
fn the_advice_after_switching_one_volume_keeps_the_newer_copy_of_the_other() {
    for (switched, left) in [("config", "files"), ("files", "config")] {
        let (mut site, services) = returned();
        site.command(VolumeCommand::Use { id: site.volume(switched, 2).copy.id, replaces: None });
        let advice = format!("with `bramble volume use {left} --node pi-2`");
        site.assert_says(services[0], &advice);
        let state = &site.world.state;
        let refusal = plan_move(state, site.volume(left, 3), state.node(id(2)).unwrap());
        assert!(refusal.unwrap_err().to_string().contains(&advice));
    }
}
