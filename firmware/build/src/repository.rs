//! Fetches Git repositories as archives, without git. GitHub, Gitea, Forgejo and Codeberg share one
//! URL scheme for them.

use std::{fs, io, path::Path, path::PathBuf, sync::Arc};

use bramble_images::BuildWorkspace;
use bramble_threads::blocking;

use crate::error::BuildError;

/// A directory of a repository at one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Repository {
    /// The archive's URL.
    archive: String,
    /// The subdirectory; empty selects the root.
    directory: String,
}

/// Whether a source is a Git URL.
pub(crate) fn is_repository(source: &str) -> bool {
    let path = source.split(['#', '?']).next().unwrap_or_default();
    ["git@", "git://", "ssh://"].iter().any(|it| source.starts_with(it)) || path.ends_with(".git")
}

impl Repository {
    /// Reads `https://host/owner/name.git#reference:folder`; `None` if it can only be cloned.
    fn parse(source: &str) -> Option<Self> {
        let (url, fragment) = source.split_once('#').unwrap_or((source, ""));
        let (reference, directory) = fragment.split_once(':').unwrap_or((fragment, ""));
        let url = match url.starts_with("github.com/") {
            true => format!("https://{url}"),
            false => url.to_owned(),
        };
        let url = url.trim_end_matches('/');
        let url = url.strip_suffix(".git").unwrap_or(url);
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/+@".contains(&byte);
        let is_valid = url.starts_with("http") && reference.bytes().all(is_plain);
        let reference = if reference.is_empty() { "HEAD" } else { reference };
        let names = directory.split('/').filter(|name| !matches!(*name, "" | "."));
        let directory = names.collect::<Vec<_>>().join("/");
        is_valid.then(|| Self { archive: format!("{url}/archive/{reference}.tar.gz"), directory })
    }
}

/// Downloads a repository. Returns the selected directory's parent and name.
pub(crate) async fn fetch(
    workspace: &Arc<BuildWorkspace>,
    source: &str,
) -> Result<(PathBuf, String), BuildError> {
    let requires_git = || BuildError::Repository(source.to_owned());
    let Repository { archive, directory } = Repository::parse(source).ok_or_else(requires_git)?;
    let downloaded = workspace.download(&archive, "archive").await?.join("archive");
    let workbench = Arc::clone(workspace);
    let unpacked = blocking(move || workbench.unpack_file(&downloaded)).await?;
    let root = unpacked.ok_or_else(requires_git)?;
    blocking(move || find_subdirectory(&root, &directory)).await.map_err(BuildError::Copy)
}

/// Finds the selected directory below the archive's single top-level one. Symbolic links cannot
/// escape the archive.
fn find_subdirectory(root: &Path, directory: &str) -> io::Result<(PathBuf, String)> {
    let first = fs::read_dir(root)?.next().transpose()?.map(|entry| entry.file_name());
    let first = first.and_then(|name| name.into_string().ok());
    let mut names = vec![first.ok_or_else(|| io::Error::other("the repository is empty"))?];
    names.extend(directory.split('/').filter(|name| !name.is_empty()).map(str::to_owned));
    let (mut parent, mut path) = (root.to_owned(), root.to_owned());
    for name in &names {
        parent.clone_from(&path);
        path.push(name);
        let is_directory = fs::symlink_metadata(&path).is_ok_and(|found| found.is_dir());
        if name == ".." || !is_directory {
            return Err(io::Error::other(format!("the repository has no directory `{directory}`")));
        }
    }
    Ok((parent, names.pop().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::{Repository, find_subdirectory, is_repository};

    #[test]
    fn a_url_selects_the_revision_and_subdirectory() {
        let parse = |text| Repository::parse(text).map(|it| (it.archive, it.directory));
        for (text, archive, directory) in [
            ("https://a.b/c/d.git", "https://a.b/c/d/archive/HEAD.tar.gz", ""),
            ("https://a.b/c/d.git#v1:/e//f/", "https://a.b/c/d/archive/v1.tar.gz", "e/f"),
            ("github.com/c/d#:e", "https://github.com/c/d/archive/HEAD.tar.gz", "e"),
        ] {
            assert_eq!(parse(text), Some((archive.to_owned(), directory.to_owned())), "{text}");
        }
        for text in ["git@a.b:c/d.git", "git://a.b/c", "ssh://a/b.git", "https://a.b/c.git#a?b"] {
            assert!(is_repository(text) && parse(text).is_none(), "{text}");
        }
        assert!(!is_repository("https://a.b/c.tar.gz"));
    }

    #[test]
    fn a_subdirectory_cannot_escape_the_repository() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("d-1/e/f")).unwrap();
        std::os::unix::fs::symlink("/", root.path().join("d-1/out")).unwrap();
        let found = find_subdirectory(root.path(), "e/f").unwrap();
        assert_eq!(found, (root.path().join("d-1/e"), "f".to_owned()));
        assert_eq!(
            find_subdirectory(root.path(), "").unwrap(),
            (root.path().to_owned(), "d-1".to_owned())
        );
        for directory in ["..", "e/../..", "out", "out/etc", "g"] {
            assert!(find_subdirectory(root.path(), directory).is_err(), "{directory}");
        }
    }
}
