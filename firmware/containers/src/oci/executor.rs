//! The libcontainer callback that executes the program of a container's PID 1.

use std::collections::HashMap;

use libcontainer::{
    oci_spec::runtime::Spec,
    workload::{Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError},
};

use super::program::{self, ProgramOptions};

/// Executes the program of a specification.
#[derive(Debug, Clone)]
pub(super) struct ProgramExecutor(pub(super) ProgramOptions);

impl Executor for ProgramExecutor {
    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        let process = spec.process().as_ref().ok_or(ExecutorError::InvalidArg)?;
        let Err(error) = program::execute(process, self.0);
        Err(ExecutorError::Other(error.to_string()))
    }

    fn validate(&self, spec: &Spec) -> Result<(), ExecutorValidationError> {
        let missing = || ExecutorValidationError::ArgValidationError("no process specified".into());
        let process = spec.process().as_ref().ok_or_else(missing)?;
        program::check(process).map_err(ExecutorValidationError::ArgValidationError)
    }

    /// The environment is handed to the program; this process keeps its own, which is empty.
    fn setup_envs(&self, _: HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        Ok(())
    }
}
