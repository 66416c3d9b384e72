use bramble_cluster::{
    Command, OsRolloutCommand, OsStep,
    notifications::{MessageEvent, NotificationCommand::SetChannel},
    snapshot,
};
use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

use super::*;
use crate::{
    problems::{Consequence, no_quorum},
    world::{World, id},
};

const TICK: u64 = 10;

/// A cluster with a working channel and a dead one, and the default delays.
struct Site {
    world: World,
    announcer: Announcer,
    seconds: u64,
    is_settled: bool,
}

impl Site {
    fn new() -> Self {
        let mut world = World::new(1);
        world
            .apply(["phone", "dead"].map(|it| SetChannel(it.into(), Box::default()).into()).into());
        Self { world, announcer: Announcer::default(), seconds: 0, is_settled: true }
    }

    fn plan(&mut self, problems: &[Problem]) -> Option<NotificationCommand> {
        self.seconds += TICK;
        let (now, elapsed) = (Timestamp::default(), Duration::from_secs(self.seconds));
        let observed = Observation { state: &self.world.state, problems, now, elapsed };
        self.announcer.plan(observed, |_| self.is_settled)
    }

    /// Commits each plan twice, as after a lost response, and returns the delivered messages.
    fn tick(&mut self, problems: &[Problem]) -> Vec<Message> {
        let Some(command) = self.plan(problems) else { return Vec::new() };
        self.world.apply(vec![command.clone().into(), command.into()]);
        let sent: Vec<_> = self.world.state.notifications().queue("phone").cloned().collect();
        let dequeue = |it: &Message| NotificationCommand::Dequeue("phone".into(), it.id.clone());
        self.world.apply(sent.iter().map(dequeue).map(Command::from).collect());
        sent
    }

    fn titles(&mut self, seconds: u64, problems: &[Problem]) -> String {
        let sent = (0..seconds / TICK).flat_map(|_| self.tick(problems));
        sent.map(|message| message.title).collect::<Vec<_>>().join(", ")
    }

    fn elect(&mut self) {
        self.announcer = Announcer::default();
        self.world.state = snapshot::decode(&snapshot::encode(&self.world.state)).unwrap();
    }
}

fn problem(key: &str, consequences: &[&str]) -> Problem {
    let base = no_quorum(&ClusterState::default(), Timestamp::default(), &Default::default());
    let consequences = consequences.iter().map(|key| Consequence {
        key: (*key).into(),
        subject: base.subject.clone(),
        text: (*key).into(),
    });
    let (consequences, severity) = (consequences.collect(), Severity::Warning);
    Problem { key: key.into(), title: key.into(), severity, consequences, ..base }
}

#[test]
fn a_consequence_that_two_nodes_report_is_announced_once() {
    let mut cause = problem("node/1", &["backup/2/shop", "backup/3/shop", "service/web"]);
    for consequence in &mut cause.consequences[..2] {
        consequence.text = "Stack shop is not backed up".to_owned();
    }
    let body = messages::announcement(&cause).body;
    assert!(body.ends_with("\n\n- Stack shop is not backed up\n- service/web"), "{body:?}");
}

#[test]
fn a_cause_covers_its_consequences_until_it_is_resolved() {
    let (mut site, app) = (Site::new(), |name| [problem(name, &[])]);
    assert_eq!(site.titles(200, &app("old")), "old");
    assert_eq!(site.titles(900, &[problem("node", &["old", "slow"])]), "node");
    let remaining = [app("old"), app("slow")].concat();
    assert_eq!(site.titles(300, &remaining), "");
    assert_eq!(site.titles(10, &remaining), "Resolved: node, slow");
    site.is_settled = false;
    assert_eq!(site.titles(900, &[]), "");
}

#[test]
fn a_cause_in_an_unknown_state_stops_covering_and_runs_no_timer() {
    let mut site = Site { is_settled: false, ..Site::new() };
    assert_eq!(site.titles(200, &[problem("disk", &["web"])]), "disk");
    assert_eq!(site.titles(400, &[problem("web", &[])]), "web");
    assert!(!site.announcer.is_waiting());
}

