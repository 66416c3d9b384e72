//! The leader's record of the latest OS, and the nodes that it is offered for.
//!
//! This is held only in memory, so a check writes nothing, and a new leader checks again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_api_types::os::OsStatus;
use bramble_cluster::{
    NodeId,
    settings::{Settings, UPDATES_URL},
};
use bramble_update::Content;
use semver::Version;
use tokio::{sync::Mutex, time::Instant};

const CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// The delay after a first failure, which then doubles. After a power cut, the router and the time
/// that TLS needs are often minutes late.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(3_600);

/// The inputs and the result of the check for OS updates.
#[derive(Debug, Default)]
pub struct OsOffer {
    /// This node's `[mqtt] updates`. Clients do not get it, because it may contain a token.
    pub configured_url: Option<String>,
    /// The OS of each Ready node.
    pub(crate) systems: BTreeMap<NodeId, OsStatus>,
    pub(crate) check: Check,
    /// Held during a check.
    pub(crate) checking: Arc<Mutex<()>>,
    /// Held while an update file is in memory.
    pub(crate) staging: Arc<Mutex<()>>,
}

/// Where a URL is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    File,
    Settings,
    Image,
}

/// The checks of one URL. Its times are monotonic, because NTP may step the clock.
#[derive(Debug, Default)]
pub(crate) struct Check {
    pub(crate) channel: Option<(Source, String)>,
    /// The last success, which outlasts failures.
    pub(crate) found: Option<(Instant, Release)>,
    pub(crate) error: Option<String>,
    pub(crate) due: Option<Instant>,
    retry: Duration,
}

#[derive(Debug)]
pub(crate) struct Release {
    pub(crate) version: Version,
    pub(crate) notes: String,
    pub(crate) boards: BTreeMap<String, Download>,
}

#[derive(Debug, Clone)]
pub(crate) struct Download {
    pub(crate) url: String,
    /// `None` if `[mqtt] updates` names the update file itself.
    pub(crate) content: Option<Content>,
}

impl OsOffer {
    /// The offered version for each node that runs an older one.
    pub fn versions(&self) -> BTreeMap<NodeId, String> {
        self.systems
            .keys()
            .filter_map(|node| Some((*node, self.for_node(*node)?.0.to_string())))
            .collect()
    }

    /// Whether both the latest release and the node's OS are known.
    pub(crate) fn is_known(&self, node: NodeId) -> bool {
        self.check.found.is_some() && self.systems.contains_key(&node)
    }

    pub(crate) fn for_node(&self, node: NodeId) -> Option<(&Version, &Download)> {
        let (_, Release { version, boards, .. }) = self.check.found.as_ref()?;
        let system = self.systems.get(&node).filter(|system| system.is_appliance)?;
        let is_newer = version.cmp_precedence(&system.version.parse().ok()?).is_gt();
        is_newer.then_some((version, boards.get(&system.board)?))
    }

    /// The image whose keys and channel apply: the leader's, or another node's if it has none.
    pub(crate) fn image(&self, leader: NodeId) -> Option<&OsStatus> {
        let mut systems = self.systems.get(&leader).into_iter().chain(self.systems.values());
        systems.find(|system| !system.trusted_keys.is_empty())
    }

    /// Selects the URL to check, and forgets the results of any other.
    pub(crate) fn select_channel(&mut self, leader: NodeId, settings: &Settings) {
        let urls = [
            (Source::File, self.configured_url.as_deref()),
            (Source::Settings, settings.get(UPDATES_URL)),
            (Source::Image, self.image(leader).and_then(|image| image.channel.as_deref())),
        ];
        let channel = urls.into_iter().find_map(|(source, url)| Some((source, url?.to_owned())));
        if channel != self.check.channel {
            self.check = Check { channel, ..Check::default() };
        }
    }
}

impl Check {
    pub(crate) fn record(&mut self, result: Result<Release, String>, now: Instant) {
        match result {
            Ok(release) => {
                (self.found, self.error, self.retry) = (Some((now, release)), None, Duration::ZERO);
                self.due = Some(now + CHECK_INTERVAL);
            }
            Err(error) => {
                self.retry = (self.retry * 2).clamp(RETRY_MIN, RETRY_MAX);
                (self.error, self.due) = (Some(error), Some(now + self.retry));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release() -> Release {
        let boards = [("rpi".to_owned(), Download { url: String::new(), content: None })].into();
        Release { version: "1.10.0+b".parse().unwrap(), notes: String::new(), boards }
    }

    #[test]
    fn only_older_appliances_of_a_listed_board_get_an_offer() {
        let mut offer = OsOffer::default();
        offer.check.record(Ok(release()), Instant::now());
        for (is_appliance, board, version, offers) in [
            (true, "rpi", "1.9.0", 1),
            (true, "rpi", "1.10.0-rc.1", 1),
            (true, "rpi", "1.10.0+a", 0),
            (true, "rpi", "2.0.0", 0),
            (true, "qemu-arm64", "1.9.0", 0),
            (false, "rpi", "1.9.0", 0),
        ] {
            let system = OsStatus {
                is_appliance,
                board: board.into(),
                version: version.into(),
                ..OsStatus::default()
            };
            offer.systems.insert(NodeId::from_random(1), system);
            assert_eq!(offer.versions().len(), offers, "{board} {version}");
        }
    }

    #[test]
    fn failures_back_off_and_keep_the_last_result() {
        let (mut check, now) = (Check::default(), Instant::now());
        let mut delay = |result| {
            check.record(result, now);
            check.due.unwrap() - now
        };
        let delays = Vec::from_iter((0..20).map(|_| delay(Err(String::new()))));
        assert_eq!([delays[0], delays[1], delays[19]], [RETRY_MIN, RETRY_MIN * 2, RETRY_MAX]);
        assert_eq!(delay(Ok(release())), CHECK_INTERVAL);
        assert_eq!(delay(Err(String::new())), RETRY_MIN);
        assert!(check.found.is_some());
    }
}
