//! The stacks that came from a store, and the new versions of their entries.

use bramble_api_types::{
    apps::{Answers, AppStatus, AppUpdate, InstalledApp, SignIn},
    stack::StackSources,
};
use bramble_catalog::{self as catalog, Conversion, ConvertError, Origin};
use futures_util::FutureExt;

use super::{
    browse::{Fetched, installations},
    facts, questions, retained,
};
use crate::{Control, ControlError, stacks::stored};

/// Lists the installed applications without contacting a store.
pub fn list(control: &Control) -> Vec<InstalledApp> {
    let state = control.cluster.state();
    let mut stacks = Vec::from_iter(installations(&state).into_values().flatten());
    stacks.sort_unstable();
    stacks.dedup();
    let listed = |stack| Some(describe(control, stack, current(control, stack).ok()?.1));
    stacks.into_iter().filter_map(listed).collect()
}

/// The passwords and user names in an application's stored files, also after it was removed.
pub fn sign_in(control: &Control, stack: &str) -> Result<SignIn, ControlError> {
    let sources = match current(control, stack) {
        Err(error @ ControlError::NotFound { .. }) => {
            retained::any_files(&control.cluster.state(), stack).ok_or(error)?
        }
        found => found?.0,
    };
    Ok(SignIn { logins: catalog::logins(&sources), passwords: catalog::passwords(&sources) })
}

/// Compares a stack with its store's entry; `None` if it did not come from a store.
pub async fn check(control: &Control, stack: &str) -> Option<AppStatus> {
    let (sources, origin) = current(control, stack).ok()?;
    let (update, error) = match find_update(control, stack, sources, &origin).boxed().await {
        Ok(update) => (update, None),
        Err(error) => (None, Some(format!("failed to check the store: {error}"))),
    };
    Some(AppStatus { installed: describe(control, stack, origin), update, error })
}

/// Merges the store's entry into a stack's files. Also returns the risk to its data, if any.
pub(crate) async fn merge(
    control: &Control,
    stack: &str,
    sources: StackSources,
    answers: &Answers,
) -> Result<(Conversion, Option<String>), ControlError> {
    let origin = catalog::origin(&sources).ok_or(ConvertError::NotInstalled)?;
    let fetched = Fetched::new(control, &origin.source, &origin.id).await?;
    fetched.require_reviewed(answers)?;
    let facts = facts::gather(control, &fetched.entry, stack).await?;
    let (stack, answers) = (stack.to_owned(), questions::answers(answers));
    bramble_threads::blocking(move || {
        let convert = |accepts_data_risk| {
            let answers = catalog::Answers { accepts_data_risk, ..answers.clone() };
            catalog::update(&fetched.entry, &stack, fetched.origin(), &sources, &answers, &facts)
        };
        match convert(false) {
            Err(
                risk @ (ConvertError::OrphanedData { .. } | ConvertError::DatabaseVersion { .. }),
            ) => Ok((convert(true)?, Some(risk.to_string()))),
            conversion => Ok((conversion?, None)),
        }
    })
    .await
}

async fn find_update(
    control: &Control,
    stack: &str,
    sources: StackSources,
    origin: &Origin,
) -> Result<Option<AppUpdate>, ControlError> {
    let Fetched { entry, details, .. } = Fetched::new(control, &origin.source, &origin.id).await?;
    let is_same_entry = entry.digest() == origin.digest;
    if is_same_entry && origin.time_zone == facts::time_zone(&control.cluster.state()) {
        return Ok(None);
    }
    let facts = facts::gather(control, &entry, stack).await?;
    let stack = stack.to_owned();
    bramble_threads::blocking(move || {
        // The administrator's own zone leaves nothing to update. The merge reports any error.
        if is_same_entry
            && matches!(catalog::changes_services(&entry, &stack, &sources, &facts), Ok(false))
        {
            return Ok(None);
        }
        let release_notes = if is_same_entry {
            "This update applies the cluster's time zone setting.".to_owned()
        } else {
            details.release_notes
        };
        Ok(Some(AppUpdate {
            version: entry.version(),
            digest: entry.digest().to_owned(),
            release_notes,
            questions: questions::describe(catalog::update_questions(&entry, &sources, &facts)?),
        }))
    })
    .await
}

fn current(control: &Control, stack: &str) -> Result<(StackSources, Origin), ControlError> {
    let sources = stored::export(control, stack, None)?;
    let origin = catalog::origin(&sources).ok_or(ConvertError::NotInstalled)?;
    Ok((sources, origin))
}

fn describe(control: &Control, stack: &str, origin: Origin) -> InstalledApp {
    let Origin { source, id, title, version, host, path, .. } = origin;
    // The route may have been edited since the installation.
    let state = control.cluster.state();
    let routes = state.services_of(stack).flat_map(|it| it.spec.routes(it.id).unwrap_or_default());
    let host = routes.map(|route| route.host).min_by_key(|it| *it != host).unwrap_or_default();
    let has_icon = retained::icon(&state, &source, &id).is_some();
    let first_steps = catalog::recommendation(&id).unwrap_or_default().first_steps;
    InstalledApp {
        stack: stack.to_owned(),
        has_icon,
        source,
        id,
        title,
        version,
        host,
        path,
        first_steps,
    }
}
