//! The commands for health warnings. A lab cannot have most of their causes, such as a weak power
//! supply, so the planner gets the warnings directly, and its commands run in a lab that has the
//! objects which they name.

use std::collections::BTreeSet;

use bramble_cluster::{
    CertificateAuthority, Cluster, ClusterId, ClusterSpec, ClusterState, Command, Digest, Entry,
    JoinSecrets, NodeAdmission, NodeDescription, NodeId, NodeSpec, NodeState, Timestamp, Version,
};
use bramble_planner::problems::{
    self, About, CONDITIONS_LABEL, ClosedRoute, Onsets, Problem, RepositoryFault, Shortage, Source,
};

use super::remedies::show;
use crate::{notifications::Inbox, offsite::site::REPOSITORY, offsite::site::Site};

/// The problem of each source and of each condition.
pub(super) fn all() -> Vec<Problem> {
    let volume = || "shop_rows".to_owned();
    let stack = || "shop".to_owned();
    let mut conditions = vec![
        About::Volume(volume()),
        About::Backup(volume()),
        About::Unprotected(volume()),
        About::ShrunkBackup(volume()),
        About::StackBackup(stack()),
        About::StackUpdate(stack()),
        About::Certificate("shop.example".to_owned()),
        About::ExpiredCertificate("shop.example".to_owned()),
        About::UnmountedData { service: "shop_db".to_owned(), paths: Vec::new() },
        About::TrashedLayer("entry".to_owned()),
        About::RepairedFiles,
        About::FillingTarget { location: "backups:".to_owned(), is_share: false },
        About::Memory(Shortage::default()),
        About::Memory(Shortage { is_kill: true, ..Shortage::default() }),
        About::Route(ClosedRoute::default()),
    ];
    conditions.extend(RepositoryFault::ALL.map(|fault| About::Repository {
        volume: volume(),
        fault,
        is_share: false,
    }));
    let of_sources = Source::ALL.iter().map(|source| problem(*source, About::Source));
    let of_conditions = conditions.into_iter().map(|about| problem(Source::Backups, about));
    // These get their commands from a service in the cluster state.
    of_sources.chain(of_conditions).flatten().filter(|found| !found.remedies.is_empty()).collect()
}

#[tier::wide]
fn the_commands_for_health_warnings_work() {
    let disk = tempfile::tempdir().unwrap();
    let site = Site::new(2, disk.path());
    let project = &site.project;
    let inbox = Inbox::start(&project.lab);
    inbox.subscribe(project, "1h");
    let file = "services:
  db:
    image: busybox
    volumes: ['rows:/rows']
    deploy: {placement: {constraints: [node.hostname==board1]}}
volumes: {rows: {}}";
    project.write("compose.yml", file);
    project.run("bramble stack deploy -c compose.yml shop");
    project.run("bramble stack protect shop --no-replication --yes");
    project.run(&format!("bramble offsite enable {REPOSITORY} --key-file disk/key"));
    let remedies = all().into_iter().flat_map(|problem| problem.remedies);
    for command in BTreeSet::from_iter(remedies.map(|remedy| remedy.command)) {
        assert_ne!(show(project, &command), "", "`{command}` printed nothing");
    }
}

/// The problems of a cluster whose node `board1` has one warning.
fn problem(source: Source, about: About) -> Vec<Problem> {
    let id = NodeId::from_random(1);
    let at = Timestamp::default();
    let label = Onsets::default().label(id, at, [(source, about.warning("it failed".to_owned()))]);
    let description = NodeDescription {
        hostname: "board1".to_owned(),
        engine_labels: [(CONDITIONS_LABEL.to_owned(), label.unwrap())].into(),
        ..NodeDescription::default()
    };
    let key = Digest::from_bytes([1; 32]);
    let node = Box::new(NodeAdmission { id, spec: NodeSpec::default(), description, key });
    let cluster = Box::new(Cluster {
        id: ClusterId::from_random(1),
        bootstrap_node: id,
        version: Version(0),
        created_at: at,
        updated_at: at,
        spec: ClusterSpec::default(),
        authority: CertificateAuthority { certificate: Vec::new(), private_key: Vec::new() },
        join_secrets: JoinSecrets { worker: [0; 16], manager: [0; 16] },
        former_authorities: Vec::new(),
        unlock_key: None,
    });
    let mut state = ClusterState::default();
    let apply = |state: &mut ClusterState, command| {
        state.apply(&Entry { at, commands: vec![command] }).remove(0).unwrap();
    };
    apply(&mut state, Command::Bootstrap { cluster, node });
    let version = state.node(id).unwrap().version;
    let message = String::new();
    apply(&mut state, Command::SetNodeState { id, version, state: NodeState::Ready, message });
    problems::list(&state, at)
}
