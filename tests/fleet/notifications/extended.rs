//! Lost nodes, elections, lost quorums and channels that fail.

use super::{
    Inbox, fail,
    inbox::{ADD_EMAIL, NTFY},
};
use crate::{dashboard::browse, project::Project};

const APPLICATIONS: [&str; 5] = ["photos", "vault", "music", "wiki", "lights"];

/// A message that is due arrives before that of a later problem, so this shows that none was due.
fn expect_nothing_more(project: &Project, inbox: &Inbox, texts: &[&str]) {
    fail(project, "marker");
    inbox.expect(&project.lab, &[texts, &["marker"]].concat());
}

fn leader(project: &Project) -> u8 {
    let mut leader = None;
    project.lab.wait("a node leads", || {
        leader = project.lab.leader(project.node);
        leader.is_some()
    });
    leader.unwrap()
}

/// `offset` counts from the leader. `verbs` are the lab's commands for the fault and its end.
fn lose_a_node(offset: u8, verbs: [&str; 2]) {
    let project = Project::new(3);
    let (lab, inbox) = (&project.lab, Inbox::start(&project.lab));
    let node = (leader(&project) - 1 + offset) % 3 + 1;
    for name in APPLICATIONS {
        let definition = format!(
            "services: {{app: {{image: busybox, restart: always, volumes: ['data:/data'], deploy: \
             {{placement: {{constraints: [node.hostname==board{node}]}}}}}}}}\nvolumes: {{data: }}\n"
        );
        project.write("app.yaml", &definition);
        project.run(&format!("bramble stack deploy -c app.yaml {name}"));
        lab.wait("it runs", || lab.running(1, &format!("{name}_app")) == [node]);
    }
    inbox.subscribe(&project, "15s");
    lab.bramble(&["lab", verbs[0], &node.to_string()]);
    let down = format!("Node board{node} is down");
    let text = inbox.expect(lab, &[&down])[0]["message"].to_string();
    assert!(APPLICATIONS.iter().all(|name| text.contains(name)), "{text}");
    lab.bramble(&["lab", verbs[1], &node.to_string()]);
    let both: [&str; 2] = [&down, &format!("Resolved: {down}")];
    inbox.expect(lab, &both);
    expect_nothing_more(&project, &inbox, &both);
}

#[tier::deep]
fn a_disconnected_node_with_five_applications_is_one_message_and_its_return_another() {
    lose_a_node(1, ["cut", "heal"]);
}

#[tier::deep]
fn a_dead_leader_with_five_applications_is_one_message_and_its_return_another() {
    lose_a_node(0, ["kill", "start"]);
}

fn elect(project: &Project) {
    let (lab, old) = (&project.lab, leader(project));
    lab.cut(old);
    lab.wait("another node leads", || lab.leader(old % 3 + 1).is_some_and(|new| new != old));
    lab.heal(old);
    lab.wait_until_ready();
}

#[tier::deep]
fn ten_elections_send_nothing_and_a_dead_channel_keeps_its_queue() {
    let project = Project::new(3);
    let (lab, mut inbox) = (&project.lab, Inbox::start(&project.lab));
    inbox.subscribe(&project, "20s");
    project.run(
        "bramble notify add email smtp://10.67.0.200:2025 --to hidden@example.org --name dead --no-test",
    );
    (0..10).for_each(|_| elect(&project));
    fail(&project, "web");
    let open = ["web", "Notifications"];
    inbox.expect(lab, &open);
    (0..10).for_each(|_| elect(&project));
    expect_nothing_more(&project, &inbox, &open);

    let output = project.run("bramble notify ls && cat ../?/log");
    assert!(output.contains("failed to notify dead: cannot reach the server"), "{output}");
    assert!(["hidden@", "sesame42", "/alerts"].iter().all(|secret| !output.contains(secret)));
    let missed = inbox.subjects(1025);
    inbox.start_mailpit(lab, 2025, None);
    lab.wait("the queue is delivered", || inbox.subjects(2025).len() >= 3);
    assert_eq!(inbox.subjects(2025)[..3], missed);
    assert_eq!(project.run("bramble notify ls --format '{{.Error}}'"), "");
}

