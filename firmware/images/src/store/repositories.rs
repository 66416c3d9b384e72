//! The cluster registry's view of the store.
//!
//! A runnable image is stored like any other, under a name such as `localhost:5000/app:1`.
//! Everything else is an artifact. Both also get the name without a tag, so that they can be found
//! by digest after their tag has moved.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{Seek, SeekFrom},
    sync::{Arc, PoisonError},
};

use bramble_cluster::{Digest, ImageName, Timestamp};

use super::{
    ImageStore, Inner, is_tagged,
    push::{Destination, PushManifestError, PushedManifest},
};
use crate::{
    BlobError, ContentDigest, IndexError, Referrer,
    outline::Outline,
    pushed::{Artifact, Pushed},
};

/// A stored manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundManifest {
    /// The manifest's digest, as it was pushed.
    pub digest: ContentDigest,
    /// The manifest's media type.
    pub media_type: String,
    /// The manifest's bytes.
    pub bytes: Vec<u8>,
    /// When a user last named it on this node. Zero if it was only fetched automatically.
    pub named_at: Timestamp,
}

/// A deletion from the registry failed.
#[derive(Debug, thiserror::Error)]
pub enum DeleteError {
    /// Another manifest references the content.
    #[error("{digest} is referenced by {parent}: delete that first")]
    Referenced {
        /// The content to delete.
        digest: ContentDigest,
        /// The manifest that references it.
        parent: Digest,
    },
    /// The index could not be written.
    #[error(transparent)]
    Index(#[from] IndexError),
}

/// An image or an artifact.
#[derive(Debug, Clone)]
struct Root {
    digest: Digest,
    names: BTreeSet<String>,
    blobs: BTreeMap<Digest, u64>,
    named_at: Timestamp,
}

impl Root {
    fn is_in(&self, repositories: &[String]) -> bool {
        let repository = |name: &str| match is_tagged(name) {
            true => name.rsplit_once(':').map(|(repository, _)| repository.to_owned()),
            false => Some(name.to_owned()),
        };
        self.names.iter().filter_map(|name| repository(name)).any(|it| repositories.contains(&it))
    }
}

impl ImageStore {
    /// Stores a manifest in a repository with any number of tags. All its references must be
    /// present. An image is ready to run when this returns.
    pub async fn push_manifest(
        &self,
        repository: &str,
        tags: &[String],
        expected: Option<ContentDigest>,
        bytes: Vec<u8>,
    ) -> Result<PushedManifest, PushManifestError> {
        let own = |tag: &String| ImageName::own(repository, tag);
        let tags = tags.iter().map(own).collect::<Result<BTreeSet<_>, _>>()?;
        let full_name = ImageName::own(repository, "latest")?.repository().to_owned();
        let store = self.clone();
        crate::blocking(move || {
            let destination = Destination { full_name, tags };
            store.collect_after(|pins| store.inner.push(pins, destination, expected, &bytes))
        })
        .await
    }

    /// The manifest of a tag or a digest in a repository.
    pub async fn manifest(
        &self,
        repository: &str,
        reference: &str,
    ) -> Result<Option<FoundManifest>, BlobError> {
        let (inner, repository) = (Arc::clone(&self.inner), repository.to_owned());
        let reference = reference.to_owned();
        crate::blocking(move || inner.find_manifest(&repository, &reference)).await
    }

    /// A stored manifest of any repository.
    pub async fn manifest_by_digest(&self, digest: Digest) -> Option<FoundManifest> {
        let inner = Arc::clone(&self.inner);
        let read = move || inner.read_manifest(digest, digest.into(), Timestamp::default());
        crate::blocking(read).await.ok().flatten()
    }

    /// Stores the image of a manifest whose references have been uploaded, under any names. Unlike a
    /// pushed image, it belongs to no repository of the cluster registry.
    pub async fn add_built_image(
        &self,
        manifest: Vec<u8>,
        names: BTreeSet<ImageName>,
    ) -> Result<Digest, PushManifestError> {
        let store = self.clone();
        crate::blocking(move || {
            store.collect_after(|pins| store.inner.add_built(pins, &manifest, &names))
        })
        .await
    }

    /// The paths of the repositories that have content on this node.
    pub fn repositories(&self) -> BTreeSet<String> {
        let names = self.inner.roots().into_iter().flat_map(|root| root.names);
        let path = |name: String| {
            let name: ImageName = name.parse().ok()?;
            Some(name.own_path().unwrap_or_else(|| name.familiar_repository()).to_owned())
        };
        names.filter_map(path).collect()
    }

    /// The tags of a repository.
    pub fn tags(&self, repository: &str) -> BTreeSet<String> {
        let repositories = qualified_names(repository);
        let names = self.inner.roots().into_iter().flat_map(|root| root.names);
        let tag = |name: String| {
            let (own, tag) = name.rsplit_once(':').filter(|_| is_tagged(&name))?;
            repositories.iter().any(|it| it == own).then(|| tag.to_owned())
        };
        names.filter_map(tag).collect()
    }

