//! The Dockerfile parser. Variables are left unexpanded.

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

/// The maximum size of a Dockerfile.
pub(crate) const MAX_DOCKERFILE_BYTES: usize = 1 << 20;
/// The maximum number of instructions.
const MAX_STEPS: usize = 4_096;

/// A Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Dockerfile {
    /// The escape character: a backslash, or a backtick if the `escape` directive sets it.
    pub escape: char,
    /// `ARG` before the first `FROM`.
    pub arguments: Vec<Step>,
    /// The stages. There is at least one.
    pub stages: Vec<Stage>,
}

/// A build stage, which starts at a `FROM`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stage {
    /// Its `FROM`, as it was written.
    pub text: String,
    /// The base image or stage.
    pub base: String,
    /// The `AS` name; empty if there is none.
    pub name: String,
    /// `--platform`; empty selects the node's.
    pub platform: String,
    /// The instructions after `FROM`.
    pub steps: Vec<Step>,
}

/// An instruction with its text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    /// The source text, joined into one line.
    pub text: String,
    /// The parsed instruction.
    pub instruction: Instruction,
}

/// A Dockerfile syntax error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("dockerfile parse error on line {line}: {reason}")]
pub struct DockerfileError {
    /// The line number, from 1.
    pub line: usize,
    /// A user-facing explanation.
    pub reason: String,
}

impl Dockerfile {
    /// Parses a Dockerfile.
    ///
    /// # Errors
    /// If it is invalid. The error names the first invalid line.
    pub(crate) fn parse(text: &str) -> Result<Self, DockerfileError> {
        if text.len() > MAX_DOCKERFILE_BYTES {
            let reason = format!("the Dockerfile exceeds {MAX_DOCKERFILE_BYTES} bytes");
            return Err(DockerfileError { line: 1, reason });
        }
        let Lines { escape, lines } = lines::read(text)?;
        let mut file = Self { escape, arguments: Vec::new(), stages: Vec::new() };
        if let Some(line) = lines.get(MAX_STEPS) {
            let reason = format!("the Dockerfile has more than {MAX_STEPS} instructions");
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

    /// The stages up to `target`, which is a name or an index. An empty target selects all.
    pub(crate) fn stages_until(&self, target: &str) -> Option<&[Stage]> {
        if target.is_empty() {
            return Some(&self.stages);
        }
        let is_named = |stage: &Stage| stage.name.eq_ignore_ascii_case(target);
        let index = self.stages.iter().position(is_named).or_else(|| target.parse().ok())?;
        self.stages.get(..=index)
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
    /// Parses standalone instructions, for `ONBUILD` and `docker commit --change`.
    ///
    /// # Errors
    /// If an instruction is invalid or is `FROM`.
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
