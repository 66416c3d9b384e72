//! The file name of a stored backup.

use std::fmt;

use jiff::{civil::DateTime, tz::Offset};

use crate::{Timestamp, VolumeId};

const STAMP: &str = "%Y%m%dT%H%M%SZ";
const LEGACY_STAMP: &str = "%Y%m%dT%H%MZ";
/// Leaves room for the rest of a temporary file's name within 255 bytes.
const STEM_BYTES: usize = 160;

/// What a backup contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupKind {
    /// A tar archive of the volume's files.
    Files,
    /// The output of the backup command.
    Dump,
}

/// `STEM-TIME-VOLUME_ID-SEQUENCE.tar.zst`, or `STEM-TIME.tar.gz` from before volumes had ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupName {
    /// The volume's name, made safe by [`Self::stem_of`].
    pub stem: String,
    /// When the backup started, by the clock of the volume's node.
    pub taken_at: Timestamp,
    /// The volume; `None` for a legacy file, which any volume of that name may have written.
    pub volume: Option<VolumeId>,
    /// Orders one volume's backups in one directory, independently of the clocks.
    pub sequence: u64,
    /// What the file contains.
    pub kind: BackupKind,
}

impl BackupName {
    /// The start of the file names for a volume name or bind path.
    pub fn stem_of(volume: &str) -> String {
        volume.chars().map(|it| if is_safe(it) { it } else { '_' }).take(STEM_BYTES).collect()
    }

    /// Parses a file name. `None` means that the file is not a backup.
    pub fn parse(file: &str) -> Option<Self> {
        let (rest, compression) = file.rsplit_once('.')?;
        let (rest, kind) = rest.rsplit_once('.')?;
        let kind = if kind == "dump" { BackupKind::Dump } else { BackupKind::Files };
        let (rest, volume, sequence, format) = if compression == "zst" {
            let (rest, sequence) = rest.rsplit_once('-')?;
            let (rest, id) = rest.rsplit_once('-')?;
            (rest, Some(id.parse().ok()?), sequence.parse().ok()?, STAMP)
        } else {
            (rest, None, 0, LEGACY_STAMP)
        };
        let (stem, stamp) = rest.rsplit_once('-')?;
        let time = Offset::UTC.to_timestamp(DateTime::strptime(format, stamp).ok()?).ok()?;
        let taken_at = Timestamp::from_millis(time.as_millisecond().try_into().ok()?);
        let name = Self { stem: stem.to_owned(), taken_at, volume, sequence, kind };
        let is_plain = !stem.is_empty() && !stem.starts_with('.') && stem.chars().all(is_safe);
        (is_plain && name.to_string() == file).then_some(name)
    }

    /// Whether a volume with this name or path may have written the backup.
    pub fn is_named(&self, volume: &str) -> bool {
        self.stem == volume || self.stem == Self::stem_of(volume)
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { stem, sequence, .. } = self;
        let time = i64::try_from(self.taken_at.as_millis()).unwrap_or(i64::MAX);
        let time = jiff::Timestamp::from_millisecond(time).unwrap_or(jiff::Timestamp::MAX);
        let kind = match self.kind {
            BackupKind::Files => "tar",
            BackupKind::Dump => "dump",
        };
        match self.volume {
            Some(id) => {
                write!(formatter, "{stem}-{}-{id}-{sequence}.{kind}.zst", time.strftime(STAMP))
            }
            None => write!(formatter, "{stem}-{}.{kind}.gz", time.strftime(LEGACY_STAMP)),
        }
    }
}

const fn is_safe(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '.' | '-')
}
