//! The database's client. Each task is a SQLite shell that connects here and runs what it is sent.
//!
//! A row is acknowledged when the shell answers the statement after its commit. Partitions leave
//! this connection intact, so a deposed primary keeps receiving rows and must acknowledge none.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use bramble_tests::traffic::on;

use crate::{dhcp, segment::Segment};

/// The task's command. `-bail` makes it exit at the first error.
pub const COMMAND: &str = "exec nc 10.77.0.1 7000 -e /bin/sqlite3 -bail -batch /data/ledger.db";
const ADDRESS: &str = "10.77.0.1:7000";
/// Statements contain this in lower case, and rows in upper case.
pub const MARKER: &str = "confidential";
/// The short log is overwritten in place, so most commits depend on a bare flush.
const OPEN: &str =
    "PRAGMA DB.journal_mode=WAL; PRAGMA DB.synchronous=FULL; PRAGMA wal_autocheckpoint=16;
    CREATE TABLE IF NOT EXISTS DB.ledger (id INTEGER PRIMARY KEY, body TEXT UNIQUE);";
/// The databases in the further volumes of a [`State::is_spread`] ledger.
const ATTACHED: [&str; 2] = ["uploads", "conf"];
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Leaves an emulated CPU time for other work.
const RELAXED_PACE: Duration = Duration::from_millis(400);

#[derive(Clone, Default)]
pub struct Ledger(Arc<Mutex<State>>);

#[derive(Default)]
pub struct State {
    /// The last row that was sent to any task.
    pub sent: u64,
    /// The node and time of each acknowledgement.
    pub acknowledged: BTreeMap<u64, (u8, Instant)>,
    /// How many tasks have opened the database.
    pub tasks: u32,
    /// Whether the rows go to databases in `/data`, `/uploads` and `/conf` in turn.
    pub is_spread: bool,
    pub is_paused: bool,
    /// Whether rows are sent at the full rate.
    pub is_busy: bool,
    /// Asks the newest task for an integrity check and its rows. Cleared once they were checked.
    pub needs_audit: bool,
    pub violations: Vec<String>,
}

impl Ledger {
    pub fn listen(segment: &Segment) -> Self {
        let listener = on(&segment.network(), || TcpListener::bind(ADDRESS));
        let listener = listener.join().unwrap().expect("the port is free");
        let ledger = Self::default();
        let shared = ledger.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let ledger = shared.clone();
                thread::spawn(move || ledger.drive(stream));
            }
        });
        ledger
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The node that acknowledged the newest row, if that row was sent after row `mark`.
    pub fn writer_after(&self, mark: u64) -> Option<u8> {
        self.state().acknowledged.range(mark + 1..).next_back().map(|(_, (node, _))| *node)
    }

    /// Writes through one task until its connection breaks.
    fn drive(&self, stream: TcpStream) -> Option<()> {
        let address = stream.peer_addr().ok()?.ip().to_string();
        let node = (1..10).find(|node| dhcp::address(*node) == address)?;
        let shell = &mut BufReader::new(stream);
        let mut databases = vec!["main"];
        if self.state().is_spread {
            for name in ATTACHED {
                query(shell, &format!("ATTACH '/{name}/part.db' AS {name};"))?;
                databases.push(name);
            }
        }
        for name in &databases {
            query(shell, &OPEN.replace("DB.", &format!("{name}.")))?;
        }
        let tables =
            Vec::from_iter(databases.iter().map(|name| format!("SELECT * FROM {name}.ledger")));
        let (all, mut turns) = (tables.join(" UNION ALL "), databases.iter().cycle());
        let task = {
            let mut state = self.state();
            state.tasks += 1;
            state.tasks
        };
        loop {
            let mut state = self.state();
            let is_newest = state.tasks == task;
            let interval = if state.is_busy { POLL_INTERVAL } else { RELAXED_PACE };
            if is_newest && state.needs_audit {
                let expected = state.acknowledged.keys().copied().collect();
                drop(state);
                let rows = format!("FROM ({all}) WHERE body = upper('{MARKER}') || id");
                let sql = format!("PRAGMA integrity_check; SELECT group_concat(id) {rows};");
                let violation = audit(&expected, &query(shell, &sql)?).err();
                let mut state = self.state();
                state.violations.extend(violation.map(|it| format!("board{node}: {it}")));
                state.needs_audit = false;
            } else if !state.is_paused {
                state.sent += 1;
                let id = state.sent;
                drop(state);
                let row = format!("({id}, upper('{MARKER}') || {id})");
                let sql = format!("INSERT INTO {}.ledger VALUES {row};", turns.next()?);
                query(shell, &sql)?;
                let mut state = self.state();
                state.acknowledged.insert(id, (node, Instant::now()));
                if !is_newest {
                    state.violations.push(format!("a replaced task on board{node} wrote row {id}"));
                }
            } else {
                drop(state);
            }
            thread::sleep(interval);
        }
    }
}

/// The output of `sql`; `None` unless it completed.
fn query(shell: &mut BufReader<TcpStream>, sql: &str) -> Option<String> {
    shell.get_mut().write_all(format!("{sql}\nSELECT 'done';\n").as_bytes()).ok()?;
    let mut output = String::new();
    while shell.read_line(&mut output).ok()? > 0 {
        if let Some(output) = output.strip_suffix("done\n") {
            return Some(output.to_owned());
        }
    }
    None
}

fn audit(expected: &BTreeSet<u64>, output: &str) -> Result<(), String> {
    let Some(rows) = output.strip_prefix("ok\n") else {
        return Err(format!("integrity_check failed: {output:.2000}"));
    };
    let found = rows.trim().split(',').filter_map(|id| id.parse().ok()).collect();
    let lost: Vec<_> = expected.difference(&found).collect();
    if lost.is_empty() { Ok(()) } else { Err(format!("acknowledged rows were lost: {lost:?}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tier::board]
    fn an_audit_allows_extra_rows_but_no_loss_or_corruption() {
        let expected = BTreeSet::from([1, 3]);
        assert_eq!(audit(&expected, "ok\n1,2,3\n"), Ok(()));
        assert!(audit(&expected, "ok\n1,2\n").unwrap_err().ends_with("[3]"));
        assert!(audit(&expected, "ok\n\n").is_err());
        assert!(audit(&expected, "row 3 missing from index\n1,3\n").is_err());
    }
}
