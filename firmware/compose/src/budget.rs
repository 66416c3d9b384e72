//! The limit on what the variables of one project may expand to.

/// A small file can repeat a variable, or an environment file, until it fills a node's memory.
const BYTES_MAX: usize = 4 << 20;

/// The bytes that a project has used.
#[derive(Debug, Default)]
pub(crate) struct Budget(usize);

impl Budget {
    pub(crate) fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.0 = self.0.saturating_add(bytes);
        if self.0 > BYTES_MAX {
            let limit = BYTES_MAX >> 20;
            return Err(format!("the project's variables expand to more than {limit} MiB"));
        }
        Ok(())
    }
}
