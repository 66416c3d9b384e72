//! `bramble stack export`: gets the files of a stack back from the cluster.

use std::{
    fs,
    io::Write,
    path::{Component, Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context, Result, ensure};
use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_api_types::stack::{FileAttributes, StackSources};
use clap::Args;

use crate::{
    api::{Client, Query},
    command::output::{print, warn},
};

/// The script that deploys an export with its variables, files and profiles.
const SCRIPT: &str = "bramble-deploy.sh";

/// The arguments of `bramble stack export`.
#[derive(Debug, Args)]
pub struct Export {
    /// Stack name
    #[arg(value_name = "STACK")]
    name: String,
    /// Revision number (default: the current revision)
    #[arg(long)]
    revision: Option<u64>,
    /// Write all files, including secrets, to this new or empty directory
    #[arg(short, long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
}

impl Export {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let query = Query::new().with_optional("revision", self.revision.map(|it| it.to_string()));
        let sources: StackSources =
            client.get(&super::waiting::path(&self.name, "export"), &query).await?;
        ensure!(
            !sources.compose.is_empty(),
            "stack {} was restored without Compose files",
            self.name
        );
        let Some(output) = self.output else {
            if !(sources.files.is_empty() && sources.environment.is_empty()) {
                warn(&["the stack has more files or variables: use --output".to_owned()]);
            }
            return print(&sources.compose);
        };
        warn(&Vec::from_iter(
            sources.omitted.iter().map(|path| {
                format!("{path} was not stored: it is too large or has symbolic links")
            }),
        ));
        let script = write(&self.name, &sources, &output)
            .with_context(|| format!("failed to export to {}", output.display()))?;
        print(&format!("Exported {}. To deploy it, run {}\n", self.name, script.display()))
    }
}

/// Writes nothing outside `output` and replaces no file. Returns the path of the script.
fn write(name: &str, sources: &StackSources, output: &Path) -> Result<PathBuf> {
    let main = sources.compose_files.first().map_or("compose.yaml", String::as_str);
    let mut files = vec![(main, sources.compose.clone().into_bytes())];
    for (path, content) in sources.files.iter().filter(|(path, _)| *path != SCRIPT) {
        files.push((path, BASE64_STANDARD.decode(content)?));
    }
    // The project moves down until paths such as `../shared.conf` stay inside the output.
    let mut depth = 0;
    for (path, _) in &files {
        let parts = || Path::new(path).components();
        let parents = parts().take_while(|part| *part == Component::ParentDir).count();
        ensure!(
            parts().skip(parents).all(|it| matches!(it, Component::Normal(_))),
            "invalid path `{path}`"
        );
        depth = depth.max(parents);
    }
    fs::create_dir_all(output)?;
    ensure!(fs::read_dir(output)?.next().is_none(), "the directory is not empty");
    set_mode(output, 0o700)?;
    let project = output.join("project/".repeat(depth));
    fs::create_dir_all(&project)?;
    for (path, content) in files {
        write_file(&project.join(path), &content, sources.attributes.get(path))?;
    }
    let script = project.join(SCRIPT);
    write_file(&script, deploy_script(name, sources).as_bytes(), None)?;
    set_mode(&script, 0o700)?;
    Ok(script)
}

fn write_file(path: &Path, content: &[u8], attributes: Option<&FileAttributes>) -> Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mut file = fs::File::create_new(path)?;
    file.write_all(content)?;
    if let Some(FileAttributes { mode, modified }) = attributes {
        file.set_modified(
            UNIX_EPOCH.checked_add(Duration::from_secs(*modified)).unwrap_or(UNIX_EPOCH),
        )?;
        set_mode(path, u32::from_str_radix(mode, 8).unwrap_or(0o644) & 0o777)?;
    }
    Ok(())
}

fn deploy_script(name: &str, sources: &StackSources) -> String {
    let quote = |word: &str| format!("'{}'", word.replace('\'', r"'\''"));
    let mut script = "#!/bin/sh\nset -e\ncd \"$(dirname \"$0\")\"\n".to_owned();
    for (name, value) in &sources.environment {
        script += &format!("export {}\n", quote(&format!("{name}={value}")));
    }
    script += &format!("exec bramble stack deploy {}", quote(name));
    for (option, values) in [
        ("compose-file", &sources.compose_files),
        ("env-file", &sources.env_files),
        ("profile", &sources.profiles),
    ] {
        script.extend(values.iter().map(|value| format!(" --{option}={}", quote(value))));
    }
    script + " \"$@\"\n"
}

#[cfg(unix)]
fn set_mode(path: &Path, mode: u32) -> std::io::Result<()> {
    fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(mode))
}

/// Windows has no file modes.
#[cfg(not(unix))]
fn set_mode(_: &Path, _: u32) -> std::io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_stay_inside_an_empty_directory() {
        let root = tempfile::tempdir().unwrap();
        let output = root.path().join("out");
        let with = |path: &str| StackSources {
            files: [(path.into(), "eA==".into())].into(),
            ..StackSources::default()
        };
        for path in ["/absolute", "a/../../b"] {
            assert!(write("shop", &with(path), &output).is_err(), "{path}");
        }
        assert!(!output.exists());
        write("shop", &with("../shared.conf"), &output).unwrap();
        assert_eq!(fs::read(output.join("shared.conf")).unwrap(), b"x");
        assert!(output.join("project/compose.yaml").exists());
        assert!(
            write("shop", &with("other"), &output).unwrap_err().to_string().contains("not empty")
        );
    }
}
