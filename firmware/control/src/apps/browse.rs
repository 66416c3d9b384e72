//! Lists the stores' entries, and fetches one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_api_types::apps::{Answers, App, Catalog, Source};
use bramble_catalog::{Details, Entry, ID_LABEL, Listing, Origin, SOURCE_LABEL};
use bramble_cluster::ClusterState;
use futures_util::future::join_all;
use hyper::StatusCode;

use super::sources;
use crate::{
    Control, ControlError,
    app_stores::{Store, unusable},
};

/// Which entries to list.
#[derive(Debug, Default)]
pub struct Search<'a> {
    /// Words that must all occur, in any case.
    pub words: &'a str,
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

/// The names of the installed stacks, by source and ID.
type Installations<'a> = BTreeMap<(&'a str, &'a str), BTreeSet<&'a str>>;

/// Lists the entries that a node can run. A store that fails hides only its own.
pub async fn search(control: &Control, search: &Search<'_>) -> Result<Catalog, ControlError> {
    let state = control.cluster.state();
    let mut sources = match search.source {
        Some(name) => vec![sources::find(&state, name)?],
        None => sources::list(&state),
    };
    let stores = sources.iter().map(|source| sources::open(control, &source.url, search.refreshes));
    let stores = join_all(stores).await;
    let (architectures, installed) = (architectures(&state), installations(&state));
    let (words, mut apps) = (search.words.to_lowercase(), Vec::new());
    for (source, store) in sources.iter_mut().zip(stores) {
        source.error = store.as_ref().err().map(ToString::to_string);
        let Ok(store) = store else { continue };
        add_credit(source, &store);
        for listing in &store.index.listings {
            if !architectures.iter().any(|architecture| listing.runs_on(architecture)) {
                source.unsupported += 1;
                continue;
            }
            source.count += 1;
            let app = listed(&source.name, listing, &installed);
            if search.category.is_none_or(|it| it.eq_ignore_ascii_case(&app.category))
                && has_words(&app, &words)
            {
                apps.push(app);
            }
        }
    }
    apps.sort_by_cached_key(|app| app.title.to_lowercase());
    Ok(Catalog { apps, sources })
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
    }
}

/// An ID matches only as a whole, because all IDs of a store share their start.
fn has_words(App { id, name, title, tagline, category, developer, .. }: &App, words: &str) -> bool {
    let text = format!("{name} {title} {tagline} {category} {developer}").to_lowercase();
    words.split_whitespace().all(|word| text.contains(word) || id.eq_ignore_ascii_case(word))
}
