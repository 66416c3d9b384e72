//! What the household expects to work, and what must happen when it does not.

use std::{
    fmt::Write,
    net::Ipv4Addr,
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use super::{
    house::{FILMS_PORT, House, LANS, Node, Saved},
    servers::{NTFY_PORT, fetch},
};
use crate::{
    household::remedies::first_change,
    lifecycle::{model::UPLOADS, stack::VOLUMES, world::text},
};

/// How long a probe may fail without a problem that names it, or after the last remedy.
const TIMEOUT: Duration = Duration::from_secs(180);
/// How long the cluster may recover by itself, and a remedy may take effect, before the owner acts.
const GRACE_PERIOD: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

struct Probe {
    name: &'static str,
    passes: fn(&mut House) -> bool,
    /// A problem names the probe if it contains one of these.
    names: &'static [&'static str],
    /// Whether something is unplugged or stopped that it may need. No command can repair that.
    is_excused: fn(&House) -> bool,
}

const PROBES: [Probe; 5] = [
    Probe {
        name: "floating IP",
        passes: floating_ip_answers,
        names: &["floating IP", "shop_app", "shop_db"],
        is_excused: lacks_node,
    },
    Probe {
        name: "name",
        passes: name_answers,
        names: &["shop.local", "shop_app", "shop_db", "ingress proxy"],
        is_excused: lacks_node,
    },
    Probe { name: "port", passes: port_answers, names: &["films_player"], is_excused: lacks_disk },
    Probe {
        name: "backup",
        passes: backup_has_upload,
        names: &[
            "backups of shop",
            "shop is not backed up",
            "Backup target",
            "shop_app",
            "shop_db",
        ],
        is_excused: lacks_disk,
    },
    Probe {
        name: "notification",
        passes: notification_arrives,
        names: &["notification channel", "Notifications are not"],
        is_excused: |house| !house.ntfy.is_running(),
    },
];

impl House {
    /// Runs every probe and checks the data. Returns which probes a problem named, and how soon. While
    /// a fault keeps the application from working, the model keeps the rows for the next check.
    pub(super) fn check(&mut self) -> String {
        let mut reports = String::new();
        let mut is_serving = true;
        for probe in &PROBES {
            let outcome = self.pursue(probe);
            if let Some(delay) = outcome.named_after {
                write!(reports, "; {} named after {delay:.0?}", probe.name).unwrap();
            }
            is_serving &= outcome.has_passed || probe.name != "name";
        }
        let data = (is_serving && self.full.is_none()).then(|| {
            self.lab().wait("the application accepts an upload", || self.client.upload());
            self.lab().until("the application lists its photos", || self.client.list())
        });
        self.model.advance(self.client.acknowledged());
        if let Some(recovery) = self.recovery.take() {
            let switch = recovery.acknowledged..=recovery.acknowledged;
            self.model.rewind(&[recovery.rewind], &switch, false);
        }
        self.model.observe(data);
        reports
    }

    /// Runs a probe until it passes, with the remedies of the problems that name it. If it is
    /// excused, it is enough that a problem names it.
    fn pursue(&mut self, probe: &Probe) -> Outcome {
        let started = Instant::now();
        let mut acted = started;
        let mut named_after = None;
        let mut applied = Vec::new();
        while !(probe.passes)(self) {
            let mut problems = self.problems();
            problems.retain(|problem| {
                let printed = problem.to_string();
                probe.names.iter().any(|name| printed.contains(name))
            });
            if !problems.is_empty() {
                named_after.get_or_insert_with(|| started.elapsed());
                if (probe.is_excused)(self) {
                    return Outcome { has_passed: false, named_after };
                }
            }
            let command = problems.iter().find_map(remedy);
            if let Some(command) = command.filter(|command| !applied.contains(command))
                && acted.elapsed() >= GRACE_PERIOD
            {
                self.apply(&command);
                applied.push(command);
                acted = Instant::now();
            }
            assert!(
                acted.elapsed() < TIMEOUT,
                "the {} probe keeps failing after {applied:?}; these problems name it: {problems:#?}\n{}",
                probe.name,
                self.lab().diagnostics()
            );
            thread::sleep(POLL_INTERVAL);
        }
        Outcome { has_passed: true, named_after }
    }

