//! A stack with PostgreSQL and SQLite, its registry, and a client that writes throughout.

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    process::{Child, Stdio},
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

use bramble_tests::{registry, traffic::on};
use serde_json::Value;

use crate::{computer::Computer, images, project::Project};

const IMAGE: &str = "127.0.0.1:5001/journal:1";
const COMPOSE: &str = "
x-service: &service
  restart: unless-stopped
  stop_grace_period: 5s
  deploy: {placement: {constraints: [node.hostname==NODE]}}
services:
  db:
    <<: *service
    image: postgres
    volumes: ['./pgdata:/var/lib/postgresql/data']
  app:
    <<: *service
    image: IMAGE
    depends_on: [db]
    ports: ['8080:8000']
    volumes: ['data:/data', '/srv/bramble-media:/media']
    healthcheck: {test: 'test -e /tmp/healthy', interval: 2s, retries: 2}
volumes: {data: {}}
";

pub(super) struct Journal {
    pub(super) project: Project,
    client: PathBuf,
    registries: Mutex<Vec<Child>>,
    versions: AtomicUsize,
    sent: AtomicUsize,
    /// Each acknowledged entry, with its time.
    pub(super) acknowledged: Mutex<Vec<(usize, Instant)>>,
}

impl Journal {
    /// Deploys version 1 with its data on the last node.
    pub(super) fn deploy(project: Project) -> Self {
        let client = Computer::attach(&project.lab).network;
        let (registries, versions, sent, acknowledged) = Default::default();
        let this = Self { project, client, registries, versions, sent, acknowledged };
        let (project, lab) = (&this.project, &this.project.lab);
        (1..=lab.nodes).for_each(|node| this.start_registry(node));
        this.publish("works");
        images::write(&images::postgres(), "postgres", lab.directory());
        project.write(
            "own/compose.yml",
            &COMPOSE.replace("IMAGE", IMAGE).replace("NODE", &format!("board{}", lab.nodes)),
        );
        project.run(
            "docker load -i ../postgres.tar && bramble stack deploy -c own/compose.yml journal",
        );
        assert_eq!(this.audit(), 1);
        this
    }

    /// A node pulls without TLS only from its own loopback address. The instances share their files.
    pub(super) fn start_registry(&self, node: u8) {
        let lab = &self.project.lab;
        let mut server = lab.on_node(node, "docker-registry");
        server.arg("serve").arg(registry::configure(lab.directory(), "127.0.0.1:5001", ""));
        self.registries
            .lock()
            .unwrap()
            .push(server.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        lab.wait("the registry responds", || self.project.reaches(node, "127.0.0.1:5001/v2/"));
    }

    /// Moves the tag to a new version, and returns its number.
    pub(super) fn publish(&self, behaviour: &str) -> usize {
        let (lab, version) = (&self.project.lab, self.versions.fetch_add(1, Ordering::Relaxed) + 1);
        let archive =
            images::write(&images::journal(version, behaviour), "journal", lab.directory());
        let mut copy = lab.on_node(1, "skopeo");
        copy.args(["--insecure-policy", "copy", "--preserve-digests", "--dest-tls-verify=false"]);
        let output = copy
            .arg(format!("oci-archive:{}", archive.display()))
            .arg(format!("docker://{IMAGE}"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        version
    }

    pub(super) fn write_during<T>(&self, action: impl FnOnce() -> T) -> T {
        thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(Duration::from_millis(100))
                    == Err(RecvTimeoutError::Timeout)
                {
                    self.write();
                }
            });
            action()
        })
    }

    /// Waits until the stack serves, checks every acknowledged entry once, and returns the version.
    pub(super) fn audit(&self) -> usize {
        let version = self.until("an entry is acknowledged", || self.write());
        let expected =
            BTreeSet::from_iter(self.acknowledged.lock().unwrap().iter().map(|(entry, _)| *entry));
        for database in ["postgres", "sqlite"] {
            let lost = &expected - &self.entries(database);
            assert!(lost.is_empty(), "{database} lost acknowledged entries: {lost:?}");
        }
        version
    }

    pub(super) fn entries(&self, database: &str) -> BTreeSet<usize> {
        let (rows, _) = self.until("the entries are listed", || self.request(database));
        rows.lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// The newest operation, once it meets a condition.
    pub(super) fn operation(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let newest =
            || Some(self.project.lab.get(self.project.node, "/bramble/operations")?[0].clone());
        self.until(what, || newest().filter(&holds))
    }

    pub(super) fn until<T>(&self, what: &str, poll: impl FnMut() -> Option<T>) -> T {
        self.project.lab.until(what, poll)
    }

    fn write(&self) -> Option<usize> {
        let entry = self.sent.fetch_add(1, Ordering::Relaxed);
        let (_, version) = self.request(&entry.to_string())?;
        self.acknowledged.lock().unwrap().push((entry, Instant::now()));
        Some(version)
    }

    /// Returns the response of the next node, and the version that sent it.
    fn request(&self, query: &str) -> Option<(String, usize)> {
        let node =
            1 + self.sent.fetch_add(1, Ordering::Relaxed) / 2 % usize::from(self.project.lab.nodes);
        let address: SocketAddr = format!("10.67.0.{node}:8080").parse().unwrap();
        let connection = on(&self.client, move || {
            TcpStream::connect_timeout(&address, Duration::from_millis(300))
        });
        let (mut stream, mut response) = (connection.join().unwrap().ok()?, String::new());
        stream.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
        stream
            .write_all(format!("GET /cgi-bin/journal?{query} HTTP/1.0\r\n\r\n").as_bytes())
            .ok()?;
        stream.read_to_string(&mut response).ok()?;
        let (rows, version) = response.strip_suffix('\n')?.rsplit_once("\nversion ")?;
        Some((rows.to_owned(), version.parse().ok()?))
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        if thread::panicking() {
            let status = "exec 2>&1; bramble volume ls; bramble stack ps --no-trunc journal; bramble why; bramble stack logs --tail 3 journal";
            println!("{}", String::from_utf8_lossy(&self.project.shell(status).stdout));
            println!(
                "{:#}",
                self.project.lab.get(self.project.node, "/bramble/operations").unwrap_or_default()
                    [0]
            );
        }
        for server in self.registries.get_mut().unwrap() {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}