#[test]
fn brief_and_planned_problems_are_not_announced_but_flapping_ones_are() {
    let (mut site, node) = (Site::new(), [problem("node", &[])]);
    assert_eq!(site.titles(900, &[Problem { is_planned: true, ..node[0].clone() }]), "");
    let mut flap = |down, up| -> String {
        (0..20).map(|_| site.titles(down, &node) + &site.titles(up, &[])).collect()
    };
    assert_eq!(flap(110, 60), "");
    assert_eq!(flap(40, 20), "node");
}

#[test]
fn a_problem_that_becomes_critical_is_announced_once_more() {
    let mut site = Site::new();
    let sent = [Severity::Warning, Severity::Critical, Severity::Warning, Severity::Critical]
        .map(|severity| site.titles(900, &[Problem { severity, ..problem("web", &[]) }]));
    assert_eq!(sent, ["web", "web", "", ""]);
}

#[test]
fn messages_and_queues_are_bounded() {
    let mut site = Site::new();
    let many: Vec<_> = (0..30).map(|key| problem(&format!("{key:€>99}"), &[])).collect();
    for _ in 0..30 {
        assert_eq!(site.titles(130, &many), "30 new problems");
        assert_eq!(site.titles(310, &[]), "Resolved: 30 problems");
    }
    let queue: Vec<_> = site.world.state.notifications().queue("dead").collect();
    assert_eq!(queue.len(), limits::QUEUED_NOTIFICATIONS);
    assert!(queue.iter().all(|message| message.title.len() + message.body.len() < 1_700));
}

#[test]
fn each_later_os_update_is_reported_once() {
    let mut site = Site::new();
    for (target, step, expected) in [
        ("1", OsStep::Finish, ""),
        ("2", OsStep::Stop, "The update to Bramble 2 failed"),
        ("3", OsStep::Finish, "Bramble was updated to 3"),
    ] {
        let start = OsRolloutCommand::Start { target: target.into(), nodes: [id(1)].into() };
        let end = OsRolloutCommand::Step { version: Default::default(), step, message: "".into() };
        site.world.apply([start, end].map(Command::OsRollout).into());
        assert_eq!(site.titles(20, &[]), expected);
        site.elect();
        assert_eq!(site.titles(20, &[]), "");
    }
}

#[test]
fn a_cluster_backup_restores_the_channels_without_their_messages() {
    let (mut site, mut new) = (Site::new(), World::new(1));
    assert_eq!(site.titles(200, &[problem("node", &[])]), "node");
    for step in site.world.state.backup(Timestamp::default()).unwrap().steps() {
        new.apply(vec![Command::Restore { id: 1, step }]);
    }
    let restored = new.state.notifications();
    assert_eq!(restored.channels, site.world.state.notifications().channels);
    assert!(restored.outbox.is_empty() && restored.ledger.problems.is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 128,
        rng_seed: RngSeed::Fixed(587),
        ..ProptestConfig::default()
    })]

    #[test]
    fn messages_alternate_and_converge_across_elections_and_lost_proposals(
        mut periods in vec((any::<[bool; 3]>(), 1..45_u32, 0..4_u8), 1..25),
    ) {
        let (mut site, mut problems) = (Site::new(), Vec::new());
        let (mut open, mut ids, mut last_seen) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
        periods.last_mut().unwrap().1 = 31;
        for (present, ticks, fault) in periods {
            let keys = ["a", "b", "c"].into_iter().zip(present).filter(|(_, it)| *it);
            problems = keys.map(|(key, _)| problem(key, &[])).collect();
            match fault {
                0 => site.elect(),
                1 => drop(site.plan(&problems)),
                _ => {}
            }
            for _ in 0..ticks {
                let sent = site.tick(&problems);
                last_seen.extend(problems.iter().map(|it| (it.key.clone(), site.seconds)));
                for Message { id, event, key, .. } in sent {
                    let quiet = site.seconds - last_seen[&key];
                    prop_assert!(ids.insert(id));
                    if event == MessageEvent::Resolved {
                        prop_assert!(quiet >= 300 && open.remove(&key));
                    } else {
                        prop_assert!(quiet == 0 && open.insert(key));
                    }
                }
            }
        }
        prop_assert!(open.iter().eq(problems.iter().map(|it| &it.key)));
        site.elect();
        prop_assert!((0..40).all(|_| site.plan(&problems).is_none()));
        prop_assert!(!site.announcer.is_waiting());
    }
}
