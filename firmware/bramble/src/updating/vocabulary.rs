//! What this board tells the others to understand.
//!
//! The boards agree on nothing that one of them would not understand. A system on trial may be gone
//! within a minute, and the old one back: until it is kept, the board understands what the old one
//! does.

use std::{fs, path::Path};

use bramble_cluster::format::{Vocabulary, decode, encode};
use tracing::warn;

/// The file in the data folder with the vocabulary of the last system that was kept.
const FILE: &str = "vocabulary";

/// What the board understands, as its daemon starts. A system that is not on trial is kept.
pub(crate) fn understands(data_dir: &Path, is_trial: bool) -> Vocabulary {
    let path = data_dir.join(FILE);
    let report = |_: &_| bramble_durable::corruption::report(&path, "no data was lost");
    let kept = fs::read(&path).ok().and_then(|bytes| decode(&bytes).inspect_err(report).ok());
    if is_trial {
        // The system before may be too old to have left the file.
        return kept.unwrap_or_else(|| Vocabulary::own().clone());
    }
    keep(data_dir);
    Vocabulary::own().clone()
}

/// Writes down what the running system understands, because it is kept.
pub(super) fn keep(data_dir: &Path) {
    let (path, own) = (data_dir.join(FILE), encode(Vocabulary::own()));
    // An idle board writes nothing, however often its daemon starts.
    if fs::read(&path).is_ok_and(|kept| kept == own) {
        return;
    }
    if let Err(error) = bramble_durable::write(&path, &own) {
        warn!(%error, "failed to record this version's schema capabilities for the next trial boot");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_on_trial_understands_what_the_kept_one_does() {
        let data = tempfile::tempdir().unwrap();
        let (data, own, old) = (data.path(), Vocabulary::own(), Vocabulary::default());
        assert_eq!(understands(data, true), *own, "nobody left a word");
        assert!(!data.join(FILE).exists(), "it is not kept yet");
        fs::write(data.join(FILE), encode(&old)).unwrap();
        assert_eq!(understands(data, true), old);
        keep(data);
        assert_eq!(understands(data, true), *own);
    }

    #[test]
    fn a_system_that_is_not_on_trial_writes_its_vocabulary_once() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join(FILE);
        fs::write(&path, encode(&Vocabulary::default())).unwrap();
        assert_eq!(understands(data.path(), false), *Vocabulary::own());
        let written = fs::metadata(&path).unwrap().modified().unwrap();
        assert_eq!(understands(data.path(), false), *Vocabulary::own());
        assert_eq!(fs::metadata(&path).unwrap().modified().unwrap(), written);
        assert_eq!(decode::<Vocabulary>(&fs::read(&path).unwrap()).as_ref(), Ok(Vocabulary::own()));
    }
}
