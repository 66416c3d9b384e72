//! Test nodes on a segment: one runs the uplink, and the others simulate its LAN.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use bramble_network::{
    Segment,
    uplink::{self, Origin, Settings, Status},
};
use nlink::netlink::namespace;
use tokio::sync::watch;

/// A thread in another network namespace. It ends when this is dropped.
pub(crate) struct Helper {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Helper {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let result = self.thread.take().map(JoinHandle::join);
        if !std::thread::panicking() {
            assert!(!matches!(result, Some(Err(_))), "a helper has panicked");
        }
    }
}

/// Runs `work` in a namespace. Its argument returns `true` when it should stop.
pub(crate) fn in_namespace(
    namespace: &Path,
    work: impl FnOnce(&dyn Fn() -> bool) + Send + 'static,
) -> Helper {
    let stop = Arc::new(AtomicBool::new(false));
    let is_stopped = Arc::clone(&stop);
    let namespace = namespace.to_owned();
    let thread = std::thread::spawn(move || {
        let _inside = namespace::enter_path(&namespace).expect("the namespace is there");
        work(&|| is_stopped.load(Ordering::Relaxed));
    });
    Helper { stop, thread: Some(thread) }
}

/// A segment and the directory it lives in.
pub(crate) struct Network {
    directory: tempfile::TempDir,
    pub(crate) segment: Segment,
}

impl Network {
    /// A segment with two nodes: 1 runs the uplink and 2 the servers.
    pub(crate) async fn new(network: Ipv4Addr) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let segment = Segment::new(&directory.path().join("net"), network);
        segment.create().await.expect("creating network namespaces requires root");
        segment.attach(1).await.expect("the node is attached to the switch");
        segment.attach(2).await.expect("the node is attached to the switch");
        Self { directory, segment }
    }

    /// The namespace of a node.
    pub(crate) fn namespace(&self, number: u8) -> PathBuf {
        self.directory.path().join("net").join(number.to_string())
    }

    /// The path of node 1's `resolv.conf`.
    pub(crate) fn resolv_conf(&self) -> PathBuf {
        self.directory.path().join("resolv.conf")
    }

    /// The settings for node 1, which uses DHCP.
    pub(crate) fn settings(&self) -> Settings {
        Settings {
            interface: Some("eth0".to_owned()),
            resolv_conf: self.resolv_conf(),
            ..Settings::new("rubus")
        }
    }

    /// Starts the uplink of node 1.
    pub(crate) fn start(&self, settings: Settings) -> TestNode {
        let (sender, status) = watch::channel(Status::default());
        let helper = in_namespace(&self.namespace(1), move |stop| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("build the runtime");
            runtime.block_on(async {
                let stopped = async {
                    while !stop() {
                        tokio::time::sleep(Duration::from_millis(20)).await;
                    }
                };
                tokio::select! {
                    result = uplink::run(settings, sender) => panic!("the uplink ended: {result:?}"),
                    () = stopped => {}
                }
            });
        });
        TestNode { status, _helper: helper }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let removed = self.segment.remove();
        if !std::thread::panicking() {
            removed.expect("the segment is removed");
        }
    }
}

/// A node whose uplink runs until this is dropped.
pub(crate) struct TestNode {
    status: watch::Receiver<Status>,
    _helper: Helper,
}

impl TestNode {
    /// Waits until the status satisfies `condition`, and returns the elapsed time.
    pub(crate) async fn wait(
        &mut self,
        seconds: u64,
        condition: impl Fn(&Status) -> bool,
    ) -> Duration {
        let started_at = Instant::now();
        let waited = self.status.wait_for(|status| condition(status));
        let outcome = tokio::time::timeout(Duration::from_secs(seconds), waited).await.map(drop);
        assert!(outcome.is_ok(), "after {seconds} s: {:?}", *self.status.borrow());
        started_at.elapsed()
    }

    pub(crate) fn status(&self) -> Status {
        self.status.borrow().clone()
    }
}

/// Whether this is the node's only IPv4 address and has this origin.
pub(crate) fn has_address(status: &Status, address: Ipv4Addr, origin: Origin) -> bool {
    let addresses: Vec<_> =
        status.addresses.iter().filter(|known| known.address.is_ipv4()).collect();
    matches!(addresses[..], [known] if known.address == IpAddr::V4(address) && known.origin == origin)
}
