use std::{ops::Range, sync::mpsc as channel};

use bramble_cluster::{Command, Entry, TaskId, Timestamp};
use tempfile::TempDir;

use super::*;
use crate::consensus::types::{Content, Proposal};

const NODE: NodeId = NodeId::from_random(7);

fn key() -> DiskKey {
    DiskKey::derive(b"this board's")
}

fn item(term: u64, index: u64) -> Item {
    let commands = vec![Command::RemoveTask { id: TaskId::from_random(u128::from(index)) }];
    let entry = Entry { at: Timestamp::from_millis(index), commands };
    Item { position: Position { term, index }, content: Content::Entry(Proposal(Arc::new(entry))) }
}

fn large_item(index: u64, bytes: usize) -> Item {
    let error = "x".repeat(bytes);
    let id = TaskId::from_random(1);
    let commands = vec![Command::OrphanTask { id, message: error }];
    let entry = Entry { at: Timestamp::from_millis(index), commands };
    Item {
        position: Position { term: 1, index },
        content: Content::Entry(Proposal(Arc::new(entry))),
    }
}

fn run<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().expect("build the runtime").block_on(work)
}

/// Appends and waits until it is durable.
async fn append(log: &Log, items: Vec<Item>) {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let done: Completion = Box::new(move |result| drop(sender.send(result)));
    log.append(items, done).await.expect("append the entries");
    receiver.await.unwrap().unwrap();
}

async fn indexes(log: &Log) -> Vec<u64> {
    let items = log.read(0..u64::MAX, usize::MAX).await.unwrap();
    items.iter().map(|item| item.position.index).collect()
}

fn range(range: Range<u64>) -> Vec<u64> {
    range.collect()
}

#[test]
fn only_the_outcome_of_an_election_already_voted_in_waits_for_the_next_flush() {
    let directory = TempDir::new().unwrap();
    let vote = |term, is_won| RaftVote { term, candidate: NODE, is_won };
    let stored_after = |vote, items: Vec<Item>| {
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        run(log.save_vote(vote)).expect("save the vote");
        assert_eq!(log.vote(), Some(vote));
        if !items.is_empty() {
            run(append(&log, items));
        }
        drop(log);
        Log::open(directory.path(), NODE, &key()).expect("reopen").vote()
    };
    assert_eq!(stored_after(vote(1, false), vec![]), Some(vote(1, false)));
    assert_eq!(stored_after(vote(2, true), vec![]), Some(vote(2, true)), "a new term");
    assert_eq!(stored_after(vote(3, false), vec![]), Some(vote(3, false)));
    assert_eq!(stored_after(vote(3, true), vec![]), Some(vote(3, false)));
    assert_eq!(stored_after(vote(3, true), vec![item(3, 0)]), Some(vote(3, true)));
}

#[test]
fn writes_survive_a_reopen() {
    let directory = TempDir::new().unwrap();
    let vote = RaftVote { term: 3, candidate: NODE, is_won: true };
    run(async {
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        assert!(log.is_empty());
        append(&log, (0..20).map(|index| item(1, index)).collect()).await;
        log.save_vote(vote).await.expect("save the vote");
        log.truncate_after(Some(Position { term: 1, index: 14 })).await.expect("truncate the log");
        log.set_committed(Some(Position { term: 1, index: 10 }));
        append(&log, vec![item(3, 15), item(3, 16)]).await;
        log.purge(Position { term: 1, index: 4 }).await.expect("purge the log");
        append(&log, vec![item(3, 17)]).await;
    });
    run(async {
        let log = Log::open(directory.path(), NODE, &key()).expect("reopen");
        assert_eq!(log.vote(), Some(vote));
        assert_eq!(log.committed(), Some(Position { term: 1, index: 10 }));
        let ends = (Some(Position { term: 1, index: 4 }), Some(Position { term: 3, index: 17 }));
        assert_eq!(log.bounds(), ends);
        assert_eq!(indexes(&log).await, range(5..18));
        let items = log.read(14..16, usize::MAX).await.unwrap();
        assert_eq!(items, vec![item(1, 14), item(3, 15)]);
    });
}

#[test]
fn an_idle_log_writes_nothing_even_for_a_new_commit_index() {
    let directory = TempDir::new().unwrap();
    run(async {
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        append(&log, vec![item(1, 0)]).await;
        let path = segment::path(directory.path(), 1);
        let before = (fs::read(&path).unwrap(), modified(&path));
        log.set_committed(Some(Position { term: 1, index: 0 }));
        std::thread::sleep(std::time::Duration::from_millis(50));
        drop(log);
        assert_eq!((fs::read(&path).unwrap(), modified(&path)), before);
    });
}

