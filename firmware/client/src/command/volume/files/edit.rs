//! `bramble volume files edit`

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, anyhow, ensure};
use bramble_api_types::files::{SavedFile, VERSION_HEADER};
use hyper::Method;

use super::remote::Remote;
use crate::{
    api::{Client, collect, is_not_found},
    command::{output::warn, undo, volume::lookup::upload},
};

/// Edits a private copy. If the changes cannot be saved, the copy stays.
pub(super) async fn edit(client: &Client, file: &Remote) -> Result<()> {
    let route = file.route("/content");
    let (version, original) = match client.open(&route, &file.query().with_flag("edit", true)).await
    {
        Ok(response) => {
            let version =
                response.headers().get(VERSION_HEADER).context("the node sent no version")?;
            (Some(version.to_str()?.to_owned()), collect(response).await?)
        }
        Err(error) if is_not_found(&error) => (None, bytes::Bytes::new()),
        Err(error) => return Err(error),
    };
    let directory = private_directory()?;
    // The extension selects the editor's syntax.
    let name = file.path.rsplit('/').next().filter(|it| !it.trim_matches('.').is_empty());
    let copy = directory
        .join(name.unwrap_or("file").replace(|it: char| !it.is_alphanumeric() && it != '.', "_"));
    fs::write(&copy, &original).with_context(|| format!("cannot write {}", copy.display()))?;
    let edited = run_editor(&copy);
    if fs::read(&copy).is_ok_and(|bytes| bytes == original) {
        fs::remove_dir_all(directory)?;
        return edited.map(|()| eprintln!("no changes"));
    }
    let saved = async {
        edited?;
        let query = file.query().with_optional("version", version);
        let response = upload(client, Method::PUT, &route, &query, &copy).await?;
        anyhow::Ok(serde_json::from_slice::<SavedFile>(&collect(response).await?)?)
    };
    let saved =
        saved.await.map_err(|error| anyhow!("{error:#}; your version is in {}", copy.display()))?;
    warn(&saved.warnings);
    eprintln!(
        "saved {} in volume {} on {}",
        file.path, file.volume_ref.volume, file.volume_ref.hostname
    );
    undo::advise(saved.trash.as_deref());
    Ok(fs::remove_dir_all(directory)?)
}

fn private_directory() -> Result<PathBuf> {
    let random = getrandom::u64().map_err(|error| anyhow!("cannot generate a name: {error}"))?;
    let path = env::temp_dir().join(format!("bramble-edit-{random:016x}"));
    let builder = &mut fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
    builder.create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    Ok(path)
}

fn run_editor(file: &Path) -> Result<()> {
    let chosen =
        ["VISUAL", "EDITOR"].into_iter().flat_map(env::var).find(|it| !it.trim().is_empty());
    let editor = chosen.unwrap_or_else(|| if cfg!(windows) { "notepad" } else { "vi" }.to_owned());
    let status = if Path::new(&editor).is_absolute() && Path::new(&editor).is_file() {
        Command::new(&editor).arg(file).status()
    } else if cfg!(windows) {
        let words = bramble_units::split_shell_words(&editor.replace('\\', "\\\\"));
        let words = words.context("invalid EDITOR: a quote is not closed")?;
        Command::new("cmd").args(["/C", "call"]).args(words).arg(file).status()
    } else {
        Command::new("sh").args(["-c", &format!("{editor} \"$1\""), "sh"]).arg(file).status()
    };
    let status =
        status.with_context(|| format!("cannot start the editor `{editor}`: set EDITOR"))?;
    ensure!(status.success(), "the editor `{editor}` failed ({status}), so nothing was saved");
    Ok(())
}
