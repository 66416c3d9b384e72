//! The revision that an edit started from. It detects concurrent deployments, and supplies what an
//! export cannot express: owners, directories and the files that were not stored.

use std::path::Path;

use bramble_api_types::{
    escape_component,
    stack::{Base, ListedStack, Revision, StackSources, StackSpec},
};
use bramble_compose::{clean_path, deploy::FileTree, stack::Stack};
use hyper::StatusCode;

use super::{sources::Directory, stored, transaction::require_base};
use crate::{Control, ControlError, leader, peer::Call};

/// Checks that `base` is current, and returns its stored content if there is any. Runs from any node.
pub(super) async fn fetch(
    control: &Control,
    name: &str,
    base: Option<Base>,
) -> Result<Option<StackSpec>, ControlError> {
    let Some(base) = base else { return Ok(None) };
    // The transaction checks this again, but a leader of an earlier release does not.
    let local = async { stored::list(control) };
    let stacks: Vec<ListedStack> =
        leader::run_unlocked(control, Call::get("/bramble/stacks"), local).await?;
    let listed = stacks.into_iter().find(|stack| stack.name == name);
    require_base(name, base, listed.map(|stack| stack.revision.unwrap_or(0)))?;
    let Base::Revision(number @ 1..) = base else { return Ok(None) };
    let call =
        Call::get(format!("/bramble/stacks/{}/spec?revision={number}", escape_component(name)));
    let local = async { stored::spec(control, name, Some(number)) };
    match leader::run_unlocked(control, call, local).await {
        // The leader lacks the route, or the revision was too large to store.
        Err(error) if [StatusCode::NOT_FOUND, StatusCode::CONFLICT].contains(&error.status()) => {
            Ok(Some(StackSpec::default()))
        }
        spec => spec.map(Some),
    }
}

/// Fails unless the current revision was created at `time`. Its number alone does not identify it,
/// because a stack that is removed and created again counts from 1. Runs from any node.
pub(super) async fn require_time(
    control: &Control,
    name: &str,
    time: &str,
) -> Result<(), ControlError> {
    let call = Call::get(format!("/bramble/stacks/{}/history", escape_component(name)));
    let local = async { stored::history(control, name) };
    let history: Vec<Revision> = leader::run_unlocked(control, call, local).await?;
    if history.last().is_some_and(|current| current.created_at == time) {
        return Ok(());
    }
    let message = format!("stack {name} was replaced in the meantime");
    Err(ControlError::Refused { status: StatusCode::PRECONDITION_FAILED, message })
}

/// Warns about the paths that an edit sends and will not get back. `known` were omitted before.
pub(super) fn warn_of_omitted(stack: &mut Stack, known: &[String]) {
    for path in stack.sources.omitted.iter().filter(|path| !known.contains(path)) {
        stack.warnings.push(format!(
            "{path} is deployed, but too large to store: keep a copy to edit its files later"
        ));
    }
}

/// The relative paths of the files that an edit adds, changes or removes.
pub(super) fn changed_files(before: &StackSources, after: &StackSources) -> Vec<String> {
    let paths = before.files.keys().chain(after.files.keys());
    paths.filter(|path| before.files.get(*path) != after.files.get(*path)).cloned().collect()
}

/// Keeps the deployed content of mounts and build contexts that were not stored. A request can have
/// some of their files, such as an `env_file`, which must not replace the whole directory.
pub(super) fn keep_omitted(
    stack: &mut Stack,
    files: &mut Directory,
    omitted: Vec<String>,
    changed: &[String],
) -> Result<(), ControlError> {
    for path in omitted {
        let source = clean_path(&files.root().join(&path).to_string_lossy());
        let entry = files.entry(Path::new(&source)).ok().flatten();
        if entry.is_some_and(|entry| entry.is_file()) {
            continue;
        }
        let is_built = stack.builds.iter().any(|build| build.context == source);
        if is_built {
            stack.builds.retain(|build| build.context != source);
            stack.warnings.push(format!("build context {path} is not stored: keeping its image"));
        }
        let is_mounted = stack.relative_paths.contains_key(&source);
        if is_mounted {
            let is_in_nested_mount = |file: &&String| {
                let file = clean_path(&files.root().join(file).to_string_lossy());
                let mut nested = stack.relative_paths.keys().filter(|mount| **mount != source);
                nested.any(|it| {
                    Path::new(it).starts_with(&source) && Path::new(&file).starts_with(it)
                })
            };
            if let Some(file) = changed.iter().find(is_in_nested_mount) {
                return Err(ControlError::BadRequest(format!(
                    "cannot change {file}: it is inside {path}, which is too large to store; \
                     deploy the change with `bramble stack deploy`"
                )));
            }
            files.hide(source.into());
        }
        if (is_built || is_mounted) && !stack.sources.omitted.contains(&path) {
            stack.sources.omitted.push(path);
        }
    }
    Ok(())
}
