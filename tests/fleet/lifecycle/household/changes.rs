//! What happens in the house. A change to the cluster itself is left to the remedies where possible.

use std::{fs, net::Ipv4Addr, path::Path};

use super::house::{House, LANS, Node, PROTECT, Recovery, SLOTS};
use crate::{
    computer::ip,
    lifecycle::{
        model::{BOTH, Rewind, Source, Volume},
        stack::VOLUMES,
    },
};

pub(super) struct Change {
    pub(super) name: &'static str,
    /// Its relative frequency in seeded sequences. Repairs are frequent, so that outages are short.
    pub(super) weight: usize,
    /// If the change does not apply in the current state, it returns `None` before doing anything.
    pub(super) run: fn(&mut House) -> Option<()>,
}

pub(super) const CHANGES: &[Change] = &[
    Change { name: "add-node", weight: 6, run: add_node },
    Change { name: "retire-node", weight: 4, run: retire_node },
    Change { name: "lose-node", weight: 4, run: lose_node },
    Change { name: "power-off", weight: 2, run: power_off },
    Change { name: "stop-backup-target", weight: 2, run: stop_backup_target },
    Change { name: "power-on", weight: 14, run: power_on },
    Change { name: "renumber", weight: 3, run: renumber },
    Change { name: "unplug-disk", weight: 2, run: unplug_disk },
    Change { name: "plug-in-disk", weight: 12, run: plug_in_disk },
    Change { name: "fill-card", weight: 2, run: fill_card },
    Change { name: "clear-card", weight: 14, run: clear_card },
    Change { name: "stop-registry", weight: 2, run: stop_registry },
    Change { name: "start-registry", weight: 5, run: start_registry },
    Change { name: "stop-ntfy", weight: 2, run: stop_ntfy },
    Change { name: "start-ntfy", weight: 5, run: start_ntfy },
    Change { name: "protect", weight: 12, run: protect },
];

/// The changes that put everything right again, in an order in which each can apply.
pub(super) const REPAIRS: &str =
    "clear-card power-on plug-in-disk start-registry start-ntfy protect";

fn add_node(house: &mut House) -> Option<()> {
    let slot = SLOTS.into_iter().find(|slot| house.nodes.iter().all(|node| node.slot != *slot))?;
    house.full.is_none().then_some(())?;
    let name = format!("new{}-{slot}", house.step_number());
    let path = house.lab().directory().join(format!("{slot}/bramble.toml"));
    let settings = fs::read_to_string(&path).unwrap();
    let old = settings.lines().find(|line| line.starts_with("hostname")).unwrap();
    fs::write(path, settings.replace(old, &format!("hostname = '{name}'"))).unwrap();
    house.note(format!("# {name} is plugged in"));
    house.lab().start(slot);
    house.nodes.push(Node { slot, name });
    settle(house)
}

fn retire_node(house: &mut House) -> Option<()> {
    (house.nodes.len() > 1 && can_replace(house)).then_some(())?;
    let node = any_node(house);
    house.connect_avoiding(Some(&node));
    let successor = other_node(house, &node);
    if house.media.node == node {
        house.adopt_media(successor.clone());
    }
    let mut line = format!("bramble node retire {}", node.name);
    if house.random.percent(50) {
        line += &format!(" --to {}", successor.name);
    }
    // A restore leaves an entry in the trash, which the owner has to delete first.
    house.run("bramble trash ls --quiet | xargs -r bramble trash rm");
    house.run(&line);
    discard(house, &node);
    settle(house)
}

/// A node dies. If it has data, its backup is on another node.
fn lose_node(house: &mut House) -> Option<()> {
    (house.nodes.len() == SLOTS.len() && can_replace(house)).then_some(())?;
    let node = any_node(house);
    let lost = Vec::from_iter(BOTH.into_iter().filter(|volume| is_on(house, *volume, &node)));
    let saved = house.saved.as_ref().filter(|saved| saved.node != node).map(|saved| saved.step);
    (lost.is_empty() || saved.is_some()).then_some(())?;
    house.connect_avoiding(Some(&node));
    house.note(format!("# {} dies", node.name));
    house.lab().kill(node.slot);
    house.off = Some(node.clone());
    house.wait_for_nodes();
    if let Some(step) = saved.filter(|_| !lost.is_empty()) {
        let rewind = Rewind { volumes: lost, source: Source::Steps(step..=house.step_number()) };
        house.recovery = Some(Recovery { rewind, acknowledged: house.client.acknowledged() });
    }
    if house.media.node == node {
        let successor = other_node(house, &node);
        house.adopt_media(successor);
    }
    match house.recovery {
        Some(_) => house.apply_remedy_for(&node),
        // No probe fails, and the problem suggests a removal only after ten minutes.
        None => drop(house.run(&format!("bramble node retire {}", node.name))),
    }
    house.off = None;
    discard(house, &node);
    settle(house)
}

fn power_off(house: &mut House) -> Option<()> {
    let node = any_node(house);
    cut_power(house, node)
}

