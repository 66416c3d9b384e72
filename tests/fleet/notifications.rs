//! Notifications, as ntfy and Mailpit receive them. An ntfy topic also records webhooks and pings.

mod extended;
mod inbox;

use serde_json::Value;

pub(crate) use self::inbox::Inbox;
use self::inbox::NTFY;
use crate::project::Project;

/// Creates a service with a lasting problem.
fn fail(project: &Project, name: &str) {
    project.run(&format!(
        "bramble service create -d --name {name} --restart-condition none busybox false"
    ));
}

#[tier::core]
fn a_problem_and_its_end_reach_every_channel() {
    let project = Project::new(1);
    let (lab, inbox) = (&project.lab, Inbox::start(&project.lab));
    inbox.subscribe(&project, "1s");
    project.run(&format!("bramble notify add webhook {NTFY}/hook"));
    let wrong = format!("bramble notify add webhook {NTFY}/a/hidden/c/d --name wrong");
    assert!(!project.refused(&wrong, "page not found").contains("hidden"));
    fail(&project, "web");
    let link = inbox.expect(lab, &["web"])[0]["click"].as_str().unwrap().to_owned();
    project.run("docker service rm web");
    inbox.expect(lab, &["web", "Resolved"]);

    assert!(link.starts_with("https://bramble.local:7443/#/problems/service%2F"), "{link}");
    let mail = inbox.mailpit(1025, "message/latest").unwrap();
    assert!(mail["Text"].as_str().unwrap().contains(&link), "{mail}");
    lab.wait("the webhook has all three", || inbox.topic("hook").len() == 3);
    let body = |it: &Value| serde_json::from_str(it["message"].as_str().unwrap()).unwrap();
    let bodies: Vec<Value> = inbox.topic("hook").iter().map(body).collect();
    assert!(bodies.iter().map(|it| &it["event"]).eq(["test", "problem", "resolved"]), "{bodies:?}");
    assert_eq!(bodies[1]["url"], link);
}
