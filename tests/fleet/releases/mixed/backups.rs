//! Backups before, during and after an upgrade from a release without repositories.

use std::{collections::BTreeMap, fs};

use bramble_cluster::BackupFormat;
use serde_json::{Value, json};

use super::Cluster;
use crate::{
    lab::Lab,
    releases::{
        release::Release,
        workload::{exec, load_image},
    },
    target_directory::TargetDirectory,
};

const SCHEDULE: &str = "@monthly";
/// More than the test and the schedules write.
const KEEP: usize = 30;
/// The node that is updated last.
const OLD: u8 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    Policy,
    /// Labels that request a repository.
    Format,
    Labels,
}

struct Application {
    stack: String,
    rule: Rule,
    target: u8,
    backups: Vec<Backup>,
}

struct Backup {
    name: String,
    /// The volume's part of it.
    file: String,
    text: &'static str,
}

#[tier::release]
fn archives_are_written_until_the_last_node_is_updated() {
    let previous = Release::of_format(2);
    let current = Release::current();
    let cluster = Cluster { lab: previous.cluster(3), journals: BTreeMap::new() };
    let lab = &cluster.lab;
    load_image(lab, "journal");
    let mut applications = vec![Application::deploy(lab, &previous, Rule::Labels, 1, 2)];
    for rule in [Rule::Policy, Rule::Format] {
        for (source, target) in [(OLD, 2), (2, OLD), (2, 1)] {
            applications.push(Application::deploy(lab, &previous, rule, source, target));
        }
    }
    write_archives(lab, &previous, &mut applications, "old release");

    for node in [1, 2] {
        current.restart(lab, node);
        lab.wait_until_ready();
    }
    cluster.elect(OLD);
    write_archives(lab, &current, &mut applications, "old leader");
    cluster.elect(1);
    applications.push(Application::deploy(lab, &current, Rule::Policy, 1, 2));
    write_archives(lab, &current, &mut applications, "new leader");

    current.restart(lab, OLD);
    write_pages(lab, &applications, "new release");
    for application in &mut applications {
        let format = match application.rule {
            Rule::Policy | Rule::Format => BackupFormat::Repository,
            Rule::Labels => BackupFormat::Archive,
        };
        application.assert_rule(lab, format);
        let file = application.back_up(lab, &current, "new release");
        TargetDirectory::on(lab, application.target).assert_format(&file, format);
        application.assert_all_restore(lab);
    }
}

fn write_archives(lab: &Lab, cli: &Release, applications: &mut [Application], text: &'static str) {
    write_pages(lab, applications, text);
    for application in applications {
        // A single volume's backup takes another route than a stack's.
        cli.run(lab, &format!("volume backup {}_data --now", application.stack));
        let file = application.back_up(lab, cli, text);
        let target = TargetDirectory::on(lab, application.target);
        target.assert_format(&file, BackupFormat::Archive);
        assert!(!target.repository_of(&file).exists(), "{text}: {file} has a repository");
    }
}

/// Also waits until the cluster has recovered from a restart or an election.
fn write_pages(lab: &Lab, applications: &[Application], text: &str) {
    lab.wait_until_ready();
    for Application { stack, .. } in applications {
        exec(lab, &format!("{stack}_app"), &format!("echo {stack} {text} >/data/page"));
    }
    for node in 1..=lab.nodes {
        lab.wait("every node responds", || {
            let list = lab.get(node, "/bramble/backups/files").unwrap_or_default();
            list["Warnings"].as_array().is_some_and(Vec::is_empty)
        });
    }
}

impl Application {
    fn deploy(lab: &Lab, cli: &Release, rule: Rule, source: u8, target: u8) -> Self {
        let stack = format!("{rule:?}{source}to{target}").to_lowercase();
        let location = format!("board{target}/backups:");
        let mut labels = json!({});
        if rule != Rule::Policy {
            labels["bramble.backup"] = json!(SCHEDULE);
            labels["bramble.backup.to"] = json!(location);
            labels["bramble.backup.keep"] = json!(KEEP.to_string());
        }
        if rule == Rule::Format {
            labels["bramble.backup.format"] = json!("repository");
        }
        let placement = json!({ "constraints": [format!("node.hostname==board{source}")] });
        let service = json!({
            "image": "journal",
            "restart": "always",
            "volumes": ["/bin/busybox:/busybox:ro", "data:/data"],
            "deploy": { "labels": labels, "placement": placement },
        });
        let compose = json!({ "services": { "app": service }, "volumes": { "data": {} } });
        let file = lab.directory().join("compose.yaml");
        fs::write(&file, compose.to_string()).unwrap();
        cli.run(lab, &format!("stack deploy -c {} {stack}", file.display()));
        if rule == Rule::Policy {
            let options = format!("--schedule {SCHEDULE} --keep {KEEP} --to {location}");
            cli.run(lab, &format!("stack protect {stack} --yes --no-replication {options}"));
        }
        Self { stack, rule, target, backups: Vec::new() }
    }

    /// Backs up the stack, and returns the backup of its volume.
    fn back_up(&mut self, lab: &Lab, cli: &Release, text: &'static str) -> String {
        let output = cli.run(lab, &format!("stack backup {}", self.stack));
        let name = output.lines().last().expect("the backup's name").to_owned();
        let list = lab.get(1, &format!("/bramble/stack-backups?stack={}", self.stack)).unwrap();
        let backup = named(&list["Backups"], &name);
        let file = backup["Volumes"][0]["File"].as_str().expect("the backup is listed").to_owned();
        self.backups.push(Backup { name, file: file.clone(), text });
        file
    }

    fn assert_rule(&self, lab: &Lab, format: BackupFormat) {
        let mut rule = Value::Null;
        lab.wait(&format!("{} has the format {format}", self.stack), || {
            let status = lab.get(1, "/bramble/protection").unwrap_or_default();
            rule = named(&status["Applications"], &self.stack)["Backups"][0].clone();
            rule["Format"] == format.to_string().as_str()
        });
        assert_eq!(rule["Schedule"], SCHEDULE, "{rule}");
        assert_eq!(rule["Retention"], KEEP.to_string(), "{rule}");
    }

    fn assert_all_restore(&self, lab: &Lab) {
        let stack = &self.stack;
        let list = lab.get(1, "/bramble/backups/files").unwrap().to_string();
        for Backup { name, file, text } in &self.backups {
            assert!(list.contains(file), "{file} is no longer listed: {list}");
            lab.bramble(&["stack", "restore", stack, "--overwrite", "--backup", name]);
            let page = exec(lab, &format!("{stack}_app"), "/busybox cat /data/page");
            assert_eq!(page, format!("{stack} {text}\n"));
        }
    }
}

/// The object with this name, or null.
fn named(objects: &Value, name: &str) -> Value {
    let mut objects = objects.as_array().into_iter().flatten();
    objects.find(|object| object["Name"] == name).cloned().unwrap_or_default()
}
