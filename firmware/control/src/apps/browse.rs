//! Lists the stores' entries, and fetches one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_api_types::apps::{Answers, App, Catalog, Source};
use bramble_catalog::{
    Details, Entry, ID_LABEL, Listing, Origin, Relevance, SOURCE_LABEL, recommendation, relevance,
};
use bramble_cluster::ClusterState;
use futures_util::future::join_all;
use hyper::StatusCode;

use super::sources;
use crate::{
    Control, ControlError,
    app_stores::{Descriptions, Store, unusable},
};

/// Which entries to list.
#[derive(Debug, Default)]
pub struct Search<'a> {
    /// Words that must all occur, in any case.
    pub words: &'a str,
    /// Whether the words may also be in their descriptions, which have to be downloaded.
    pub reads_descriptions: bool,
    /// Their category.
    pub category: Option<&'a str>,
    /// Their store.
    pub source: Option<&'a str>,
    /// Whether to read the indexes again.
    pub refreshes: bool,
}

/// The current version of an entry that a node can run.
pub(super) struct Fetched {
    pub(super) store: Arc<Store>,
    pub(super) source: Source,
    pub(super) listing: Listing,
    pub(super) entry: Entry,
    pub(super) details: Details,
}

struct Match {
    relevance: Relevance,
    app: App,
}

/// The names of the installed stacks, by source and ID.
type Installations<'a> = BTreeMap<(&'a str, &'a str), BTreeSet<&'a str>>;

/// Lists the entries that a node can run. A store that fails hides only its own.
pub async fn search(control: &Control, search: &Search<'_>) -> Result<Catalog, ControlError> {
    let state = control.cluster.state();
    let mut sources = match search.source {
        Some(name) => vec![sources::find(&state, name)?],
        None => sources::list(&state),
    };
    let searches = sources.iter_mut().map(|source| search_store(control, &state, source, search));
    let mut matches = Vec::from_iter(join_all(searches).await.into_iter().flatten());
    matches.sort_by_cached_key(|found| (found.relevance, found.app.title.to_lowercase()));
    Ok(Catalog { apps: matches.into_iter().map(|found| found.app).collect(), sources })
}

/// Also completes `source` with the store's credit and counts, or with its error.
async fn search_store(
    control: &Control,
    state: &ClusterState,
    source: &mut Source,
    search: &Search<'_>,
) -> Vec<Match> {
    let store = match sources::open(control, &source.url, search.refreshes).await {
        Ok(store) => store,
        Err(error) => {
            source.error = Some(error.to_string());
            return Vec::new();
        }
    };
    add_credit(source, &store);
    let reads_descriptions = search.reads_descriptions && !search.words.trim().is_empty();
    let descriptions = if reads_descriptions { Some(store.descriptions().await) } else { None };
    let descriptions: Option<&Descriptions> = descriptions.as_deref();
    let architectures = architectures(state);
    let installed = installations(state);
    let mut matches = Vec::new();
    for listing in &store.index.listings {
        if !architectures.iter().any(|architecture| listing.runs_on(architecture)) {
            source.unsupported += 1;
            continue;
        }
        source.count += 1;
        let description = descriptions.and_then(|known| known.get(&listing.id)?.as_deref());
        source.unsearched += usize::from(reads_descriptions && description.is_none());
        if search.category.is_none_or(|category| category.eq_ignore_ascii_case(&listing.category))
            && let Some(relevance) =
                relevance(search.words, listing, description.unwrap_or_default())
        {
            matches.push(Match { relevance, app: listed(&source.name, listing, &installed) });
        }
    }
    matches
}

impl Fetched {
    pub(super) async fn new(
        control: &Control,
        source: &str,
        id: &str,
    ) -> Result<Self, ControlError> {
        let state = control.cluster.state();
        let mut source = sources::find(&state, source)?;
        let store = sources::open(control, &source.url, false).await?;
        add_credit(&mut source, &store);
        let listing = store.listing(id)?.clone();
        if !architectures(&state).iter().any(|architecture| listing.runs_on(architecture)) {
            let cause = format!("it runs only on {}", listing.architectures.join(", "));
            return Err(unusable(id, &cause));
        }
        let (entry, details) = store.entry(&listing).await?;
        Ok(Self { store, source, listing, entry, details })
    }

    /// Fails if the answers, and so the consent, were given for another version.
    pub(super) fn require_reviewed(&self, answers: &Answers) -> Result<(), ControlError> {
        if answers.digest.as_deref().is_none_or(|digest| digest == self.entry.digest()) {
            return Ok(());
        }
        let message = "the store has changed the entry in the meantime: review it again".to_owned();
        Err(ControlError::Refused { status: StatusCode::PRECONDITION_FAILED, message })
    }

    pub(super) fn app(&self, state: &ClusterState) -> App {
        let app = listed(&self.source.name, &self.listing, &installations(state));
        App { version: self.entry.version(), ..app }
    }

    pub(super) fn origin(&self) -> Origin {
        let Listing { id, title, content_hash, .. } = self.listing.clone();
        Origin { source: self.source.name.clone(), id, title, content_hash, ..Origin::default() }
    }
}

pub(super) fn installations(state: &ClusterState) -> Installations<'_> {
    let mut all = Installations::new();
    for spec in state.services().values().map(|service| &service.spec) {
        let label = |key: &str| spec.labels.get(key).map(String::as_str);
        if let Some(key) = label(SOURCE_LABEL).zip(label(ID_LABEL)) {
            all.entry(key).or_default().extend(spec.stack());
        }
    }
    all
}

fn architectures(state: &ClusterState) -> BTreeSet<&str> {
    let nodes = state.task_nodes().filter(|node| !node.has_left);
    nodes.map(|node| node.description.platform.architecture.as_str()).collect()
}

fn add_credit(source: &mut Source, Store { index, credit, .. }: &Store) {
    source.broken = index.hidden.len();
    for (field, stated) in [
        (&mut source.title, &credit.name),
        (&mut source.maintainer, &credit.maintainer),
        (&mut source.website, &credit.url),
        (&mut source.updated_at, &index.updated_at),
    ] {
        if !stated.is_empty() {
            field.clone_from(stated);
        }
    }
}

fn listed(source: &str, listing: &Listing, installed: &Installations<'_>) -> App {
    let stacks = installed.get(&(source, listing.id.as_str())).into_iter().flatten();
    App {
        source: source.to_owned(),
        id: listing.id.clone(),
        name: listing.name(),
        title: listing.title.clone(),
        tagline: listing.tagline.clone(),
        category: listing.category.clone(),
        developer: listing.developer.clone(),
        version: listing.version.clone(),
        has_icon: !listing.icon.is_empty(),
        stacks: stacks.map(|stack| (*stack).to_owned()).collect(),
        recommendation: recommendation(&listing.id),
    }
}
