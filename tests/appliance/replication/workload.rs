//! The stack with the database, and the checks on its volume.

use std::{fs, thread, time::Duration};

use super::{
    cluster::{Cluster, IMAGE, name},
    ledger,
};

pub const VOLUME: &str = "app_data";
/// The largest volume of [`Cluster::deploy_group`].
pub const UPLOADS: &str = "app_uploads";
/// The definitions of that volume.
pub const REPLICATED: &str = "{driver_opts: {replicas: 2, size: 32m}}";
pub const PLAIN: &str = "{}";

impl Cluster {
    pub fn deploy_database(&self, volume: &str) {
        let service = service("data:/data", ledger::COMMAND);
        self.deploy("app", &format!("services:\n  db:\n{service}volumes:\n  data: {volume}\n"));
    }

    /// The database on three replicated volumes of unequal size.
    pub fn deploy_group(&self) {
        self.ledger.state().is_spread = true;
        let service = service("data:/data', 'uploads:/uploads', 'conf:/conf", ledger::COMMAND);
        let [uploads, conf] = ["40m", "36m"].map(|size| REPLICATED.replace("32m", size));
        let volumes = format!("{{data: {REPLICATED}, uploads: {uploads}, conf: {conf}}}");
        self.deploy("app", &format!("services:\n  db:\n{service}volumes: {volumes}\n"));
    }

    pub fn deploy(&self, stack: &str, compose: &str) {
        let file = self.segment.directory().join(format!("{stack}.yml"));
        fs::write(&file, compose).expect("the Compose file is written");
        self.bramble(&format!("stack deploy --detach -c {} {stack}", file.display()));
    }

    pub fn rows(&self) -> usize {
        self.ledger.state().acknowledged.len()
    }

    /// Waits until a new row is acknowledged, and returns the node that wrote it.
    pub fn wait_for_write(&self) -> u8 {
        let mark = self.ledger.state().sent;
        self.until("a row is acknowledged", || self.ledger.writer_after(mark))
    }

    /// Waits until `node` writes without the other one. Returns false if the cluster refuses because
    /// its copy is stale: on a busy host, a copy can be dropped just before a fault.
    pub fn continues_on(&self, node: u8) -> bool {
        let (mark, mut polls) = (self.ledger.state().sent, 0_u32);
        self.until(&format!("board{node} writes alone"), || {
            polls += 1;
            if self.ledger.writer_after(mark) == Some(node) {
                return Some(true);
            }
            // Requests would slow the failover down.
            (polls.is_multiple_of(25) && self.is_stale(node)).then_some(false)
        })
    }

    pub fn is_stale(&self, node: u8) -> bool {
        let all = self.get(node, "/bramble/replicated-volumes");
        let all = all.as_array().into_iter().flatten();
        let mut copies = all.filter_map(|status| status["Copies"].as_array()).flatten();
        copies.any(|copy| copy["Hostname"] == name(node) && copy["IsInSync"] == false)
    }

    /// The sum of the epochs of all volumes, if DRBD and the API of both nodes report them as healthy.
    pub fn healthy_epoch(&self) -> Option<u64> {
        let epochs: Vec<Option<u64>> = self.on_both(|node| {
            self.try_shell(node, "is_in_sync")?;
            let all = self.get(node, "/bramble/replicated-volumes");
            let all = all.as_array().filter(|all| !all.is_empty())?.iter();
            all.map(|it| it["Epoch"].as_u64().filter(|_| it["State"] == "healthy")).sum()
        });
        epochs[0].filter(|_| epochs[0] == epochs[1])
    }

    /// Waits until the database writes to two copies, and returns the primary.
    pub fn settle(&self) -> u8 {
        self.wait_for_write();
        self.until("the volume is healthy", || self.healthy_epoch());
        self.wait_for_write()
    }

    /// Fails unless the database is intact and has every acknowledged row.
    pub fn audit(&self) {
        self.ledger.state().needs_audit = true;
        self.wait("the database is checked", || !self.ledger.state().needs_audit);
    }

    /// Audits the database, and fails unless the copies are equal byte for byte.
    pub fn audit_copies(&self) {
        self.ledger.state().is_paused = true;
        self.audit();
        let checksums = || -> Option<Vec<String>> {
            self.on_both(|node| self.try_shell(node, "sync"));
            self.on_both(|node| self.try_shell(node, "checksum_copy")).into_iter().collect()
        };
        let sums = self.until("both copies are idle", || {
            let first = checksums()?;
            if first[0] == first[1] {
                return Some(first);
            }
            // A difference counts unless a write or a resync was in progress.
            let epoch = self.healthy_epoch()?;
            thread::sleep(Duration::from_secs(1));
            (checksums()? == first && self.healthy_epoch()? == epoch).then_some(first)
        });
        assert_eq!(sums[0], sums[1], "the copies of a healthy volume differ");
        self.ledger.state().is_paused = false;
    }

    /// Runs `action` for both nodes in parallel.
    pub fn on_both<T: Send>(&self, action: impl Fn(u8) -> T + Sync) -> Vec<T> {
        thread::scope(|scope| {
            let threads: Vec<_> =
                self.boards.keys().map(|it| scope.spawn(|| action(*it))).collect();
            threads.into_iter().map(|thread| thread.join().expect("the action succeeds")).collect()
        })
    }
}

/// The body of a Compose service.
pub fn service(mount: &str, command: &str) -> String {
    format!(
        "    image: {IMAGE}\n    command: [sh, -c, '{command}']\n    volumes: ['{mount}']\n    \
         stop_grace_period: 1s\n"
    )
}
