//! Queries groups of time servers in order of preference.

use std::{collections::BTreeMap, time::Instant};

use super::{AskError, Sample, ask, policy::UNWELCOME_PAUSE};

/// Remembers which servers have refused requests, so that they are skipped while others are used.
#[derive(Debug, Default)]
pub struct Fallback {
    refused_at: BTreeMap<String, Instant>,
}

impl Fallback {
    /// The time of the first group that has one. Later groups are not contacted.
    ///
    /// # Errors
    /// If no group has the time; [`AskError::Unwelcome`] only if all of them refuse requests.
    pub async fn ask(&mut self, groups: &[Vec<String>]) -> Result<Sample, AskError> {
        self.refused_at.retain(|_, at| at.elapsed() < UNWELCOME_PAUSE);
        let mut failures: Option<Vec<String>> = None;
        for group in groups {
            let mut servers = group.clone();
            servers.retain(|server| !self.refused_at.contains_key(server));
            if servers.is_empty() {
                continue;
            }
            match ask(&servers).await {
                Ok(sample) => return Ok(sample),
                Err(AskError::Unwelcome) => {
                    self.refused_at.extend(servers.into_iter().map(|it| (it, Instant::now())));
                }
                Err(AskError::Nobody { reasons }) => {
                    failures.get_or_insert_default().extend(reasons)
                }
                Err(error) => failures.get_or_insert_default().push(error.to_string()),
            }
        }
        Err(failures.map_or(AskError::Unwelcome, |reasons| AskError::Nobody { reasons }))
    }
}