    /// The manifests in a repository that refer to `subject`.
    pub async fn referrers(&self, repository: &str, subject: &str) -> Vec<Referrer> {
        let (inner, subject) = (Arc::clone(&self.inner), subject.to_owned());
        let repositories = qualified_names(repository);
        crate::blocking(move || {
            let roots = inner.roots().into_iter().filter(|root| root.is_in(&repositories));
            let referrer = |root: Root| {
                let bytes = inner.blobs.read_document(root.digest).ok()?;
                let outline = Outline::parse(&bytes, &inner.limits).ok()?;
                let is_referrer = outline.subject() == Some(subject.as_str());
                let digest = inner.client_digest(root.digest);
                is_referrer.then(|| outline.referrer(&digest, bytes.len() as u64))
            };
            roots.filter_map(referrer).collect()
        })
        .await
    }

    /// Opens any stored blob at `offset`, and returns it with its size.
    pub async fn open_blob(
        &self,
        digest: &ContentDigest,
        offset: u64,
    ) -> Result<(File, u64), BlobError> {
        let (inner, digest) = (Arc::clone(&self.inner), digest.clone());
        crate::blocking(move || {
            let digest = inner
                .store_digest(&digest)
                .ok_or_else(|| BlobError::Missing { digest: Digest::default() })?;
            let (mut file, size) = inner.blobs.open_blob(digest, None)?;
            file.seek(SeekFrom::Start(offset)).map_err(|source| {
                let path = inner.blobs.path(digest);
                BlobError::Io { action: "read", path, source }
            })?;
            Ok((file, size))
        })
        .await
    }

    /// Retains a blob for an upcoming manifest push. Returns whether the blob exists.
    pub fn retain_blob(&self, digest: &ContentDigest) -> bool {
        let known = self.inner.store_digest(digest);
        let known = known.filter(|digest| self.inner.blobs.size(*digest).is_some());
        known.is_some_and(|digest| {
            self.inner.state().unreferenced.insert(digest);
            true
        })
    }

    /// Deletes an unreferenced blob. Returns `false` if it does not exist.
    pub async fn delete_blob(&self, digest: &ContentDigest) -> Result<bool, DeleteError> {
        let (inner, digest) = (Arc::clone(&self.inner), digest.clone());
        crate::blocking(move || {
            let Some(known) = inner.store_digest(&digest) else { return Ok(false) };
            let user = inner.roots().into_iter().find(|root| root.blobs.contains_key(&known));
            if let Some(Root { digest: parent, .. }) = user {
                return Err(DeleteError::Referenced { digest, parent });
            }
            let existed = inner.blobs.size(known).is_some();
            inner.state().unreferenced.remove(&known);
            inner.collect_garbage();
            Ok(existed)
        })
        .await
    }

    /// Deletes all uploaded blobs that no manifest references.
    pub async fn delete_unreferenced_blobs(&self) {
        let inner = Arc::clone(&self.inner);
        crate::blocking(move || {
            inner.state().unreferenced.clear();
            inner.collect_garbage();
        })
        .await;
    }

    /// Deletes a tag, or by digest a manifest and all its tags, from a repository. Returns `false`
    /// if it does not exist. Images that have other names or containers are kept.
    pub async fn delete_manifest(
        &self,
        repository: &str,
        reference: &str,
    ) -> Result<bool, DeleteError> {
        let Ok(name) = ImageName::own(repository, "latest") else { return Ok(false) };
        let (inner, full_name) = (Arc::clone(&self.inner), name.repository().to_owned());
        let reference = reference.to_owned();
        crate::blocking(move || {
            let existed = match reference.parse::<ContentDigest>() {
                Ok(digest) => inner.remove_manifest(&full_name, &digest)?,
                Err(_) => {
                    inner.remove_names(None, |name| *name == format!("{full_name}:{reference}"))?
                }
            };
            inner.collect_garbage();
            Ok(existed)
        })
        .await
    }
}

/// The qualified names that a repository path can mean: one in the cluster registry, or an external
/// one (`library/nginx`, `ghcr.io/a/b`).
fn qualified_names(repository: &str) -> Vec<String> {
    let own = ImageName::own(repository, "latest");
    let other = repository.parse::<ImageName>();
    [own, other].into_iter().flatten().map(|name| name.repository().to_owned()).collect()
}

impl Inner {
    /// All images and artifacts.
    fn roots(&self) -> Vec<Root> {
        let state = self.state();
        let images = state.images.values().map(|image| Root {
            digest: image.digest,
            names: image.names.clone(),
            blobs: image.blobs.clone(),
            named_at: image.named_at,
        });
        let artifacts = state.pushed.artifacts.iter().map(|(digest, artifact)| {
            let Artifact { names, blobs, named_at } = artifact.clone();
            Root { digest: *digest, names, blobs, named_at }
        });
        images.chain(artifacts).collect()
    }

