//! Interprets restic's standard error and exit status.
//!
//! Recent releases print JSON and have an exit status for each common cause. Older ones print text
//! and exit with 1.

use std::collections::VecDeque;

use bramble_cluster::OffsiteRepository;
use serde::Deserialize;

use crate::backup::error::BackupError;

const EXIT_NO_REPOSITORY: i32 = 10;
const EXIT_LOCKED: i32 = 11;
const EXIT_WRONG_PASSWORD: i32 = 12;
const EXIT_KILLED: i32 = 137;
const LINES_MAX: usize = 8;
const LINE_CHARS: usize = 300;
const WARNINGS_MAX: usize = 10;
/// The start of the errors that leave a restored file's data intact, in lower case.
const METADATA_CALLS: [&str; 6] =
    ["lchown", "chmod", "xattr.", "utimesnano", "failed to restore timestamp", "mknod"];

const SSH_ADVICE: &str = "the SSH connection failed: check that the server is reachable, that it \
    accepts the SSH key, and that the known hosts list it";

/// A command's output so far, with credentials redacted.
#[derive(Debug, Clone, Default)]
pub(super) struct Messages {
    /// How often a request has failed, and the last cause.
    pub(super) retries: usize,
    pub(super) retry_cause: Option<String>,
    /// Whether a snapshot was unreadable, which restic only warns about.
    pub(super) has_gaps: bool,
    metadata_errors: usize,
    warnings: Vec<String>,
    first_data_error: Option<String>,
    last_lines: VecDeque<String>,
}

#[derive(Deserialize)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Json {
    Error { error: Cause, item: String },
    ExitError { message: String },
}

#[derive(Deserialize)]
struct Cause {
    message: String,
}

impl Messages {
    pub(super) fn push(&mut self, line: &str, repository: &OffsiteRepository) {
        self.has_gaps |= line.contains("could not load") || line.contains("Ignoring");
        match serde_json::from_str(line) {
            Ok(Json::Error { error, item }) => self.file_error(&item, &error.message, repository),
            Ok(Json::ExitError { message }) => {
                message.lines().for_each(|line| self.text(line, repository));
            }
            Err(_) => self.text(line, repository),
        }
    }

    pub(super) fn contains(&self, text: &str) -> bool {
        self.last_lines.iter().chain(&self.retry_cause).any(|line| line.contains(text))
    }

    /// Whether a restore ran to its end, and every error that it counted concerns metadata.
    pub(super) fn has_only_metadata_errors(&self) -> bool {
        let summary = format!("Fatal: There were {} errors", self.metadata_errors);
        self.first_data_error.is_none() && self.last_lines.contains(&summary)
    }

    pub(super) fn into_warnings(mut self) -> Vec<String> {
        let more = self.metadata_errors - self.warnings.len();
        self.warnings.extend((more > 0).then(|| format!("{more} more metadata errors")));
        self.warnings
    }

    /// The error of a command that exited with `code`.
    pub(super) fn failure(&self, code: i32) -> BackupError {
        let cause = self.first_data_error.as_ref().or(self.retry_cause.as_ref());
        let lines: Vec<_> = cause.into_iter().chain(&self.last_lines).map(String::as_str).collect();
        let message = match lines.is_empty() {
            true => format!("restic failed with status {code}"),
            false => format!("restic failed: {}", lines.join(" ")),
        };
        if code == EXIT_KILLED {
            let message = "restic was killed, probably for lack of memory: raise --memory";
            BackupError::Failed(message.into())
        } else if code == EXIT_WRONG_PASSWORD || self.contains("wrong password") {
            BackupError::Invalid("the recovery key does not open this repository".into())
        } else if code == EXIT_LOCKED || self.contains("already locked") {
            let expiry = "the lock of an interrupted backup expires after 30 minutes";
            BackupError::Unavailable(format!("the repository is locked; {expiry}"))
        } else if code == EXIT_NO_REPOSITORY || self.contains("Is there a repository") {
            BackupError::NotFound(message)
        } else if self.contains("unable to start the sftp session") {
            // restic can close ssh's output before it has read the cause.
            BackupError::Failed(format!("{message}; {SSH_ADVICE}"))
        } else {
            BackupError::Failed(message)
        }
    }

