//! Commands about off-site backups.

use std::sync::Arc;

use super::Stamp;
use crate::{Applied, ClusterState, Offsite, OffsiteCommand, Outcome, Rejection};

impl ClusterState {
    /// The off-site backups, if they are enabled.
    pub fn offsite(&self) -> Option<&Offsite> {
        self.offsite.as_deref()
    }

    pub(super) fn apply_offsite(&mut self, command: &OffsiteCommand, stamp: Stamp) -> Outcome {
        match (command, &mut self.offsite) {
            (OffsiteCommand::Disable, offsite) => *offsite = None,
            (OffsiteCommand::Enable(settings), offsite) => {
                let offsite = Arc::make_mut(offsite.get_or_insert_default());
                if offsite.settings.repository.address != settings.repository.address {
                    *offsite = Offsite::default();
                    offsite.report.history.scheduled_since = stamp.at;
                }
                offsite.settings = (**settings).clone();
                (offsite.version, offsite.requested) = (stamp.version, stamp.version);
            }
            (OffsiteCommand::Request, Some(offsite)) => {
                Arc::make_mut(offsite).requested = stamp.version;
            }
            (OffsiteCommand::Report { version, report }, Some(offsite))
                if *version == offsite.version && report.answered >= offsite.report.answered =>
            {
                Arc::make_mut(offsite).report = (**report).clone();
            }
            _ => return Err(Rejection::invalid("off-site backup", "its settings have changed")),
        }
        Ok(Applied::Done)
    }
}