fn modified(path: &Path) -> std::time::SystemTime {
    fs::metadata(path).and_then(|metadata| metadata.modified()).unwrap()
}

/// A log of five frames, and where each ends.
fn five_frames(directory: &Path) -> Vec<usize> {
    let path = segment::path(directory, 1);
    run(async {
        let log = Log::open(directory, NODE, &key()).unwrap();
        let mut ends = Vec::new();
        for index in 0..5 {
            append(&log, vec![item(1, index)]).await;
            let bytes = fs::read(&path).unwrap();
            ends.push(bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1);
        }
        ends
    })
}

/// Returns the entry indexes of a log whose only segment contains `bytes`.
fn reopen(bytes: &[u8]) -> Result<Vec<u64>, LogError> {
    let directory = TempDir::new().unwrap();
    fs::write(segment::path(directory.path(), 1), bytes).expect("write succeeds");
    let found = Log::open(directory.path(), NODE, &key())?;
    let found = run(async {
        let before = indexes(&found).await;
        // Appends after the truncation survive a reopen.
        append(&found, vec![item(2, before.len() as u64)]).await;
        drop(found);
        let reopened = Log::open(directory.path(), NODE, &key()).expect("opened after the repair");
        let mut expected = before.clone();
        expected.push(before.len() as u64);
        assert_eq!(indexes(&reopened).await, expected);
        before
    });
    Ok(found)
}

#[test]
fn a_tail_torn_at_any_byte_is_cut_at_the_last_good_frame() {
    let directory = TempDir::new().unwrap();
    let ends = five_frames(directory.path());
    let bytes = fs::read(segment::path(directory.path(), 1)).unwrap();
    // Postcard may end a frame with zeros, so the end that is detected may precede the true one.
    for torn in ends[3] + 8..ends[4] {
        // Only a part of the last frame reached the disk: the rest of its space is zero ...
        let mut half = bytes.clone();
        half[torn..].fill(0);
        assert_eq!(reopen(&half).unwrap(), range(0..4), "torn at {torn}");
        // ... or the file ends there.
        assert_eq!(reopen(&bytes[..torn]).unwrap(), range(0..4), "cut at {torn}");
        // Only the later part reached the disk.
        let mut late = bytes.clone();
        late[ends[3] + 8..=torn].fill(0);
        if late[..ends[4]] != bytes[..ends[4]] {
            assert_eq!(reopen(&late).unwrap(), range(0..4), "begun at {torn}");
        }
    }
}

#[test]
fn a_flipped_byte_in_the_tail_cuts_it_and_one_before_the_tail_stops_the_node() {
    let directory = TempDir::new().unwrap();
    let ends = five_frames(directory.path());
    let bytes = fs::read(segment::path(directory.path(), 1)).unwrap();
    let mut cuts = 0;
    let mut stops = 0;
    for flipped in 0..ends[4] {
        for bit in [0x01, 0x80] {
            let mut corrupt = bytes.clone();
            corrupt[flipped] ^= bit;
            match reopen(&corrupt) {
                Ok(found) => {
                    assert!(flipped >= ends[3], "byte {flipped} is before the tail");
                    assert_eq!(found, range(0..4), "byte {flipped}");
                    cuts += 1;
                }
                Err(LogError::Damaged { offset, .. }) => {
                    assert!(flipped < ends[3] + 8, "byte {flipped} is in the tail");
                    assert!(offset <= flipped as u64, "byte {flipped} is not at {offset}");
                    stops += 1;
                }
                Err(other) => panic!("byte {flipped}: {other}"),
            }
        }
    }
    assert!(cuts > 0 && stops > 0 && cuts + stops == 2 * ends[4], "{cuts} cuts, {stops} stops");
}

#[test]
fn a_corrupt_older_segment_or_a_missing_segment_stops_the_node() {
    let directory = TempDir::new().unwrap();
    run(async {
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        for index in 0..12 {
            append(&log, vec![large_item(index, 1024 * 1024)]).await;
        }
    });
    let numbers = segment::list(directory.path()).expect("list the segments");
    assert!(numbers.len() >= 3, "{numbers:?}");
    let middle = segment::path(directory.path(), numbers[1]);
    let bytes = fs::read(&middle).unwrap();
    // The last frame of a segment that is not the newest was flushed before the next segment.
    let mut torn = bytes.clone();
    let end = torn.iter().rposition(|byte| *byte != 0).unwrap();
    torn[end - 10..].fill(0);
    fs::write(&middle, &torn).expect("write succeeds");
    assert!(matches!(
        Log::open(directory.path(), NODE, &key()),
        Err(LogError::Discontinuous { .. })
    ));
    fs::remove_file(&middle).unwrap();
    assert!(matches!(
        Log::open(directory.path(), NODE, &key()),
        Err(LogError::Discontinuous { .. })
    ));
    fs::write(&middle, &bytes).expect("write succeeds");
    assert!(Log::open(directory.path(), NODE, &key()).is_ok());
}

