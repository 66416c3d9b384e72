//! A household replaces its only board, and then its router. The machines are PCs, because the
//! PostgreSQL is this host's.

#[expect(dead_code, reason = "the fleet tests use the other images")]
#[path = "../fleet/images.rs"]
mod programs;

use std::{
    collections::BTreeSet,
    fs,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use serde_json::Value;

use crate::{
    command::{all_output, test_input, wait_every},
    computer::Computer,
    dhcp::NETWORK,
    machine::{API_READY, BOOT, Machine, Model, Settings},
    segment::Segment,
};

/// The application's usual command reconnects without a pause, which starves an emulated database.
const STACK: &str = "services:
  db: {image: postgres, volumes: ['rows:/var/lib/postgresql/data']}
  app:
    image: app
    environment: {PGHOST: db, PGUSER: postgres}
    ports: ['8080:8000']
    volumes: ['uploads:/uploads']
    command:
      - sh
      - -c
      - until psql -c 'create table if not exists users (name text);
        create table if not exists photos (name text)'; do sleep 10; done;
        exec httpd -f -p 8000 -h /www
volumes: {rows: {}, uploads: {}}";
const NEW_LAN: &str = "192.168.77";
/// A request costs an emulated machine seconds, so more frequent ones would starve it.
const REQUEST_INTERVAL: Duration = Duration::from_secs(5);
/// An emulated `initdb` takes about four minutes.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The owner's computer.
struct Owner {
    computer: Computer,
    /// The address of the node that the CLI uses.
    node: String,
    /// The floating IP, at which the application is used.
    application: String,
}

#[tier::deep]
fn a_protected_database_moves_to_a_new_board_and_a_new_subnet_with_every_row() {
    let mut segment = Segment::new();
    let mut old = start(&segment, 1, "old");
    let computer = Computer::new(&segment);
    computer.claim_and_log_in("https://bramble.local");
    let mut owner = Owner { computer, node: old.address(), application: format!("{NETWORK}.50") };
    owner.deploy();
    let mut rows = owner.upload_during(0, || drop(owner.run("stack backup shop")));

    let new = start(&segment, 2, "new");
    owner.await_output("node ls --format {{.Status}}", "Ready\nReady");
    owner.node = new.address();
    owner.await_output("node ls", "old");
    rows.extend(owner.upload_during(10_000, || drop(owner.run("node retire old --to new --yes"))));
    owner.assert_has(&rows);
    old.cut_power();
    assert_eq!(owner.run("node ls --format {{.Hostname}}").trim(), "new");
    owner.run("volume verify-backups shop_rows");

    segment.set_link(2, false);
    segment.replace_router(NEW_LAN);
    owner.computer.set_address(&format!("{NEW_LAN}.9"));
    segment.set_link(2, true);
    owner.node = owner.resolve_on(NEW_LAN);
    let remedy = owner.remedy_for("lan_changed");
    owner.run(&format!("{} --yes", remedy.trim_start_matches("bramble ")));
    owner.application = format!("{NEW_LAN}.50");
    rows.extend(owner.upload_during(20_000, || drop(owner.run("stack backup shop"))));
    owner.assert_has(&rows);
    assert!(!owner.run("problems --format json").contains("lan_changed"));
    println!("{} acknowledged rows, none lost", rows.len());
}

fn start(segment: &Segment, number: u8, hostname: &str) -> Machine {
    // QEMU uses the last `-m` option.
    let arguments = ["-m", "1024"].map(String::from).into();
    let settings = Settings { model: Model::Pc, arguments, ..Settings::default() };
    let mut machine = Machine::with(segment, number, settings);
    let key = segment.key();
    machine
        .card()
        .configure(&format!("[board]\nhostname = '{hostname}'\n[cluster]\nkey = '{key}'"));
    machine.boot().wait_for(API_READY, BOOT * 3);
    machine
}

fn wait(description: &str, condition: impl FnMut() -> bool) {
    wait_every(REQUEST_INTERVAL, description, TIMEOUT, String::new, condition);
}

impl Owner {
    fn deploy(&self) {
        let directory = &self.computer.directory;
        self.await_output("node ls", "Ready");
        for (name, image) in [("postgres", programs::postgres()), ("app", programs::app())] {
            let archive = programs::write(&image, name, directory);
            self.run(&format!("image load -i {}", archive.display()));
        }
        let file = directory.join("compose.yaml");
        self.run(&format!("cluster update --floating-ip {}", self.application));
        fs::write(&file, STACK).unwrap();
        self.run(&format!("stack deploy -c {} shop", file.display()));
        wait("the application has started", || self.request("list").is_some());
        self.run("stack protect shop --no-replication --schedule @daily --to backups: --yes");
    }

    /// Uploads before, during and after `action`, and returns the acknowledged rows.
    fn upload_during(&self, first: usize, action: impl FnOnce()) -> BTreeSet<usize> {
        let mut names = first..;
        let mut rows = BTreeSet::new();
        let mut upload = || {
            let name = names.next().unwrap();
            self.request(&format!("add+{name}")).is_some() && rows.insert(name)
        };
        wait("the application accepts an upload", &mut upload);
        thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            let upload = &mut upload;
            scope.spawn(move || {
                while ended.recv_timeout(REQUEST_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    upload();
                }
            });
            action();
        });
        wait("the application accepts an upload again", &mut upload);
        rows
    }

    #[track_caller]
    fn assert_has(&self, rows: &BTreeSet<usize>) {
        let mut listing = None;
        wait("the application lists its photos", || {
            listing = self.request("list");
            listing.is_some()
        });
        let listing = listing.unwrap();
        for line in rows.iter().flat_map(|name| [format!("row {name}"), format!("file {name}")]) {
            assert!(listing.lines().any(|found| found == line), "{line} is lost: {listing}");
        }
    }

    fn request(&self, query: &str) -> Option<String> {
        let url = format!("http://{}:8080/cgi-bin/app?{query}", self.application);
        let (_, page) = self.computer.browse(&url, &["--max-time", "20"]);
        page.ends_with("ok\n").then_some(page)
    }

    /// Finds the cluster by its name, as an owner has to after a change of the router.
    fn resolve_on(&self, network: &str) -> String {
        let mut address = String::new();
        wait("bramble.local has an address on the new LAN", || {
            let found = all_output(&self.computer.run("getent", &["ahostsv4", "bramble.local"]));
            found.split_whitespace().next().unwrap_or_default().clone_into(&mut address);
            address.starts_with(network)
        });
        address
    }

    fn remedy_for(&self, kind: &str) -> String {
        let listing = self.await_output("problems --format json", kind);
        let list: Value = serde_json::from_str(&listing).unwrap();
        let mut problems = list["problems"].as_array().unwrap().iter();
        let problem = problems.find(|problem| problem["kind"] == kind).unwrap();
        problem["remedies"][0]["command"].as_str().unwrap().to_owned()
    }

    fn await_output(&self, line: &str, text: &str) -> String {
        let mut output = String::new();
        wait(&format!("`{line}` prints `{text}`"), || {
            output = self.try_run(line).unwrap_or_default();
            output.contains(text)
        });
        output
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        println!("{:.0} $ bramble {line}", jiff::Timestamp::now());
        self.try_run(line).unwrap_or_else(|output| panic!("`{line}` failed: {output}"))
    }

    fn try_run(&self, line: &str) -> Result<String, String> {
        let program = test_input("BRAMBLE_BINARY");
        let host = format!("tcp://{}:2376", self.node);
        let arguments = Vec::from_iter(["-H", &host].into_iter().chain(line.split(' ')));
        let output = self.computer.run(program.to_str().unwrap(), &arguments);
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => Err(all_output(&output)),
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        let logs = ["service logs --tail 20 shop_db", "service logs --tail 20 shop_app"];
        for line in ["node ls", "stack ps shop", "problems"].into_iter().chain(logs) {
            let (Ok(output) | Err(output)) = self.try_run(line);
            println!("$ bramble {line}\n{output}");
        }
    }
}
