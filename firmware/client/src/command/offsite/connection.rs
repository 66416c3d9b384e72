//! The options that open a repository. Credentials come from files, never from the command line.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use bramble_api_types::offsite::OffsiteRepository;
use clap::Args;

use super::environment;
use crate::command::{cluster::recovery_key::KeySource, text_file, values};

#[derive(Debug, Args)]
pub(crate) struct Connection {
    /// restic repository, such as s3:HOST/BUCKET or sftp:USER@HOST:PATH (default: the enabled one)
    repository: Option<String>,
    #[command(flatten)]
    key: KeySource,
    /// File with restic's environment variables, such as AWS_ACCESS_KEY_ID
    #[arg(long, value_name = "FILE", requires = "repository")]
    env_file: Option<PathBuf>,
    /// Private key for SFTP, without a passphrase
    #[arg(long, value_name = "FILE", requires = "repository")]
    ssh_key: Option<PathBuf>,
    /// Public keys of the SFTP server, as ssh-keyscan prints them
    #[arg(long, value_name = "FILE", requires = "repository")]
    known_hosts: Option<PathBuf>,
    /// Certificate authority of an HTTPS server
    #[arg(long, value_name = "FILE", requires = "repository")]
    ca_file: Option<PathBuf>,
    /// Image with restic (default: the official one, pinned by digest)
    #[arg(long, requires = "repository")]
    image: Option<String>,
    /// Memory limit of restic's container
    #[arg(long, value_name = "SIZE", default_value = "256m", value_parser = values::bytes, requires = "repository")]
    memory: i64,
}

impl Connection {
    pub(crate) const fn has_repository(&self) -> bool {
        self.repository.is_some()
    }

    /// Reads the files; `None` if no repository is named.
    pub(crate) fn read(self) -> Result<Option<OffsiteRepository>> {
        let Some(address) = self.repository else {
            ensure!(!self.key.has_file(), "--key-file needs a repository");
            return Ok(None);
        };
        let variables = self.env_file.as_deref().map(environment::read).transpose()?;
        Ok(Some(OffsiteRepository {
            address,
            environment: variables.unwrap_or_default(),
            ssh_key: text(self.ssh_key, "--ssh-key")?,
            known_hosts: text(self.known_hosts, "--known-hosts")?,
            ca_certificate: text(self.ca_file, "--ca-file")?,
            image: self.image.unwrap_or_default(),
            memory_bytes: self.memory.try_into().context("invalid --memory")?,
            recovery_key: self.key.read()?.expose(),
        }))
    }
}

/// An error omits the argument, which may be the secret itself by mistake.
fn text(file: Option<PathBuf>, option: &str) -> Result<String> {
    let Some(file) = file else { return Ok(String::new()) };
    text_file::read(&file).with_context(|| format!("cannot read the file that {option} names"))
}