#[test]
fn purging_removes_segments_and_survives_a_crash_at_each_removal() {
    let directory = TempDir::new().unwrap();
    run(async {
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        for index in 0..12 {
            append(&log, vec![large_item(index, 1024 * 1024)]).await;
        }
        let before = copy(directory.path());
        log.purge(Position { term: 1, index: 9 }).await.expect("purge the log");
        append(&log, vec![item(1, 12)]).await;
        let numbers = segment::list(directory.path()).expect("list the segments");
        let all = segment::list(before.path()).expect("list the segments");
        assert!(numbers.len() < all.len(), "{numbers:?} of {all:?}");
        // Simulate a crash between two removals.
        let after = copy(directory.path());
        let removed: Vec<u64> = all.iter().copied().filter(|it| !numbers.contains(it)).collect();
        for retained in 0..=removed.len() {
            for number in &removed[retained..] {
                let from = segment::path(before.path(), *number);
                fs::copy(from, segment::path(after.path(), *number)).unwrap();
            }
            let found = Log::open(after.path(), NODE, &key()).unwrap();
            assert_eq!(indexes(&found).await, range(10..13));
            drop(found);
            for number in &removed {
                let _ = fs::remove_file(segment::path(after.path(), *number));
            }
        }
    });
}

fn copy(directory: &Path) -> TempDir {
    let copy = TempDir::new().unwrap();
    for number in segment::list(directory).expect("list the segments") {
        let to = segment::path(copy.path(), number);
        fs::copy(segment::path(directory, number), to).unwrap();
    }
    copy
}

#[test]
fn appends_continue_after_a_purge_beyond_the_end() {
    let directory = TempDir::new().unwrap();
    run(async {
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        append(&log, vec![item(1, 0), item(1, 1)]).await;
        log.purge(Position { term: 4, index: 900 }).await.expect("purge the log");
        append(&log, vec![item(4, 901)]).await;
        drop(log);
        let log = Log::open(directory.path(), NODE, &key()).expect("reopen");
        let ends = (Some(Position { term: 4, index: 900 }), Some(Position { term: 4, index: 901 }));
        assert_eq!(log.bounds(), ends);
        assert_eq!(indexes(&log).await, vec![901]);
    });
}

#[test]
fn uncached_entries_are_read_from_disk() {
    let directory = TempDir::new().unwrap();
    run(async {
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        let items: Vec<Item> = (0..40).map(|index| large_item(index, 100_000)).collect();
        for chunk in items.chunks(3) {
            append(&log, chunk.to_vec()).await;
        }
        assert_eq!(log.read(0..40, usize::MAX).await.unwrap(), items);
        let some = log.read(10..40, 250_000).await.unwrap();
        assert_eq!(some, items[10..12]);
        drop(log);
        let log = Log::open(directory.path(), NODE, &key()).expect("reopen");
        assert_eq!(log.read(0..40, usize::MAX).await.unwrap(), items);
    });
}

#[test]
fn emptying_the_log_keeps_the_vote_even_after_a_crash() {
    let directory = TempDir::new().unwrap();
    let vote = RaftVote { term: 9, candidate: NodeId::from_random(2), is_won: false };
    run(async {
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        append(&log, vec![item(1, 0), item(1, 1)]).await;
        log.save_vote(vote).await.expect("save the vote");
    });
    let before = copy(directory.path());
    Log::clear_entries(directory.path(), NODE, &key()).unwrap();
    // The old segment is still there if the process died before it was removed.
    for has_old_segment in [false, true] {
        if has_old_segment {
            let from = segment::path(before.path(), 1);
            fs::copy(from, segment::path(directory.path(), 1)).unwrap();
        }
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        assert!(log.is_empty());
        assert_eq!(log.vote(), Some(vote));
    }
    assert_eq!(segment::list(directory.path()).expect("list the segments"), vec![2]);
}

#[test]
fn a_log_of_another_node_is_refused() {
    let directory = TempDir::new().unwrap();
    drop(Log::open(directory.path(), NODE, &key()).unwrap());
    let other = NodeId::from_random(8);
    let opened = Log::open(directory.path(), other, &key());
    assert!(matches!(opened, Err(LogError::Foreign { owner: NODE, .. })));
}

