//! All logs of a node share one memory budget. When it is exceeded, the oldest lines are evicted,
//! first from exited containers and then from the longest logs.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{
    record,
    ring::{numbers, segment},
};
use crate::Layout;

/// The budget is the node's memory divided by this.
const MEMORY_DIVISOR: u64 = 16;
/// Logs are measured after each 1/`STEP` of the budget is written, and that much is kept free.
const STEP: u64 = 8;
/// A log's tail of up to this size is never evicted: it is cheap and shows why the container
/// exited.
const PROTECTED_TAIL_BYTES: u64 = 16 * 1_024;

#[derive(Debug)]
pub(crate) struct Budget {
    bytes: u64,
    /// Bytes written since the last measurement.
    added: u64,
}

/// An eviction candidate. The greatest is evicted first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct EvictionCandidate {
    has_exited: bool,
    /// The size of this segment and all newer ones of its log.
    tail_bytes: u64,
    bytes: u64,
    directory: PathBuf,
    number: u64,
}

impl Budget {
    pub(crate) fn of_this_node() -> Self {
        let memory = nix::sys::sysinfo::sysinfo().map_or(u64::MAX, |it| it.ram_total());
        Self { bytes: memory / MEMORY_DIVISOR, added: 0 }
    }

    /// Accounts for written bytes and evicts segments if necessary. `open` lists the logs that are
    /// being written.
    pub(crate) fn spend<'a>(
        &mut self,
        bytes: u64,
        layout: &Layout,
        open: impl Iterator<Item = &'a Path>,
    ) {
        self.added += bytes;
        if self.added < self.bytes / STEP {
            return;
        }
        self.added = 0;
        let (mut used, mut candidates) = measure(layout, &Vec::from_iter(open));
        candidates.sort_unstable();
        while used > self.bytes - self.bytes / STEP
            && let Some(candidate) = candidates.pop()
        {
            if candidate.tail_bytes == candidate.bytes {
                // Followers must still find an end marker.
                let mut end = Vec::new();
                record::append_end(&mut end, 0);
                drop(fs::write(segment(&candidate.directory, candidate.number + 1), end));
            }
            drop(fs::remove_file(segment(&candidate.directory, candidate.number)));
            used -= candidate.bytes;
        }
    }
}

/// The total size of all logs, and the eviction candidates.
fn measure(layout: &Layout, open: &[&Path]) -> (u64, Vec<EvictionCandidate>) {
    let (mut used, mut candidates) = (0, Vec::new());
    let owners = [layout.bundles(), layout.persistent_logs()].into_iter().flat_map(fs::read_dir);
    for directory in owners.flatten().flatten().map(|owner| owner.path().join("log")) {
        let (has_exited, mut tail_bytes) = (!open.contains(&directory.as_path()), 0);
        for (age, number) in numbers(&directory).unwrap_or_default().into_iter().rev().enumerate() {
            // An empty segment also uses memory.
            let bytes = fs::metadata(segment(&directory, number)).map_or(0, |it| it.len()).max(1);
            tail_bytes += bytes;
            if tail_bytes > PROTECTED_TAIL_BYTES && (has_exited || age > 0) {
                candidates.push(EvictionCandidate {
                    has_exited,
                    tail_bytes,
                    bytes,
                    directory: directory.clone(),
                    number,
                });
            }
        }
        used += tail_bytes;
    }
    (used, candidates)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::logs::{LogQuery, LogReader, LogStream, Ring};

    #[tokio::test]
    async fn a_flood_evicts_exited_logs_then_its_own_but_spares_quiet_ones() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path(), directory.path(), "/");
        let names = ["ended", "crashed", "quiet", "flood"];
        let mut rings = names.map(|name| Ring::new(layout.persistent_log(name), 50_000, 1_000));
        let mut budget = Budget { bytes: 1_000_000, added: 0 };
        for (index, lines) in [140, 2, 140, 3_000].into_iter().enumerate() {
            for line in 0..lines {
                rings[index].add(line, LogStream::Output, &[b'x'; 1_000], false);
                rings[index].flush();
                let added = rings[index].take_added();
                budget.spend(added, &layout, rings.iter().filter_map(Ring::open_directory));
                assert!(measure(&layout, &[]).0 <= budget.bytes);
            }
            if index < 2 {
                rings[index].end(lines);
            }
        }
        let open = |name| {
            LogReader::open(
                &layout.persistent_log(name),
                LogQuery { follow: true, ..LogQuery::default() },
            )
            .unwrap()
        };
        let [ended, crashed, quiet, flood] = names.map(open).map(|mut log| {
            Vec::from_iter(std::iter::from_fn(|| Some(log.next_now().unwrap()?.at_nanoseconds)))
        });
        assert_eq!([ended.len(), crashed.len(), quiet.len()], [0, 2, 140]);
        assert!(flood.len() > 600 && flood.iter().copied().eq(flood[0]..3_000));
        let end = tokio::time::timeout(Duration::from_secs(10), open("ended").next()).await;
        assert!(matches!(end, Ok(Ok(None))), "a follower of the evicted log ends");
    }
}
