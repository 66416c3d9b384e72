//! A copy's state, from `/proc/drbd`. Reading that file never waits for a disk or a peer.

pub(crate) const PROC_DRBD: &str = "/proc/drbd";

/// The state of the link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connection {
    /// No link is configured, or the peers rejected each other.
    StandAlone,
    /// A link is configured but not established.
    Connecting,
    /// One copy is being updated from the other.
    Resyncing,
    /// Writes are replicated and no resync is running.
    Connected,
}

/// DRBD's view of a copy's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disk {
    /// The disk is detached.
    Diskless,
    /// Blank or partly resynced: not a valid file system.
    Inconsistent,
    /// Valid, and known to be stale.
    Outdated,
    /// Not connected, or in a transition.
    Unknown,
    /// Valid. A disconnected copy reports this even when it is stale.
    UpToDate,
}

/// The state of an attached copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Whether this copy accepts writes.
    pub is_primary: bool,
    /// The link.
    pub connection: Connection,
    /// This copy's data.
    pub disk: Disk,
    /// The other copy's data.
    pub peer_disk: Disk,
    /// Whether I/O waits because the peer was lost.
    pub is_frozen: bool,
    /// Whether the copies are being compared.
    pub is_verifying: bool,
    /// Whether the disk returned an error. The copy must be taken down.
    pub has_disk_failed: bool,
    /// Whether the file system is mounted in the caller's namespace.
    pub is_mounted: bool,
    /// The size of the replicated device.
    pub bytes: u64,
    /// How much a resync has left to compare, or a verification has found to differ.
    pub out_of_sync_bytes: u64,
}

impl Status {
    /// Whether both copies are current and every write waits for both.
    pub fn is_in_sync(&self) -> bool {
        self.connection == Connection::Connected
            && (self.disk, self.peer_disk) == (Disk::UpToDate, Disk::UpToDate)
            && !self.is_frozen
            && !self.has_disk_failed
    }

    /// During a resync, the share of the volume that is in sync, from 0 to 99.
    pub fn resync_percent(&self) -> Option<u8> {
        let done = self.bytes.saturating_sub(self.out_of_sync_bytes);
        let percent = u8::try_from((done.saturating_mul(100) / self.bytes.max(1)).min(99)).ok();
        percent.filter(|_| self.connection == Connection::Resyncing)
    }

    /// The fields that `/proc/drbd` provides. `None` if the minor is missing or unconfigured.
    pub(crate) fn parse(text: &str, minor: u32) -> Option<Self> {
        let prefix = format!("{minor}: cs:");
        let mut lines = text.lines();
        let line = lines.find_map(|line| line.trim_start().strip_prefix(&prefix))?;
        let mut words = line.split_whitespace();
        let connection = parse_connection(words.next()?);
        let is_primary = words.next()?.starts_with("ro:Primary");
        let (disk, peer_disk) = words.next()?.strip_prefix("ds:")?.split_once('/')?;
        let kibibytes: u64 = lines.next()?.split_once(" oos:")?.1.trim().parse().ok()?;
        Some(Self {
            is_primary,
            connection,
            disk: parse_disk(disk),
            peer_disk: parse_disk(peer_disk),
            is_frozen: words.next_back()?.starts_with('s'),
            is_verifying: line.starts_with("Verify"),
            has_disk_failed: false,
            is_mounted: false,
            bytes: 0,
            out_of_sync_bytes: kibibytes << 10,
        })
    }
}

fn parse_connection(word: &str) -> Connection {
    match word {
        "StandAlone" => Connection::StandAlone,
        "Connected" | "VerifyS" | "VerifyT" => Connection::Connected,
        _ if word.contains("Sync") || word.starts_with("WFBitMap") => Connection::Resyncing,
        _ => Connection::Connecting,
    }
}

fn parse_disk(word: &str) -> Disk {
    match word {
        "Diskless" | "Failed" => Disk::Diskless,
        "Inconsistent" => Disk::Inconsistent,
        "Outdated" => Disk::Outdated,
        "UpToDate" => Disk::UpToDate,
        _ => Disk::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "version: 8.4.11 (api:1/proto:86-101)
 1: cs:Unconfigured
 2: cs:StandAlone ro:Primary/Unknown ds:UpToDate/DUnknown   s-----
    ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:0 pe:0 ua:0 ap:1 ep:1 wo:f oos:0

13: cs:SyncTarget ro:Secondary/Primary ds:Inconsistent/UpToDate C r-----
    ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:1024
\t[==============>.....] sync'ed: 75.0% (1024/4096)K
7788: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----
    ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:0
";

    #[test]
    fn each_minor_has_its_own_state() {
        let parse = |minor| Status::parse(TEXT, minor);
        assert_eq!((parse(1), parse(3)), (None, None));
        let frozen = parse(2).unwrap();
        assert!(frozen.is_frozen && frozen.is_primary && !frozen.is_in_sync());
        let target = Status { bytes: 4 << 20, ..parse(13).unwrap() };
        assert_eq!((target.disk, target.resync_percent()), (Disk::Inconsistent, Some(75)));
        assert!(!target.is_primary && !target.is_frozen && !target.is_in_sync());
        let healthy = parse(7788).unwrap();
        assert!(healthy.is_in_sync() && healthy.resync_percent().is_none());
        assert!(!Status { has_disk_failed: true, ..healthy }.is_in_sync());
    }
}
