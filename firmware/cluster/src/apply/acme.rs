//! Commands about the certificates of ingress routes.

use std::sync::Arc;

use super::Stamp;
use crate::{
    Applied, ClusterState, Outcome, Rejection,
    acme::{
        Acme, AcmeChallenge, AcmeChange, AcmeCommand, AcmeEntry, AcmeSettings, Certificate, LocalCa,
    },
};

impl ClusterState {
    /// The state of the ACME client, if it was ever configured.
    pub fn acme(&self) -> Option<&Acme> {
        self.acme.as_deref()
    }

    /// The local CA, even if it is disabled.
    pub fn local_ca(&self) -> Option<&LocalCa> {
        self.acme()?.local_ca.as_deref()
    }

    /// The certificate to serve for a host name.
    pub fn certificate_for(&self, host: &str) -> Option<&Certificate> {
        self.acme()?.certificate_for(host).or_else(|| self.local_ca()?.certificate(host))
    }

    /// The host name, token and key authorization of each HTTP-01 challenge.
    pub fn http_challenges(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        let entries = self.acme.iter().flat_map(|acme| &acme.entries);
        entries.filter_map(|(name, entry)| match entry.challenge.as_ref()? {
            AcmeChallenge::Http { token, key_authorization } => {
                Some((name.as_str(), token.as_str(), key_authorization.as_str()))
            }
            AcmeChallenge::Dns { .. } => None,
        })
    }

    /// Installs a backup's certificates. Devices may trust the current local CA, so it is kept
    /// unless the backup has one.
    pub(super) fn restore_acme(&mut self, restored: Option<Arc<Acme>>) {
        let Some(mut acme) = restored else { return };
        if let Some(own) = self.local_ca() {
            let ca = Arc::make_mut(&mut acme).local_ca.get_or_insert_with(|| own.clone().into());
            // Nodes notice a change by the revision.
            Arc::make_mut(ca).revision = own.revision.saturating_add(1);
        }
        self.acme = Some(acme);
    }

    pub(super) fn apply_acme(&mut self, command: &AcmeCommand, _: Stamp) -> Outcome {
        let mut acme = self.acme().cloned().unwrap_or_default();
        let applied = acme.apply(command)?;
        self.acme = Some(Arc::new(acme));
        Ok(applied)
    }
}

impl Acme {
    /// Applies a command, unless it is stale.
    pub fn apply(&mut self, command: &AcmeCommand) -> Outcome {
        require_current(command.generation == self.generation)?;
        match &command.change {
            AcmeChange::Configure(settings) if *settings == self.settings => {
                return Ok(Applied::Unchanged);
            }
            AcmeChange::Configure(settings) => self.configure(settings),
            AcmeChange::SetAccount { previous, account } => {
                require_current(self.account.as_ref().map(|it| &it.url) == previous.as_ref())?;
                self.account.clone_from(account);
            }
            AcmeChange::Put { name, entry } => {
                require_current(self.revision(name) == entry.revision)?;
                let revision = entry.revision.saturating_add(1);
                let entry = AcmeEntry { revision, ..AcmeEntry::clone(entry) };
                self.entries.insert(name.clone(), Arc::new(entry));
            }
            AcmeChange::Forget { name, revision } => {
                require_current(self.revision(name) == *revision)?;
                self.entries.remove(name);
            }
            AcmeChange::SetLocalCa(revision, next) => {
                let current = self.local_ca.as_ref();
                require_current(current.map_or(0, |ca| ca.revision) == *revision)?;
                // Revisions start again with each CA.
                require_current(current.zip(next.as_ref()).is_none_or(|(a, b)| a.root == b.root))?;
                let revision = revision.saturating_add(1);
                self.local_ca =
                    next.as_deref().map(|ca| Arc::new(LocalCa { revision, ..ca.clone() }));
            }
            AcmeChange::Renew(name) => {
                let entry = Arc::make_mut(self.entries.entry(name.clone()).or_default());
                if entry.failure.is_none() && (entry.is_requested || entry.order.is_some()) {
                    return Ok(Applied::Unchanged);
                }
                entry.revision = entry.revision.saturating_add(1);
                entry.is_requested = true;
                end_backoff(entry);
            }
        }
        Ok(Applied::Done)
    }

    fn revision(&self, name: &str) -> u64 {
        self.entries.get(name).map_or(0, |entry| entry.revision)
    }

    fn configure(&mut self, settings: &AcmeSettings) {
        let is_other_ca = settings.directory != self.settings.directory;
        self.settings = settings.clone();
        self.generation = self.generation.saturating_add(1);
        if is_other_ca {
            self.account = None;
        }
        for entry in self.entries.values_mut().map(Arc::make_mut) {
            end_backoff(entry);
            if is_other_ca {
                (entry.order, entry.failure, entry.issued) = (None, None, Vec::new());
            }
        }
    }
}

/// Clears the backoff, except for a delay that a server demanded.
fn end_backoff(entry: &mut AcmeEntry) {
    match &mut entry.failure {
        Some(failure) if failure.retry_after.is_some() => failure.count = 0,
        failure => *failure = None,
    }
}

fn require_current(is_current: bool) -> Result<(), Rejection> {
    match is_current {
        true => Ok(()),
        false => Err(Rejection::invalid("certificate update", "the state has changed; try again")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_replaces_the_local_ca_only_with_another() {
        let mut state = ClusterState::default();
        let steps = [(Some("own"), "own"), (None, "own"), (Some("saved"), "saved")];
        for (revision, (root, expected)) in (0..).zip(steps) {
            let ca = root.map(|root| LocalCa { root: root.to_owned(), ..LocalCa::default() });
            state.restore_acme(Some(Acme { local_ca: ca.map(Arc::new), ..Acme::default() }.into()));
            let ca = state.local_ca().unwrap();
            assert_eq!((ca.root.as_str(), ca.revision), (expected, revision));
        }
    }
}
