//! `bramble cluster credential …`

use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::Write,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use bramble_api_types::{
    credential::{Bundle, ListedCredential, NewCredential, NewMetricsCredential},
    overview::NodeReport,
};
use clap::Subcommand;
use jiff::Timestamp;

use crate::{
    api::{Client, Query, escape},
    command::{
        human::ago,
        output::{ListFormat, Table, print},
    },
};

/// The client credentials endpoint.
const PATH: &str = "/bramble/accesses";
/// The subdirectory for registry credentials.
const REGISTRY: &str = "registry";

/// The subcommands of `bramble cluster credential`.
#[derive(Debug, Subcommand)]
pub enum Credential {
    /// Issue a client credential and write it to a directory for `docker` and `bramble`
    Add {
        /// Name of the credential: letters, digits, - and _
        name: String,
        /// Output directory. Keep it private: its files grant access to the cluster
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Grant read-only access
        #[arg(long)]
        read_only: bool,
        /// Grant access to metrics and nothing else
        #[arg(long, conflicts_with = "read_only")]
        metrics_only: bool,
        /// Validity in days
        #[arg(long, value_name = "DAYS", default_value_t = 365)]
        days: u32,
    },
    /// List client credentials
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: ListFormat,
    },
    /// Revoke client credentials and close their connections
    #[command(alias = "remove")]
    Rm {
        /// Names or IDs
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

impl Credential {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Add { name, out, metrics_only: true, days, .. } => {
                let request = NewMetricsCredential { name, days };
                issue(client, "/bramble/metrics/credentials", &request, &request.name, &out)
                    .await?;
                let out = out.display();
                print(&format!(
                    "The credentials in {out} can read only metrics, for {days} days.\n"
                ))
            }
            Self::Add { name, out, read_only, days, metrics_only: false } => {
                let request = NewCredential { name, is_read_only: read_only, days };
                add(client, &request, &std::path::absolute(out)?).await
            }
            Self::Ls { format } => {
                let credentials: Vec<ListedCredential> = client.get(PATH, &Query::new()).await?;
                table(&credentials, Timestamp::now()).print(&format)
            }
            Self::Rm { names } => {
                for name in names {
                    client.delete(&format!("{PATH}/{}", escape(&name)), &Query::new()).await?;
                    print(&format!("{name}\n"))?;
                }
                Ok(())
            }
        }
    }
}

/// Requests credentials and saves them.
async fn issue(
    client: &Client,
    path: &str,
    request: &(impl serde::Serialize + Sync),
    name: &str,
    directory: &Path,
) -> Result<()> {
    let is_new = prepare(directory)?;
    let response = client.post(path, &Query::new(), request).await;
    if response.is_err() && is_new {
        // Do not leave an empty directory behind.
        let _ = fs::remove_dir(directory);
    }
    write(directory, &response?).with_context(|| {
        format!(
            "the credential was issued but not saved: revoke it with `bramble cluster credential rm \
             {name}`"
        )
    })
}

async fn add(client: &Client, request: &NewCredential, directory: &Path) -> Result<()> {
    issue(client, PATH, request, &request.name, directory).await?;
    let node: NodeReport = client.get("/bramble/board", &Query::new()).await.unwrap_or_default();
    let address = Some(node.address.as_str()).filter(|address| !address.is_empty());
    print(&instructions(request, directory, address.unwrap_or("bramble.local")))
}

/// Creates the directory if needed and returns whether it is new. Never overwrites files.
fn prepare(directory: &Path) -> Result<bool> {
    let names = Bundle::default().files().map(|(name, _)| name);
    if let Some(file) = names.iter().map(|name| directory.join(name)).find(|file| file.exists()) {
        bail!("{} already exists: choose another directory", file.display());
    }
    if directory.is_dir() {
        return Ok(false);
    }
    create_private_directory(directory)?;
    Ok(true)
}

/// Creates a directory with mode 0700.
fn create_private_directory(directory: &Path) -> Result<()> {
    #[cfg_attr(not(unix), expect(unused_mut, reason = "only Unix has modes"))]
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(directory).with_context(|| format!("cannot create {}", directory.display()))
}

