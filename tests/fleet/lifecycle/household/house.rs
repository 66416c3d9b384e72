//! The lab of one sequence: what is plugged in and switched on, and the owner's terminal.

use std::{
    fs::{self, File},
    net::Ipv4Addr,
    sync::Arc,
    thread,
    time::Duration,
};

use bramble_simulation::Random;
use bramble_tests::figures;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::servers::{NTFY_PORT, REGISTRY_PORT, Server};
use crate::{
    adopted_disks::plug_in,
    disks::Disk,
    household::remedies::at_terminal,
    images,
    ingress::{avahi::Avahi, fixture::Home},
    lab::Lab,
    lifecycle::{
        client::Client,
        model::{Model, Rewind},
        stack::{Layout, Revision, Storage},
    },
};

/// The places of nodes in the lab. A new node takes an empty one.
pub(super) const SLOTS: [u8; 3] = [1, 2, 3];
/// The routers, in the order in which they replace each other.
pub(super) const LANS: [Lan; 3] = [
    Lan { network: [10, 67, 0], first: 1 },
    Lan { network: [192, 168, 50], first: 21 },
    Lan { network: [172, 20, 5], first: 101 },
];
pub(super) const PROTECT: &str =
    "bramble stack protect shop --no-replication --schedule @yearly -y";
pub(super) const FILMS_PORT: u16 = 8099;
const CARD_MEBIBYTES: u64 = 1500;

/// A /24 subnet, and the last byte of the address that its router leases first.
#[derive(Clone, Copy)]
pub(super) struct Lan {
    network: [u8; 3],
    first: u8,
}

/// A member of the cluster.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) slot: u8,
    pub(super) name: String,
}

/// The USB disk with the films.
pub(super) struct Media {
    pub(super) node: Node,
    /// The name of its device while it is plugged in.
    pub(super) device: Option<String>,
    open: Option<File>,
}

/// The newest backup that a probe has made.
pub(super) struct Saved {
    pub(super) step: usize,
    pub(super) node: Node,
}

/// A restore of lost volumes, and the number of uploads before the loss.
pub(super) struct Recovery {
    pub(super) rewind: Rewind,
    pub(super) acknowledged: usize,
}

pub(super) struct House {
    pub(super) avahi: Avahi,
    pub(super) registry: Server,
    pub(super) ntfy: Server,
    pub(super) home: Home,
    pub(super) cards: Vec<Disk>,
    pub(super) media: Media,
    pub(super) nodes: Vec<Node>,
    /// The node without power.
    pub(super) off: Option<Node>,
    /// The node whose card is full.
    pub(super) full: Option<Node>,
    /// An index into [`LANS`].
    pub(super) lan: usize,
    /// The address on which the films are published, as the cluster last printed it.
    pub(super) films: Ipv4Addr,
    pub(super) client: Arc<Client>,
    pub(super) model: Model,
    /// Whether the application has a backup policy.
    pub(super) is_protected: bool,
    pub(super) saved: Option<Saved>,
    pub(super) recovery: Option<Recovery>,
    pub(super) random: Random,
    pub(super) seed: u64,
    sequence: Vec<&'static str>,
    transcript: Vec<String>,
    _files: TempDir,
}

impl Lan {
    pub(super) const fn node(self, slot: u8) -> Ipv4Addr {
        self.host(self.first + slot - 1)
    }

    pub(super) const fn computer(self) -> Ipv4Addr {
        self.host(200)
    }

    const fn host(self, last: u8) -> Ipv4Addr {
        Ipv4Addr::new(self.network[0], self.network[1], self.network[2], last)
    }
}

impl Media {
    pub(super) fn plug_in(&mut self, home: &Home) {
        let (device, open) = plug_in(&home.project, "disk/media");
        self.device = Some(device);
        self.open = Some(open);
    }

    /// The device disappears once its node has lost power.
    pub(super) fn unplug(&mut self) {
        self.device = None;
        self.open = None;
    }
}