    /// Follows the advice for a node that has died with data.
    pub(super) fn apply_remedy_for(&mut self, node: &Node) {
        let command = self.lab().until("a problem offers a remedy for the lost node", || {
            let problems = self.problems();
            let problem = problems.iter().find(|problem| problem["subject"]["name"] == node.name);
            problem.and_then(remedy)
        });
        self.run(&command);
    }

    fn apply(&mut self, command: &str) {
        let listed = self.run("bramble problems");
        // The cluster may have recovered since the probe failed.
        if !listed.contains(command) {
            return;
        }
        let output = self.run(command);
        if command.contains("unprotect") {
            assert_eq!(
                self.nodes.len(),
                1,
                "`{command}` gave up backups that another node can take"
            );
            self.is_protected = false;
        }
        let moved = output.split_once(&format!("{} -> ", self.films));
        let address = moved.and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
        self.films = address.unwrap_or(self.films);
    }

    fn problems(&self) -> Vec<Value> {
        let list = self.get("/bramble/problems");
        list.and_then(|list| list["problems"].as_array().cloned()).unwrap_or_default()
    }

    /// Waits until the cluster knows the addresses of the running nodes on the current LAN.
    pub(super) fn wait_for_addresses(&self) {
        self.lab().wait("the nodes have reported their addresses", || {
            let nodes = self.get("/nodes").unwrap_or_default().to_string();
            let address = |node: &Node| format!("\"{}\"", LANS[self.lan].node(node.slot));
            self.running().iter().all(|node| nodes.contains(&address(node)))
        });
    }

    fn lists_photos(&self, address: Ipv4Addr, port: u16) -> bool {
        let page = fetch(&self.home.computer, address, port, "shop.local", "/cgi-bin/app?list");
        page.is_some_and(|page| page.ends_with("\nok\n"))
    }
}

/// How the runs of a probe have ended.
struct Outcome {
    has_passed: bool,
    /// How long it had failed when a problem first named it.
    named_after: Option<Duration>,
}

/// The command of a problem's first remedy that changes something.
fn remedy(problem: &Value) -> Option<String> {
    Some(text(&problem["remedies"][first_change(problem)?]["command"]))
}

/// Without the registry, a task may lack its image.
const fn lacks_node(house: &House) -> bool {
    house.off.is_some() || house.full.is_some() || !house.registry.is_running()
}

const fn lacks_disk(house: &House) -> bool {
    lacks_node(house) || house.media.device.is_none()
}

fn floating_ip_answers(house: &mut House) -> bool {
    let swarm = house.get("/swarm").unwrap_or_default();
    let address = text(&swarm["Spec"]["SharedAddress"]).parse();
    address.is_ok_and(|address| house.lists_photos(address, 8080))
}

fn name_answers(house: &mut House) -> bool {
    house.avahi.address("shop.local").is_some_and(|address| house.lists_photos(address, 80))
}

fn port_answers(house: &mut House) -> bool {
    let page = fetch(&house.home.computer, house.films, FILMS_PORT, "films", "/");
    page.is_some_and(|page| page == "a film\n")
}

/// Runs the scheduled backup now, and looks for the newest upload in it.
fn backup_has_upload(house: &mut House) -> bool {
    if !house.is_protected {
        house.saved = None;
        return true;
    }
    if !house.client.upload() {
        return false;
    }
    let photo = house.client.files().pop().unwrap();
    let Ok(output) = house.try_run("bramble stack backup shop") else {
        thread::sleep(Duration::from_secs(2));
        return false;
    };
    let uploads = VOLUMES[UPLOADS];
    let newest = format!("$(bramble volume backups {uploads} --quiet | sort | tail -1)");
    let content =
        house.run(&format!("bramble volume files cat {uploads}:{photo} --backup {newest}"));
    assert!(content.contains(photo.trim_end_matches(".photo")), "{photo}: {content}");
    let is_target = |node: &&Node| output.contains(&format!(" {}/", node.name));
    let node = house.nodes.iter().find(is_target).unwrap_or(&house.media.node).clone();
    house.saved = Some(Saved { step: house.step_number(), node });
    true
}

fn notification_arrives(house: &mut House) -> bool {
    let count = |house: &House| {
        let computer = &house.home.computer;
        let messages =
            fetch(computer, Ipv4Addr::LOCALHOST, NTFY_PORT, "ntfy", "/alerts/json?poll=1");
        messages.unwrap_or_default().lines().count()
    };
    let before = count(house);
    house.try_run("bramble notify test").is_ok() && count(house) > before
}