    fn find_manifest(
        &self,
        repository: &str,
        reference: &str,
    ) -> Result<Option<FoundManifest>, BlobError> {
        let repositories = qualified_names(repository);
        let roots = self.roots();
        let found = match reference.parse::<ContentDigest>() {
            Ok(digest) => {
                let Some(known) = self.store_digest(&digest) else { return Ok(None) };
                let has_blob =
                    |root: &&Root| root.blobs.contains_key(&known) && root.is_in(&repositories);
                roots.iter().find(has_blob).map(|root| (known, digest, root.named_at))
            }
            Err(_) => repositories.iter().find_map(|repository| {
                let name = format!("{repository}:{reference}");
                let named = roots.iter().filter(|root| root.names.contains(&name));
                let last = named.max_by_key(|root| (root.named_at, root.digest))?;
                Some((last.digest, self.client_digest(last.digest), last.named_at))
            }),
        };
        let Some((known, digest, named_at)) = found else { return Ok(None) };
        self.read_manifest(known, digest, named_at)
    }

    fn read_manifest(
        &self,
        known: Digest,
        digest: ContentDigest,
        named_at: Timestamp,
    ) -> Result<Option<FoundManifest>, BlobError> {
        // A layer requested as a manifest is not found, whatever its size.
        let bytes = match self.blobs.read_document(known) {
            Err(BlobError::Missing { .. } | BlobError::OverLimit(_)) => return Ok(None),
            result => result?,
        };
        let Ok(outline) = Outline::parse(&bytes, &self.limits) else { return Ok(None) };
        let media_type = outline.media_type().to_owned();
        Ok(Some(FoundManifest { digest, media_type, bytes, named_at }))
    }

    fn remove_manifest(
        &self,
        full_name: &str,
        digest: &ContentDigest,
    ) -> Result<bool, DeleteError> {
        let Some(known) = self.store_digest(digest) else { return Ok(false) };
        let is_in_repository = |name: &String| {
            name.strip_prefix(full_name)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
        };
        if self.remove_names(Some(known), is_in_repository)? {
            return Ok(true);
        }
        let mut roots = self.roots().into_iter();
        let parent = roots.find(|root| {
            root.blobs.contains_key(&known) && root.names.iter().any(is_in_repository)
        });
        match parent {
            Some(Root { digest: parent, .. }) => {
                Err(DeleteError::Referenced { digest: digest.clone(), parent })
            }
            None => Ok(false),
        }
    }

    /// Removes matching names from one manifest or from all, and deletes those left unnamed.
    /// Returns whether any matched.
    fn remove_names(
        &self,
        manifest: Option<Digest>,
        is_selected: impl Fn(&String) -> bool,
    ) -> Result<bool, IndexError> {
        let is_match = |digest: &Digest| manifest.is_none_or(|manifest| manifest == *digest);
        let mut existed = false;
        self.change_and_collect(|images, containers| {
            images.retain(|digest, image| {
                let before = image.names.len();
                image.names.retain(|name| !is_match(digest) || !is_selected(name));
                let is_changed = image.names.len() != before;
                existed |= is_changed;
                let is_used = containers.values().any(|(used, _)| used == digest);
                !is_changed || !image.names.is_empty() || is_used
            });
            Ok::<_, IndexError>(())
        })?;
        self.change_pushed(|pushed| {
            pushed.artifacts.retain(|digest, artifact| {
                let before = artifact.names.len();
                artifact.names.retain(|name| !is_match(digest) || !is_selected(name));
                existed |= artifact.names.len() != before;
                !artifact.names.is_empty()
            });
            Ok::<_, IndexError>(())
        })?;
        Ok(existed)
    }

    /// Updates the artifact index, on disk first and then in memory. Blocks.
    pub(crate) fn change_pushed<E: From<IndexError>>(
        &self,
        action: impl FnOnce(&mut Pushed) -> Result<(), E>,
    ) -> Result<(), E> {
        let _guard = self.index_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.state().pushed.clone();
        let mut pushed = before.clone();
        action(&mut pushed)?;
        let loose = self.state().unreferenced.clone();
        let is_present = |digest| self.blobs.size(digest).is_some() || loose.contains(&digest);
        pushed.long_digests.retain(|_, digest| is_present(*digest));
        if pushed != before {
            pushed.write(&self.directory.join("pushed"))?;
            self.state().pushed = pushed;
        }
        Ok(())
    }

    /// Retains a newly uploaded blob and records the client's digest for it.
    pub(crate) fn retain_unreferenced(&self, digest: Digest, client_digest: &ContentDigest) {
        let mut state = self.state();
        state.unreferenced.insert(digest);
        if let ContentDigest::Sha512(text) = client_digest {
            state.pushed.long_digests.insert(text.clone(), digest);
        }
    }

    /// Translates a client's digest to the store's.
    pub(super) fn store_digest(&self, digest: &ContentDigest) -> Option<Digest> {
        match digest {
            ContentDigest::Sha256(digest) => Some(*digest),
            ContentDigest::Sha512(text) => self.state().pushed.long_digests.get(text).copied(),
        }
    }

    /// The digest by which a manifest was pushed.
    pub(super) fn client_digest(&self, digest: Digest) -> ContentDigest {
        let state = self.state();
        let mut long = state.pushed.long_digests.iter();
        let long = long.find(|(_, known)| **known == digest);
        long.map_or_else(|| digest.into(), |(text, _)| ContentDigest::Sha512(text.clone()))
    }
}