fn write(directory: &Path, bundle: &Bundle) -> Result<()> {
    if !directory.join(REGISTRY).is_dir() {
        create_private_directory(&directory.join(REGISTRY))?;
    }
    for (name, text) in bundle.files() {
        let path = directory.join(name);
        let mut options = OpenOptions::new();
        options.write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let written = options.open(&path).and_then(|mut file| file.write_all(text.as_bytes()));
        written.with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// The next steps for the user.
fn instructions(request: &NewCredential, directory: &Path, address: &str) -> String {
    let NewCredential { name, is_read_only, days } = request;
    let permission = if *is_read_only { "read-only access" } else { "full access" };
    let dir = directory.display();
    let host = if address.contains(':') { format!("[{address}]") } else { address.to_owned() };
    let connection = set_variables(&[
        ("DOCKER_HOST", &format!("tcp://{host}:2376")),
        ("DOCKER_TLS_VERIFY", "1"),
        ("DOCKER_CERT_PATH", &dir.to_string()),
    ]);
    format!(
        "The credentials in {dir} grant {permission} to the cluster for {days} days.\n\nOn this \
         computer, or on another one with a copy of that directory (adjust the paths):\n\n    \
         docker context create {name} --docker \
         \"host=tcp://{host}:2376,ca={dir}/ca.pem,cert={dir}/cert.pem,key={dir}/key.pem\"\n    \
         docker context use {name}\n    docker node ls\n\nWithout a context:\n\n    \
         {connection}\n\nTo push \
         and pull images as {host}:5000/NAME (7500 if a service uses port 5000) with this \
         computer's Docker daemon:\n\n    sudo cp -r {dir}/{REGISTRY} \
         /etc/docker/certs.d/{host}:5000\n\nskopeo takes --cert-dir {dir}/{REGISTRY}. Clients \
         without a certificate can log in with any username and the password in {dir}/token.\n"
    )
}

/// A command that sets environment variables: for PowerShell on Windows, or else for a POSIX shell.
fn set_variables(variables: &[(&str, &str)]) -> String {
    let variables = variables.iter();
    if cfg!(windows) {
        let set = variables.map(|(name, it)| format!("$env:{name}='{}'", it.replace('\'', "''")));
        return Vec::from_iter(set).join("; ");
    }
    variables.fold("export".to_owned(), |line, (name, value)| format!("{line} {name}={value}"))
}

fn table(credentials: &[ListedCredential], now: Timestamp) -> Table {
    let mut table = Table::new(&[
        ("NAME", "Name"),
        ("RIGHTS", "Rights"),
        ("CREATED", "Created"),
        ("EXPIRES", "Expires"),
    ]);
    for credential in credentials {
        let day = credential.expires_at.chars().take("2026-01-01".len()).collect();
        let rights = match (credential.is_metrics_only, credential.is_read_only) {
            (true, _) => "metrics",
            (_, true) => "read",
            _ => "change",
        };
        table.row([
            ("ID", credential.id.clone()),
            ("Name", credential.name.clone()),
            ("Rights", rights.to_owned()),
            ("Created", ago(&credential.created_at, now)),
            ("Expires", if credential.has_expired { "Expired".to_owned() } else { day }),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_directory_is_private_and_nothing_in_it_is_overwritten() -> Result<()> {
        use std::os::unix::fs::PermissionsExt;
        let parent = tempfile::tempdir()?;
        let directory = parent.path().join("laptop");
        assert!(prepare(&directory)?);
        assert!(!prepare(&directory)?, "an empty directory is reused");
        let part = |text: &str| text.to_owned();
        let (ca, certificate, key, token) = (part("a"), part("c"), part("k"), part("t"));
        let bundle = Bundle { ca, certificate, key, token };
        write(&directory, &bundle)?;
        let mode = |path: &Path| fs::metadata(path).map(|it| it.permissions().mode() & 0o777);
        assert_eq!((mode(&directory)?, mode(&directory.join("key.pem"))?), (0o700, 0o600));
        assert_eq!(fs::read_to_string(directory.join("cert.pem"))?, "c");
        assert!(prepare(&directory).is_err() && write(&directory, &bundle).is_err());
        Ok(())
    }

    #[test]
    fn instructions_set_the_variables_of_the_connection() {
        let credential = NewCredential { name: "laptop".to_owned(), is_read_only: false, days: 1 };
        let text = instructions(&credential, Path::new("laptop"), "bramble.local");
        assert!(text.contains("\n    export DOCKER_HOST="), "{text}");
    }

    #[test]
    fn credentials_are_listed_with_permissions_and_expiry() -> Result<()> {
        let credential = |name: &str, has_expired: bool| {
            json!({
                "id": "x", "name": name, "is_read_only": has_expired, "has_expired": has_expired,
                "created_at": "2026-01-01T00:00:00Z", "expires_at": "2027-01-01T00:00:00Z",
            })
        };
        let credentials: Vec<ListedCredential> = serde_json::from_value(json!([
            credential("laptop", false),
            credential("phone", true)
        ]))?;
        let format = Some("{{.Name}} {{.Rights}} {{.Created}} {{.Expires}}".to_owned());
        let format = ListFormat { format, ..ListFormat::default() };
        assert_eq!(
            table(&credentials, "2026-01-01T00:03:00Z".parse()?).render(&format)?,
            "laptop change 3 minutes ago 2027-01-01\nphone read 3 minutes ago Expired\n"
        );
        Ok(())
    }
}