    fn text(&mut self, line: &str, repository: &OffsiteRepository) {
        let ignored = line.strip_prefix("ignoring error for ");
        if let Some((item, error)) = ignored.and_then(|rest| rest.split_once(": ")) {
            self.file_error(item, error, repository);
        } else if let Some((_, rest)) = line.split_once(" returned error, retrying after ") {
            self.retries += 1;
            self.retry_cause = rest.split_once(": ").map(|(_, cause)| shown(cause, repository));
        } else if line.starts_with("\t/") || (line.starts_with('\t') && line.contains(".go:")) {
            // A frame of a stack trace: a function, and then its file.
            self.last_lines.pop_back();
        } else if !line.trim().is_empty() {
            self.last_lines.push_back(shown(line, repository));
            self.last_lines.drain(..self.last_lines.len().saturating_sub(LINES_MAX));
        }
    }

    fn file_error(&mut self, item: &str, error: &str, repository: &OffsiteRepository) {
        let lower = error.trim_end().to_lowercase();
        let is_lost =
            lower.ends_with("no such file or directory") || lower.ends_with("output error");
        let text = if error.contains(item) { error.to_owned() } else { format!("{item}: {error}") };
        if is_lost || !METADATA_CALLS.iter().any(|call| lower.starts_with(call)) {
            self.first_data_error.get_or_insert_with(|| shown(&text, repository));
            return;
        }
        self.metadata_errors += 1;
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(format!("failed to restore metadata: {}", shown(&text, repository)));
        }
    }
}

/// Redacts a line and shortens it in the middle, because the cause comes last.
fn shown(line: &str, repository: &OffsiteRepository) -> String {
    let line = repository.redact(line);
    let mut letters: Vec<_> = line.trim().chars().filter(|letter| !letter.is_control()).collect();
    if letters.len() > LINE_CHARS {
        letters.splice(LINE_CHARS / 2..letters.len() - LINE_CHARS / 2, ['…']);
    }
    letters.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ATTRIBUTE: &str = r#"{"message_type":"error","error":{"message":"xattr.LSet /a user.x: no space left on device"},"during":"restore","item":"/a"}"#;
    const DAMAGE: &str = r#"{"message_type":"error","error":{"message":"ciphertext verification failed"},"during":"restore","item":"/b: chmod"}"#;

    fn read(lines: &[&str]) -> Messages {
        let environment = [("KEY".to_owned(), "a&secret".to_owned())].into();
        let repository = OffsiteRepository { environment, ..OffsiteRepository::default() };
        let mut messages = Messages::default();
        lines.iter().for_each(|line| messages.push(line, &repository));
        messages
    }

    #[test]
    fn a_restore_passes_only_if_every_counted_error_concerns_metadata() {
        let (one, two) = ("Fatal: There were 1 errors", "Fatal: There were 2 errors");
        assert!(read(&[ATTRIBUTE, one]).has_only_metadata_errors());
        let text = "ignoring error for /a: Lchown: lchown /a: operation not permitted";
        assert!(read(&[text, one]).has_only_metadata_errors());
        for lines in [&[ATTRIBUTE][..], &[DAMAGE, one], &[ATTRIBUTE, "unknown", two]] {
            assert!(!read(lines).has_only_metadata_errors(), "{lines:?}");
        }
    }

    #[test]
    fn a_failed_ssh_connection_is_explained_if_restic_has_lost_its_cause() {
        let cause = "subprocess ssh: ssh: connect to host nas port 22: Connection refused";
        let fatal = "Fatal: unable to start the sftp session, error: read |0: file already closed";
        assert!(read(&[fatal]).failure(1).to_string().ends_with(SSH_ADVICE));
        let expected = format!("restic failed: {cause} {fatal}; {SSH_ADVICE}");
        assert_eq!(read(&[cause, fatal]).failure(1), BackupError::Failed(expected));
    }

    #[test]
    fn json_errors_are_decoded_before_they_are_redacted() {
        let line = r#"{"message_type":"exit_error","code":10,"message":"bad a\u0026secret\nmain.run\n\t/main.go:1"}"#;
        let expected = BackupError::NotFound("restic failed: bad ***".to_owned());
        assert_eq!(read(&[line]).failure(EXIT_NO_REPOSITORY), expected);
    }
}