fn lose_the_quorum(nodes: u8) {
    let project = Project::new(nodes);
    let (lab, inbox) = (&project.lab, Inbox::start(&project.lab));
    inbox.subscribe(&project, "15s");
    project.run("bramble settings set notify.ping-interval=1s");
    project.run(&format!("bramble notify add ping {NTFY}/alive/trigger"));
    lab.wait("pings repeat", || inbox.topic("alive").len() >= 5);
    // The leader survives if there are three managers, and otherwise the standby.
    let survivor = if nodes == 2 { 3 - leader(&project) } else { leader(&project) };
    let others = (1..=nodes).filter(|node| *node != survivor);
    others.clone().for_each(|node| lab.kill(node));
    let message = inbox.expect(lab, &[""]).remove(0);
    let link = format!("https://10.67.0.{survivor}:7443/#/problems/no_quorum%2Fcluster");
    assert_eq!(message["click"], link);
    let pings = inbox.topic("alive");
    assert!(
        pings.last().unwrap()["time"].as_u64().unwrap() + 15 < message["time"].as_u64().unwrap()
    );
    others.for_each(|node| lab.start(node));
    let both = [message["title"].as_str().unwrap(), "Resolved"];
    inbox.expect(lab, &both);
    expect_nothing_more(&project, &inbox, &both);
    assert!(inbox.topic("alive").len() > pings.len());
}

#[tier::deep]
fn the_last_manager_reports_the_lost_quorum_and_stops_pinging() {
    lose_the_quorum(3);
}

#[tier::deep]
fn the_standby_reports_the_loss_of_the_only_manager() {
    lose_the_quorum(2);
}

#[tier::deep]
fn only_a_valid_and_working_channel_is_stored() {
    let project = Project::new(1);
    let (lab, mut inbox) = (&project.lab, Inbox::start(&project.lab));
    inbox.start_mailpit(lab, 2025, None);
    inbox.start_mailpit(lab, 3025, Some("--smtp-require-tls"));
    for (arguments, error) in [
        ("ntfy http://HOST:2586", "a server and a topic"),
        ("ntfy http://me:hidden@HOST/a", "separately"),
        ("ntfy http://HOST:2586/a/hidden/c/d", "404"),
        ("ntfy http://HOST:2586/a --name 'a b'", "channel name"),
        ("ping HOST/hidden", "invalid URL"),
        ("ping http://HOST:9/hidden", "cannot reach the server"),
        ("ping http://HOST/$(seq -s- 5000)", "16384"),
        ("ping https://HOST --ca ../computer/key.pem", "invalid CA"),
        ("webhook http://HOST --template '[{{title}}]'", "expected JSON"),
        ("webhook http://HOST --template '[\"{{hidden}}\"]'", "invalid placeholder"),
        ("email smtp://HOST --to 'Me <hidden@example.org>'", "invalid email address"),
    ] {
        let line = format!("bramble notify add {}", arguments.replace("HOST", "10.67.0.200"));
        assert!(!project.refused(&line, error).contains("hidden"), "{line}");
    }
    let (wrong, ca) = (format!("echo wrong | {ADD_EMAIL}"), "--ca ../computer/ca.pem");
    project.refused(&format!("{wrong} smtp://10.67.0.200:1025"), "certificate");
    project.refused(&format!("{wrong} smtp://10.67.0.200:1025 {ca}"), "refused the login");
    project.refused(&format!("{wrong} smtp://10.67.0.200:2025"), "no STARTTLS");
    project.refused("bramble notify test", "there is no channel");

    let inside = "bramble notify add ntfy http://10.67.0.1:9/a --no-test 2>&1";
    assert!(project.run(inside).contains("runs on this cluster"));
    project.run(&format!("echo sesame42 | {ADD_EMAIL} smtps://10.67.0.200:3025 {ca}"));
    assert!(project.refused("bramble notify test", "test of ntfy failed").contains("email: sent"));
    assert_eq!(inbox.subjects(3025), ["Test from Bramble"; 2]);
    project.refused(&format!("bramble notify add ntfy {NTFY}/alerts"), "already exists");
    project.run(&format!("bramble notify add ntfy {NTFY}/alerts --replace"));
    project.run("bramble notify test ntfy && bramble notify rm ntfy email");
    assert_eq!(inbox.messages().len(), 2);
}

#[tier::deep]
fn the_dashboard_adds_tests_and_removes_channels() {
    let project = Project::new(1);
    let inbox = Inbox::start(&project.lab);
    browse(&project.lab, "notifications.py", &[]);
    let messages = inbox.expect(&project.lab, &["Test from Bramble"; 2]);
    assert_eq!(messages[1]["click"], "https://bramble.lan:7443/#/settings/notifications");
    assert_eq!(inbox.topic("hook")[0]["message"], r#"{"text": "Test from Bramble"}"#);
    assert_eq!(project.run("bramble notify ls -q"), "email\nntfy");
}
