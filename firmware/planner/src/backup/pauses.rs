//! Whether backups pause an application too long to run every hour.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The entry of a rule that is present while the cluster knows that its volume's pauses are long.
pub const LONG_PAUSES_KEY: &str = "long-pauses";
const PAUSE_MAX: Duration = Duration::from_secs(2);
const WINDOW: usize = 5;

/// Whether each of a volume's recent pauses was too long, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pauses(Vec<bool>);

impl Pauses {
    /// Adds the newest pause.
    pub fn record(&mut self, pause: Duration) {
        self.0.push(pause > PAUSE_MAX);
        if self.0.len() > WINDOW {
            self.0.remove(0);
        }
    }

    /// The verdict of three of the last five pauses; `None` until that many agree.
    pub fn are_long(&self) -> Option<bool> {
        [true, false].into_iter().find(|verdict| {
            self.0.iter().filter(|is_long| **is_long == *verdict).count() > WINDOW / 2
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_recent_pauses_decides() {
        let verdict = |seconds: &[u64]| {
            let mut pauses = Pauses::default();
            seconds.iter().for_each(|pause| pauses.record(Duration::from_secs(*pause)));
            pauses.are_long()
        };
        assert_eq!(verdict(&[600, 9]), None);
        assert_eq!(verdict(&[600, 2, 0, 9, 1]), Some(false));
        assert_eq!(verdict(&[0, 0, 0, 3, 3, 0, 3]), Some(true));
        assert_eq!(verdict(&[9, 9, 9, 9, 9, 1, 1, 1]), Some(false));
    }
}
