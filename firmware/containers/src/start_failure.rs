//! Decodes why a process did not start.
//!
//! libcontainer passes errors out of the container as text, and so does the supervisor, which may
//! be of an earlier release. Only this module reads that text.

/// Why a process did not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartFailure {
    /// The program or working directory does not exist.
    NotFound,
    /// The program cannot be executed.
    NotExecutable,
    /// Any other cause.
    Other,
}

impl StartFailure {
    /// The cause of a [`crate::Refusal::NotStarted`], and its message in Docker's form.
    pub fn decode(reason: &str) -> (Self, &str) {
        let message = reason.find("exec: \"").map_or(reason, |at| &reason[at..]);
        let cause = message.rsplit_once("\": ").map_or(message, |(_, cause)| cause);
        let known = [
            ("not found in $PATH", Self::NotFound),
            ("no such file", Self::NotFound),
            ("permission denied", Self::NotExecutable),
            ("is a directory", Self::NotExecutable),
        ];
        let found = known.into_iter().find(|(text, _)| cause.contains(text));
        (found.map_or(Self::Other, |(_, it)| it), message)
    }

    /// The exit code that a shell uses for this failure.
    pub const fn exit_code(self) -> Option<i32> {
        match self {
            Self::NotFound => Some(127),
            Self::NotExecutable => Some(126),
            Self::Other => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::StartFailure;

    #[test]
    fn the_name_of_the_program_does_not_affect_the_exit_code() {
        let code = |reason| StartFailure::decode(reason).0.exit_code();
        assert_eq!(code("exec: \"/no such file\": permission denied"), Some(126));
        assert_eq!(code("init: exec: \"a\": executable file not found in $PATH"), Some(127));
        assert_eq!(code("exec: \"is a directory\": i/o error"), None);
    }
}
