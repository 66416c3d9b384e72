//! Queries groups of time servers in order of preference.

use std::{collections::BTreeMap, time::Instant};

use super::{QueryError, Sample, policy::KISS_OF_DEATH_BACKOFF, query};

/// Remembers which servers have refused requests, so that they are skipped while others are used.
#[derive(Debug, Default)]
pub struct Fallback {
    refused_at: BTreeMap<String, Instant>,
}

impl Fallback {
    /// The time of the first group that has one. Later groups are not contacted.
    ///
    /// # Errors
    /// If no group has the time; [`QueryError::KissOfDeath`] only if all of them refuse requests.
    pub async fn query(&mut self, groups: &[Vec<String>]) -> Result<Sample, QueryError> {
        self.refused_at.retain(|_, at| at.elapsed() < KISS_OF_DEATH_BACKOFF);
        let mut failures: Option<Vec<String>> = None;
        for group in groups {
            let mut servers = group.clone();
            servers.retain(|server| !self.refused_at.contains_key(server));
            if servers.is_empty() {
                continue;
            }
            match query(&servers).await {
                Ok(sample) => return Ok(sample),
                Err(QueryError::KissOfDeath) => {
                    self.refused_at.extend(servers.into_iter().map(|it| (it, Instant::now())));
                }
                Err(QueryError::NoValidResponse { reasons }) => {
                    failures.get_or_insert_default().extend(reasons)
                }
                Err(error) => failures.get_or_insert_default().push(error.to_string()),
            }
        }
        Err(failures
            .map_or(QueryError::KissOfDeath, |reasons| QueryError::NoValidResponse { reasons }))
    }
}
