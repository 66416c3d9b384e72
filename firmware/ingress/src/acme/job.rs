//! The work on one certificate name, and its writes to the cluster state.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use bramble_cluster::{
    ClusterState, Command,
    acme::{Acme, AcmeChange, AcmeCommand, AcmeEntry, AcmeSettings},
};
use bramble_control::{acme::parse_certificates, cluster::Propose};
use bramble_http::{Client, Connector};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, watch};

use super::failure::{Failure, Kind};

/// The state shared by one leader's jobs.
pub(super) struct Shared {
    pub(super) states: watch::Receiver<Arc<ClusterState>>,
    propose: Propose,
    connector: Connector,
    locks: Mutex<BTreeMap<String, Arc<AsyncMutex<()>>>>,
}

/// The work on one certificate name.
pub(super) struct Job {
    pub(super) name: String,
    pub(super) settings: AcmeSettings,
    /// The working copy, which [`Job::save`] commits.
    pub(super) entry: AcmeEntry,
    generation: u64,
    shared: Arc<Shared>,
}

impl Shared {
    pub(super) fn new(
        states: watch::Receiver<Arc<ClusterState>>,
        propose: Propose,
        connector: Connector,
    ) -> Arc<Self> {
        Arc::new(Self { states, propose, connector, locks: Mutex::default() })
    }
}

impl Job {
    pub(super) fn new(shared: &Arc<Shared>, acme: &Acme, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            settings: acme.settings.clone(),
            entry: acme.entries.get(name).map(|it| AcmeEntry::clone(it)).unwrap_or_default(),
            generation: acme.generation,
            shared: Arc::clone(shared),
        }
    }

    pub(super) fn state(&self) -> Arc<ClusterState> {
        Arc::clone(&self.shared.states.borrow())
    }

    /// A client with the node's HTTP proxies and the configured CAs.
    pub(super) fn client(&self) -> Client {
        let authorities = parse_certificates(&self.settings.ca_certificates).unwrap_or_default();
        Client::new(self.shared.connector.with_authorities(&authorities))
    }

    /// Excludes the other jobs from a resource.
    pub(super) async fn lock(&self, resource: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.shared.locks.lock().unwrap_or_else(PoisonError::into_inner);
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry(resource.to_owned()).or_default())
        };
        lock.lock_owned().await
    }

    /// Commits the entry, unless another writer has changed it or the settings.
    pub(super) async fn save(&mut self) -> Result<(), Failure> {
        let (name, entry) = (self.name.clone(), Box::new(self.entry.clone()));
        self.commit(AcmeChange::Put { name, entry }).await?;
        self.entry.revision += 1;
        Ok(())
    }

    pub(super) async fn forget(&self) -> Result<(), Failure> {
        let (name, revision) = (self.name.clone(), self.entry.revision);
        self.commit(AcmeChange::Forget { name, revision }).await
    }

    pub(super) async fn commit(&self, change: AcmeChange) -> Result<(), Failure> {
        let command = Command::Acme(Box::new(AcmeCommand { generation: self.generation, change }));
        let reason = match (self.shared.propose)(vec![command]).await.map(|mut all| all.pop()) {
            Ok(Some(Ok(_))) => return Ok(()),
            Ok(Some(Err(rejection))) => rejection.to_string(),
            Ok(None) => "the leader returned an empty response".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(Failure::new(reason).of_kind(Kind::Rejected))
    }
}
