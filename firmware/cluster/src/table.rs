//! Tables of named objects.
//!
//! Implementing [`Named`] provides lookup by ID and name, unique names, version checks, a count
//! limit and snapshot serialization.

use std::{fmt, sync::Arc};

use imbl::OrdMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Kind, Rejection, Version, rejection::check_version};

/// A persistent map of objects by ID. Cloning is O(1) and a change copies only one path, so
/// comparing two versions takes time proportional to their differences.
pub type Objects<Id, T> = OrdMap<Id, Arc<T>>;

/// An object that users create and name.
pub trait Named: Clone {
    /// The ID type.
    type Id: Copy + Ord + fmt::Display;

    /// The object kind.
    const KIND: Kind;

    /// The maximum number of objects.
    const LIMIT: usize;

    /// Its ID.
    fn id(&self) -> Self::Id;

    /// The entry that last changed it.
    fn version(&self) -> Version;

    /// Its name.
    fn name(&self) -> &str;

    /// Its kind, for tables with several kinds. Each kind has its own namespace.
    fn kind(&self) -> Kind {
        Self::KIND
    }
}

/// The objects of one kind, by ID. A clone shares them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Table<T: Named> {
    objects: Objects<T::Id, T>,
    ids: OrdMap<(Kind, String), T::Id>,
}

impl<T: Named> Default for Table<T> {
    fn default() -> Self {
        Self { objects: OrdMap::new(), ids: OrdMap::new() }
    }
}

impl<T: Named> Table<T> {
    /// All objects.
    pub(crate) const fn all(&self) -> &Objects<T::Id, T> {
        &self.objects
    }

    /// Looks up an object by name.
    pub(crate) fn by_name(&self, name: &str) -> Option<&T> {
        self.by_kind_and_name(T::KIND, name)
    }

    /// Looks up an object by kind and name.
    pub(crate) fn by_kind_and_name(&self, kind: Kind, name: &str) -> Option<&T> {
        let id = self.ids.get(&(kind, name.to_owned()));
        id.and_then(|id| self.objects.get(id)).map(Arc::as_ref)
    }

    /// Checks that an object with this ID and name can be created.
    pub(crate) fn check_new(&self, id: T::Id, name: &str) -> Result<(), Rejection> {
        self.check_new_of(T::KIND, id, name)
    }

    /// Like [`Self::check_new`], in the namespace of one kind.
    pub(crate) fn check_new_of(&self, kind: Kind, id: T::Id, name: &str) -> Result<(), Rejection> {
        if self.objects.contains_key(&id) {
            return Err(Rejection::exists(kind, id));
        }
        if let Some(other) = self.by_kind_and_name(kind, name) {
            let (name, id) = (name.to_owned(), other.id().to_string());
            return Err(Rejection::NameTaken { kind, name, id });
        }
        if self.objects.len() >= T::LIMIT {
            return Err(Rejection::over_limit(T::KIND.plural(), T::LIMIT));
        }
        Ok(())
    }

    /// Returns a copy to modify, unless `version` is stale.
    pub(crate) fn clone_for_update(&self, id: T::Id, version: Version) -> Result<T, Rejection> {
        let object = self.objects.get(&id).ok_or_else(|| Rejection::not_found(T::KIND, id))?;
        check_version(T::KIND, id, version, object.version())?;
        Ok(T::clone(object))
    }

    /// Inserts or replaces an object.
    pub(crate) fn put(&mut self, object: T) {
        let (id, name) = (object.id(), (object.kind(), object.name().to_owned()));
        let old = self.objects.insert(id, Arc::new(object));
        let old_name = old.map(|old| (old.kind(), old.name().to_owned()));
        if old_name.as_ref() != Some(&name) {
            old_name.and_then(|old_name| self.ids.remove(&old_name));
            self.ids.insert(name, id);
        }
    }

    /// Removes an object.
    pub(crate) fn remove(&mut self, id: T::Id) -> Result<Arc<T>, Rejection> {
        let object = self.objects.remove(&id).ok_or_else(|| Rejection::not_found(T::KIND, id))?;
        self.ids.remove(&(object.kind(), object.name().to_owned()));
        Ok(object)
    }
}

/// A table is serialized as a list of its objects.
impl<T: Named + Serialize> Serialize for Table<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.objects.values().map(Arc::as_ref))
    }
}

impl<'de, T: Named + Deserialize<'de>> Deserialize<'de> for Table<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut table = Self::default();
        for object in Vec::<T>::deserialize(deserializer)? {
            table.put(object);
        }
        Ok(table)
    }
}