#[test]
fn the_log_is_encrypted_and_rejects_another_identity() {
    let directory = TempDir::new().unwrap();
    run(async {
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        append(&log, vec![large_item(0, 100)]).await;
    });
    let bytes = fs::read(segment::path(directory.path(), 1)).unwrap();
    assert!(!bytes.windows(9).any(|window| window == b"xxxxxxxxx"));
    let opened = Log::open(directory.path(), NODE, &DiskKey::derive(b"other key"));
    assert!(matches!(opened, Err(LogError::Sealed { .. })));
}

/// Regression test: decoding a whole segment at once took 23 MiB, which the daemon kept.
#[test]
fn a_long_log_is_opened_in_little_memory() {
    let peak_kib = || -> u64 {
        let status =
            std::fs::read_to_string("/proc/self/status").expect("the process status is readable");
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim().trim_end_matches(" kB").parse().unwrap()
    };
    let directory = TempDir::new().unwrap();
    run(async {
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        let commands = vec![Command::RemoveTask { id: TaskId::from_random(1) }; 1_000];
        let entry = Arc::new(Entry { at: Timestamp::from_millis(0), commands });
        let mut index = 0;
        while log.contents().live_bytes() < 3_500_000 {
            let content = Content::Entry(Proposal(Arc::clone(&entry)));
            append(&log, vec![Item { position: Position { term: 1, index }, content }]).await;
            index += 1;
        }
        drop(log);
        let before = peak_kib();
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        let growth = peak_kib() - before;
        let total_kib = index * 1_000 * size_of::<Command>() as u64 / 1_024;
        println!("{growth} KiB more; all commands are {total_kib} KiB");
        assert!(growth < total_kib / 2, "{growth} KiB, of {total_kib} for all commands");
        assert_eq!(log.bounds().1.map(|last| last.index + 1), Some(index));
    });
}

#[test]
fn queued_appends_share_flushes_and_complete_in_order() {
    let directory = TempDir::new().unwrap();
    run(async {
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        let (sender, receiver) = channel::channel();
        for index in 0..200 {
            let sender = sender.clone();
            let done: Completion = Box::new(move |result| {
                result.unwrap();
                sender.send(index).expect("the receiver is open");
            });
            log.append(vec![item(1, index)], done).await.expect("append the entries");
        }
        drop(sender);
        assert_eq!(receiver.iter().collect::<Vec<_>>(), range(0..200));
        drop(log);
        let scan = Segment::open(directory.path(), 1, &key()).unwrap();
        let frames = scan.frames().count();
        assert!(frames < 150, "{frames} frames for 200 appends");
    });
}

#[test]
fn the_bytes_of_a_frame_are_frozen() {
    let changes = [
        Change::Opened(Summary { owner: NODE, ..Summary::default() }),
        Change::Voted(RaftVote { term: 1, candidate: NODE, is_won: true }),
        Change::Appended(Item {
            position: Position { term: 1, index: 2 },
            content: Content::Blank,
        }),
        Change::Truncated(Some(Position { term: 1, index: 2 })),
        Change::Purged(Position { term: 1, index: 2 }),
        Change::Committed(Position { term: 1, index: 2 }),
    ];
    let mut body = Body::default();
    for change in &changes {
        body.push(&record::encode(change).unwrap());
    }
    let frame = body.into_frame(&key(), 1, 0);
    let hex: String = frame.iter().map(|byte| format!("{byte:02x}")).collect();
    let frozen = "3500000061eea32953374c941dfc52a40ddc54d826dcd8f3b54a7e6daa53a59682\
                  d2def9bff54d8ca99d94042e58a41733061d8b68d6bab9fb1312d0b2";
    assert_eq!(hex, frozen);
}

proptest::proptest! {
    #[test]
    fn arbitrary_bytes_do_not_panic_the_reader(
        bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..600),
    ) {
        let directory = TempDir::new().unwrap();
        fs::write(segment::path(directory.path(), 1), &bytes).expect("write succeeds");
        // Garbage must not be treated as an empty log.
        proptest::prop_assert!(Log::open(directory.path(), NODE, &key()).is_err());
        let _ = record::changes(&bytes);
        let _ = record::change_at(&bytes, bytes.len() / 2);
    }
}

#[test]
fn the_cache_limits_the_number_of_small_entries() {
    let directory = TempDir::new().unwrap();
    run(async {
        let log = Log::open(directory.path(), NODE, &key()).unwrap();
        append(&log, (0..2_000).map(|index| item(1, index)).collect()).await;
        let stored = log.contents().stored(0..u64::MAX, usize::MAX);
        let cached = stored.iter().filter(|it| matches!(it, StoredEntry::Cached(_))).count();
        assert!((1..200).contains(&cached), "{cached}");
        assert_eq!(indexes(&log).await, range(0..2_000));
    });
}
