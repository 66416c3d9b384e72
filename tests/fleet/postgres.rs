//! Debian's PostgreSQL with `./pgdata`, and an application and a worker that share `./uploads`:
//! every committed row and file survives routine operations, faults and the loss of a node.

use std::{collections::BTreeSet, fs};

use crate::{
    images,
    lab::{Lab, all_output},
};

/// The application writes a file after each commit, so a file proves that its row was committed.
/// Node 1 holds the backups and answers the test, so the services keep off it.
const COMPOSE: &str = r#"
x-deploy: &deploy
  placement: {constraints: ["node.hostname != board1"]}
  update_config: {monitor: 1s}
  labels: {bramble.backup: "@yearly", bramble.backup.to: "board1/backups:"}
x-service: &service
  image: postgres
  environment: {REVISION: "@REVISION@", PGHOST: db, PGUSER: postgres, PGCONNECT_TIMEOUT: "2"}
  stop_grace_period: 1s
  deploy: *deploy
services:
  db:
    <<: *service
    volumes: ["./pgdata:/pgdata"]
    command:
      - |
        chown postgres /pgdata
        [ -e /pgdata/PG_VERSION ] || {
          su postgres -c "$$BIN/initdb --no-sync --wal-segsize 1 /pgdata"
          echo "host all all all trust" >> /pgdata/pg_hba.conf
        }
        exec su postgres -c "exec $$BIN/postgres -D /pgdata -h '*' -k '' -B 8MB -c recovery_init_sync_method=syncfs"
  app:
    <<: *service
    volumes: ["./uploads:/uploads"]
    command:
      - |
        while sleep 0.3; do
          id=$$(cat /proc/sys/kernel/random/uuid)
          psql -qc "create table if not exists rows (id text); insert into rows values ('$$id')" &&
            echo $$id > /uploads/next && mv /uploads/next /uploads/$$id.new
        done
  worker:
    <<: *service
    volumes: ["./uploads:/uploads"]
    command: ['while sleep 0.3; do for it in /uploads/*.new; do mv $$it $${it%new}done; done; done']
"#;

struct Shop {
    lab: Lab,
    /// The ids that were committed, uploaded and processed so far.
    ids: BTreeSet<String>,
}

#[tier::core]
fn every_committed_row_and_file_survives() {
    let mut shop = Shop { lab: Lab::up(3), ids: BTreeSet::new() };
    let image = images::postgres().entrypoint(["/bin/sh", "-c"]).stop_signal("SIGTERM");
    let archive = images::write(&image, "postgres", shop.lab.directory());
    shop.docker(&format!("load -i {}", archive.display()));
    shop.survive("the first deployment", |shop| shop.deploy("laptop", 1));
    shop.survive("an update", |shop| shop.deploy("laptop", 2));
    shop.survive("removal and deployment from another directory", |shop| {
        shop.docker("stack rm shop");
        let has_ended = || shop.lab.get(1, "/tasks").is_some_and(|it| it == serde_json::json!([]));
        shop.lab.wait("the tasks end", has_ended);
        shop.deploy("desktop", 2);
    });
    shop.survive("a drain", |shop| {
        let node = shop.node("db");
        shop.docker(&format!("node update --availability drain board{node}"));
        shop.await_error("it is drained");
        shop.docker(&format!("node update --availability active board{node}"));
    });
    shop.survive("a cut cable", |shop| {
        let node = shop.node("db");
        shop.lab.cut(node);
        shop.await_error("the node is down");
        shop.lab.heal(node);
        shop.lab.wait_until_ready();
    });
    shop.survive("every prune at zero replicas", |shop| {
        shop.docker("service scale shop_db=0 shop_app=0 shop_worker=0 --detach");
        for node in 1..=3 {
            shop.lab.wait("no containers", || shop.lab.docker(node, &["ps", "-aq"]).is_empty());
            shop.lab.docker(node, &["system", "prune", "--all", "--volumes", "--force"]);
            shop.lab.docker(node, &["volume", "prune", "--filter", "all=true", "--force"]);
        }
        shop.docker("service scale shop_db=1 shop_app=1 shop_worker=1 --detach");
    });
    shop.survive("a power cut", |shop| {
        (1..=3).for_each(|node| shop.lab.kill(node));
        (1..=3).for_each(|node| shop.lab.start(node));
        shop.lab.wait_until_ready();
    });
    shop.survive("the destruction of its node", |shop| {
        for volume in ["shop.uploads", "shop.pgdata"] {
            shop.lab.bramble(&["volume", "backup", volume, "--now"]);
        }
        let node = shop.node("db");
        shop.lab.kill(node);
        shop.await_error("the node is down");
        shop.docker(&format!("node rm --force board{node}"));
        shop.await_error("no longer in the cluster; look for it in `bramble trash`, restore it");
        shop.lab.bramble(&["volume", "restore", "--latest", "--stack", "shop"]);
    });
}

impl Shop {
    /// Waits until the stack processes new rows after an event, then checks all earlier ones once.
    fn survive(&mut self, event: &str, action: impl FnOnce(&Self)) {
        action(self);
        let before = self.read("worker", "cat /uploads/*.done; true");
        let mut files = BTreeSet::new();
        self.lab.wait(&format!("new uploads after {event}"), || {
            files = self.read("worker", "cat /uploads/*.done; true");
            files.difference(&before).count() >= 2
        });
        let rows = self.read("app", "psql -Atc 'select id from rows'");
        assert!(files.is_superset(&self.ids), "files were lost in {event}");
        assert!(rows.is_superset(&self.ids), "rows were lost in {event}");
        // Only a restore may lose rows: those committed after the last backup.
        let is_restore = event.contains("destruction");
        assert!(is_restore || rows.is_superset(&files), "rows were lost during {event}");
        println!("{event}: {} rows", rows.len());
        self.ids = files;
    }

    /// The lines that a command prints in a service's container, once there is one.
    fn read(&self, service: &str, line: &str) -> BTreeSet<String> {
        let mut lines = BTreeSet::new();
        self.lab.wait(&format!("{service} runs `{line}`"), || {
            let node = self.node(service);
            let filter = format!("name=shop_{service}");
            let listing = self.lab.try_docker(node, &["ps", "-q", "--filter", &filter]);
            let id = String::from_utf8_lossy(&listing.stdout);
            let output = self.lab.try_docker(node, &["exec", id.trim(), "sh", "-c", line]);
            lines = String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect();
            output.status.success()
        });
        lines
    }

    fn deploy(&self, directory: &str, revision: u32) {
        let directory = self.lab.directory().join(directory);
        fs::create_dir_all(&directory).unwrap();
        let file = directory.join("compose.yaml");
        fs::write(&file, COMPOSE.replace("@REVISION@", &revision.to_string())).unwrap();
        self.lab.bramble(&["stack", "deploy", "-c", file.to_str().unwrap(), "shop"]);
        fs::remove_dir_all(directory).unwrap();
    }

    fn docker(&self, line: &str) {
        self.lab.docker(1, &Vec::from_iter(line.split(' ')));
    }

    fn node(&self, service: &str) -> u8 {
        let mut nodes = Vec::new();
        self.lab.wait(&format!("{service} runs"), || {
            nodes = self.lab.running(1, &format!("shop_{service}"));
            !nodes.is_empty()
        });
        nodes[0]
    }

    fn await_error(&self, text: &str) {
        let tasks =
            || all_output(&self.lab.try_docker(1, &["service", "ps", "--no-trunc", "shop_db"]));
        self.lab.wait(text, || tasks().contains(text));
    }
}