impl House {
    pub(super) fn new(seed: u64) -> Self {
        let files = tempfile::tempdir().unwrap();
        let home = Home::new(3);
        let lab = &home.project.lab;
        home.project.run(&format!("ln -s {} disk", files.path().display()));
        let registries = LANS.map(|lan| format!("{}:{REGISTRY_PORT}", lan.computer()));
        let cards = SLOTS.map(|slot| {
            let path = lab.directory().join(format!("{slot}/bramble.toml"));
            let settings = fs::read_to_string(&path).unwrap();
            let images = format!("[images]\ninsecure_registries = {registries:?}");
            fs::write(path, format!("{settings}\n{images}\n")).unwrap();
            Disk::attach(lab, slot, CARD_MEBIBYTES)
        });
        lab.wait_until_ready();
        images::write(&images::postgres(), "postgres", files.path());
        images::write(&images::app(), "app", files.path());
        let nodes = SLOTS.map(|slot| Node { slot, name: format!("board{slot}") });
        let mut house = Self {
            avahi: Avahi::start(&home, "laptop"),
            registry: Server::registry(&home.computer, files.path()),
            ntfy: Server::ntfy(),
            cards: cards.into(),
            media: Media { node: nodes[1].clone(), device: None, open: None },
            nodes: nodes.into(),
            off: None,
            full: None,
            lan: 0,
            films: LANS[0].node(3),
            client: Arc::new(Client::new(&home.computer.network)),
            model: Model::new(),
            is_protected: true,
            saved: None,
            recovery: None,
            random: Random::new(seed),
            seed,
            sequence: Vec::new(),
            transcript: Vec::new(),
            home,
            _files: files,
        };
        house.start_servers();
        house.deploy();
        house.begin_step("");
        house.check();
        house
    }

    fn start_servers(&mut self) {
        let Home { project, computer } = &self.home;
        self.registry.start(&project.lab, computer);
        self.ntfy.start(&project.lab, computer);
        for name in ["postgres", "app"] {
            project.run(&format!(
                "nsenter --net={} skopeo --insecure-policy copy --dest-tls-verify=false \
                 oci-archive:disk/{name}.tar docker://127.0.0.1:{REGISTRY_PORT}/{name}",
                computer.network.display()
            ));
        }
    }

    fn deploy(&mut self) {
        self.run("mkfs.ext4 -q disk/media 600m");
        self.media.plug_in(&self.home);
        self.adopt_media(self.media.node.clone());
        self.home.floating_ip_holder();
        let computer = LANS[0].computer();
        let image = |name| format!("{computer}:{REGISTRY_PORT}/{name}");
        let layout = Layout { has_dumps: false, is_shared: false, storage: Storage::Repositories };
        let mut shop = Revision { has_worker: false, ..Revision::FIRST }.compose(layout);
        shop["services"]["db"]["image"] = json!(image("postgres"));
        shop["services"]["db"]["deploy"]["labels"] = json!({});
        shop["services"]["app"]["image"] = json!(image("app"));
        shop["services"]["app"]["deploy"]["labels"] = json!({"bramble.ingress": "shop.local:8000"});
        let films = json!({"services": {"player": {
            "image": image("app"),
            "command": "sh -c 'httpd -f -p 8000 -h /films'",
            "ports": [format!("{}:{FILMS_PORT}:8000", self.films)],
            "volumes": ["/mnt/media/films:/films"],
        }}});
        for (name, file) in [("shop", shop), ("films", films)] {
            self.home.project.write(&format!("{name}/compose.yaml"), &file.to_string());
            self.run(&format!("bramble stack deploy -c {name}/compose.yaml {name}"));
        }
        self.run("bramble exec films_player sh -c 'echo a film > /films/index.html'");
        self.run(&format!("bramble notify add ntfy http://{computer}:{NTFY_PORT}/alerts"));
        self.run(PROTECT);
    }

    /// Connects the disk to a node.
    pub(super) fn adopt_media(&mut self, node: Node) {
        let device = self.media.device.clone().unwrap();
        self.run(&format!("bramble disk adopt media {} {device}", node.name));
        self.media.node = node;
    }