fn stop_backup_target(house: &mut House) -> Option<()> {
    let node = house.saved.as_ref()?.node.clone();
    cut_power(house, node)
}

fn power_on(house: &mut House) -> Option<()> {
    let node = house.off.take()?;
    house.lab().start(node.slot);
    settle(house)
}

/// The router is replaced, sometimes during a power cut.
fn renumber(house: &mut House) -> Option<()> {
    house.full.is_none().then_some(())?;
    let stopped = if house.random.percent(30) { house.running() } else { Vec::new() };
    stopped.iter().for_each(|node| house.lab().kill(node.slot));
    house.lan = (house.lan + 1) % LANS.len();
    let lan = LANS[house.lan];
    house.note(format!("# the computer is at {}; {} nodes restart", lan.computer(), stopped.len()));
    lease(&house.home.computer.network, lan.computer());
    for slot in SLOTS {
        lease(&house.lab().network(slot), lan.node(slot));
    }
    stopped.iter().for_each(|node| house.lab().start(node.slot));
    house.wait_for_addresses();
    settle(house)
}

/// A loop device cannot be removed while it is mounted, so its node loses power too.
fn unplug_disk(house: &mut House) -> Option<()> {
    can_replace(house).then_some(())?;
    let slot = house.media.node.slot;
    house.lab().kill(slot);
    house.media.unplug();
    house.lab().start(slot);
    settle(house)
}

fn plug_in_disk(house: &mut House) -> Option<()> {
    house.media.device.is_none().then(|| house.media.plug_in(&house.home))
}

fn fill_card(house: &mut House) -> Option<()> {
    (house.off.is_none() && house.full.is_none()).then_some(())?;
    let node = any_node(house);
    house.note(format!("# the card of {} is full", node.name));
    house.cards[usize::from(node.slot - 1)].fill(0);
    house.full = Some(node);
    Some(())
}

fn clear_card(house: &mut House) -> Option<()> {
    let node = house.full.take()?;
    house.cards[usize::from(node.slot - 1)].clear();
    settle(house)
}

fn stop_registry(house: &mut House) -> Option<()> {
    house.registry.is_running().then(|| house.registry.stop())
}

fn start_registry(house: &mut House) -> Option<()> {
    let home = &house.home;
    (!house.registry.is_running()).then(|| house.registry.start(&home.project.lab, &home.computer))
}

fn stop_ntfy(house: &mut House) -> Option<()> {
    house.ntfy.is_running().then(|| house.ntfy.stop())
}

fn start_ntfy(house: &mut House) -> Option<()> {
    let home = &house.home;
    (!house.ntfy.is_running()).then(|| house.ntfy.start(&home.project.lab, &home.computer))
}

/// A remedy has turned the backups off while the cluster had only one node.
fn protect(house: &mut House) -> Option<()> {
    (house.nodes.len() > 1 && can_replace(house) && !house.is_protected).then_some(())?;
    house.run(PROTECT);
    house.is_protected = true;
    Some(())
}

/// Whether the owner has no repair to do first.
const fn can_replace(house: &House) -> bool {
    house.off.is_none() && house.full.is_none() && house.media.device.is_some()
}

/// The quorum survives.
fn cut_power(house: &mut House, node: Node) -> Option<()> {
    let is_whole = house.nodes.len() == SLOTS.len() && house.off.is_none() && house.full.is_none();
    is_whole.then_some(())?;
    house.connect_avoiding(Some(&node));
    house.note(format!("# {} loses power", node.name));
    house.lab().kill(node.slot);
    house.off = Some(node);
    settle(house)
}

/// Takes a former member out of the house.
fn discard(house: &mut House, node: &Node) {
    house.lab().kill(node.slot);
    let card = &house.cards[usize::from(node.slot - 1)];
    card.wipe();
    fs::create_dir(house.lab().directory().join(format!("{}/data/paths", node.slot))).unwrap();
    house.nodes.retain(|other| other != node);
    house.saved.take_if(|saved| saved.node == *node);
}

#[expect(clippy::unnecessary_wraps, reason = "it ends a change that has applied")]
fn settle(house: &House) -> Option<()> {
    house.update_client();
    house.wait_for_nodes();
    Some(())
}

fn any_node(house: &mut House) -> Node {
    house.nodes[house.random.index(house.nodes.len())].clone()
}

fn other_node(house: &mut House, node: &Node) -> Node {
    let others = Vec::from_iter(house.nodes.iter().filter(|other| *other != node));
    house.random.pick(&others).clone()
}

fn is_on(house: &House, volume: Volume, node: &Node) -> bool {
    let copies = house.lab().until("the volumes are listed", || house.get("/bramble/volumes"));
    copies.as_array().unwrap().iter().any(|copy| {
        copy["Name"] == VOLUMES[volume]
            && copy["Hostname"] == node.name
            && copy["Status"] == "ready"
    })
}

fn lease(network: &Path, address: Ipv4Addr) {
    ip(network, &["-4", "address", "flush", "dev", "eth0"]);
    ip(network, &["address", "add", &format!("{address}/24"), "dev", "eth0"]);
}
