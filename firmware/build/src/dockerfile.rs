//! Dockerfiles: what they say, without what it means. Variables stand in it as they were written.

mod instruction;
mod lines;
mod mount;
mod words;

pub use self::instruction::RunNetwork;
pub(crate) use self::{
    instruction::{CommandLine, Copy, Healthcheck, Instruction, Run},
    lines::Heredoc,
    mount::{MountKind, RunMount},
};

use self::lines::{Line, Lines};

/// Bytes of a Dockerfile, at most.
pub(crate) const DOCKERFILE_BYTES: usize = 1 << 20;
/// Instructions of a Dockerfile, at most.
const STEPS: usize = 4_096;

/// A Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Dockerfile {
    /// What escapes a character: a backslash, unless the file says a backtick.
    pub escape: char,
    /// `ARG` before the first `FROM`.
    pub arguments: Vec<Step>,
    /// The stages. There is at least one.
    pub stages: Vec<Stage>,
}

/// What a `FROM` begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stage {
    /// Its `FROM`, as it was written.
    pub text: String,
    /// The image or the stage that it goes on with.
    pub base: String,
    /// Its name; empty has none.
    pub name: String,
    /// `--platform`; empty is the board's.
    pub platform: String,
    /// What is done in it.
    pub steps: Vec<Step>,
}

/// An instruction with its text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    /// As it was written, on one line.
    pub text: String,
    /// What it says.
    pub instruction: Instruction,
}

/// The text is no Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("dockerfile parse error on line {line}: {reason}")]
pub struct DockerfileError {
    /// Where, counted from 1.
    pub line: usize,
    /// What is wrong, in a person's words.
    pub reason: String,
}

impl Dockerfile {
    /// Reads a Dockerfile.
    ///
    /// # Errors
    /// If it is none. The first line that is wrong is named.
    pub(crate) fn parse(text: &str) -> Result<Self, DockerfileError> {
        if text.len() > DOCKERFILE_BYTES {
            let reason = format!("the Dockerfile exceeds {DOCKERFILE_BYTES} bytes");
            return Err(DockerfileError { line: 1, reason });
        }
        let Lines { escape, lines } = lines::read(text)?;
        let mut file = Self { escape, arguments: Vec::new(), stages: Vec::new() };
        if let Some(line) = lines.get(STEPS) {
            let reason = format!("the Dockerfile has more than {STEPS} instructions");
            return Err(DockerfileError { line: line.number, reason });
        }
        for line in lines {
            let number = line.number;
            let failed = |reason| DockerfileError { line: number, reason };
            file.add(line).map_err(failed)?;
        }
        if file.stages.is_empty() {
            let reason = "there is no FROM: every image is made from another one, or from scratch";
            return Err(DockerfileError { line: 1, reason: reason.to_owned() });
        }
        Ok(file)
    }

    /// The stages up to the one that a person wants, by name or number. All, if that is empty.
    pub(crate) fn stages_until(&self, target: &str) -> Option<&[Stage]> {
        if target.is_empty() {
            return Some(&self.stages);
        }
        let is_named = |stage: &Stage| stage.name.eq_ignore_ascii_case(target);
        let place = self.stages.iter().position(is_named).or_else(|| target.parse().ok())?;
        self.stages.get(..=place)
    }

    fn add(&mut self, line: Line) -> Result<(), String> {
        let (keyword, rest) = words::split_keyword(&line.text);
        if keyword == "FROM" {
            let stage = instruction::stage(rest, self.escape, line.text.clone())?;
            if !stage.name.is_empty() && self.stages.iter().any(|it| it.name == stage.name) {
                return Err(format!("duplicate stage name {}", stage.name));
            }
            self.stages.push(stage);
            return Ok(());
        }
        let instruction = instruction::parse(&keyword, rest, self.escape, line.heredocs)?;
        let step = Step { text: line.text, instruction };
        match (self.stages.last_mut(), &step.instruction) {
            (Some(stage), _) => stage.steps.push(step),
            (None, Instruction::Arg(_)) => self.arguments.push(step),
            (None, _) => return Err("no build stage in current context: begin with FROM".into()),
        }
        Ok(())
    }
}

impl Step {
    /// Reads instructions that stand alone: of `ONBUILD`, and changes of `docker commit`.
    ///
    /// # Errors
    /// If the text is something else, or there is a `FROM` among them.
    pub(crate) fn parse_all(text: &str) -> Result<Vec<Self>, DockerfileError> {
        let Lines { escape, lines } = lines::read(text)?;
        let parse = |line: Line| {
            let (keyword, rest) = words::split_keyword(&line.text);
            let instruction = instruction::parse(&keyword, rest, escape, line.heredocs);
            let failed = |reason| DockerfileError { line: line.number, reason };
            let instruction = instruction.map_err(failed)?;
            Ok(Self { text: line.text, instruction })
        };
        lines.into_iter().map(parse).collect()
    }
}

#[cfg(test)]
mod tests;