    pub(super) fn begin_step(&mut self, name: &'static str) {
        self.sequence.push(name);
        let number = self.step_number();
        // A step's choices depend only on its position, so the printed sequence repeats them.
        self.random = Random::new(Random::new(self.seed).next_u64() ^ number as u64);
        self.note(format!("# {number}: {name}"));
        self.connect_avoiding(None);
    }

    pub(super) fn cancel_step(&mut self) {
        self.sequence.pop();
        self.transcript.pop();
    }

    /// Step 1 is the setup.
    pub(super) const fn step_number(&self) -> usize {
        self.sequence.len()
    }

    /// The members that have power.
    pub(super) fn running(&self) -> Vec<Node> {
        self.nodes.iter().filter(|node| self.off.as_ref() != Some(node)).cloned().collect()
    }

    /// Points the terminal at a running node.
    pub(super) fn connect_avoiding(&mut self, avoided: Option<&Node>) {
        let mut nodes = self.running();
        nodes.retain(|node| Some(node) != avoided);
        self.home.project.node = nodes[self.random.index(nodes.len())].slot;
    }

    /// Gives the client the addresses of the running nodes.
    pub(super) fn update_client(&self) {
        let addresses = self.running().into_iter().map(|node| LANS[self.lan].node(node.slot));
        self.client.use_addresses(addresses.collect());
    }

    pub(super) const fn lab(&self) -> &Lab {
        &self.home.project.lab
    }

    pub(super) fn note(&mut self, line: String) {
        // A failing probe repeats its command.
        if !self.transcript.iter().rev().take(2).any(|earlier| *earlier == line) {
            self.transcript.push(line);
        }
    }

    /// Runs a command that must succeed, and returns all that it printed.
    #[track_caller]
    pub(super) fn run(&mut self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|output| panic!("`{line}` failed: {output}"))
    }

    /// Runs a command at a terminal, and confirms any prompt.
    pub(super) fn try_run(&mut self, line: &str) -> Result<String, String> {
        self.note(format!("{}$ {line}", self.home.project.node));
        at_terminal(&self.home.project, line).inspect_err(|printed| {
            self.note(format!("  {}", printed.lines().last().unwrap_or_default()));
        })
    }

    pub(super) fn get(&self, path: &str) -> Option<Value> {
        self.lab().get(self.home.project.node, path)
    }

    /// Waits until each running node lists exactly the running nodes as ready, and as many as
    /// possible vote.
    pub(super) fn wait_for_nodes(&self) {
        let running = self.running();
        let voters = if self.nodes.len() == SLOTS.len() { running.len() } else { 1 };
        let agrees = |observer: &Node| {
            let Some(Value::Array(nodes)) = self.lab().get(observer.slot, "/nodes") else {
                return false;
            };
            let count = |test: fn(&Value) -> bool| nodes.iter().filter(|node| test(node)).count();
            nodes.len() == self.nodes.len()
                && count(|node| node["Status"]["State"] == "ready") == running.len()
                && count(|node| node["ManagerStatus"]["Reachability"] == "reachable") == voters
                && count(|node| node["ManagerStatus"]["Leader"] == true) == 1
        };
        self.lab().wait("the nodes agree on the members", || running.iter().all(agrees));
    }
}

impl Drop for House {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        let status = "exec 2>&1; bramble node ls; bramble service ls; bramble volume ls; \
                      bramble protection ls; bramble problems";
        println!(
            "{}\n{}\nto repeat: tests/run household --seed {} --sequence '{}'",
            self.transcript.join("\n"),
            String::from_utf8_lossy(&self.home.project.shell(status).stdout),
            self.seed,
            self.sequence.join(" ").trim()
        );
        let seconds = figures::length("BRAMBLE_HOUSEHOLD_HOLD", 0);
        if seconds > 0 {
            println!("the lab stays up for {seconds} s in {}", self.lab().directory().display());
            thread::sleep(Duration::from_secs(seconds));
        }
    }
}
