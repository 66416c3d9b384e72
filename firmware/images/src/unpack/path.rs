//! Normalized entry paths, confined to a layer's root.

/// The file system limit for one path component.
const NAME_BYTES: usize = 255;

/// A path is invalid inside a layer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PathError {
    #[error("escapes the layer")]
    Escapes,
    #[error("has a name of more than {NAME_BYTES} bytes")]
    LongName,
    #[error("is deeper than {0} directories")]
    TooDeep(usize),
    #[error("has a name with a NUL byte")]
    NulByte,
    #[error("is not a valid name")]
    InvalidName,
}

/// A slash-separated path in a layer, without `.` or `..`. Empty for the root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Location(Vec<u8>);

impl Location {
    /// Parses an entry's path. Absolute paths are relative to the layer's root.
    pub(crate) fn parse(path: &[u8], depth: usize) -> Result<Self, PathError> {
        let mut names: Vec<&[u8]> = Vec::new();
        for name in path.split(|byte| *byte == b'/') {
            match name {
                b"" | b"." => {}
                b".." => drop(names.pop().ok_or(PathError::Escapes)?),
                _ if name.len() > NAME_BYTES => return Err(PathError::LongName),
                _ if name.contains(&0) => return Err(PathError::NulByte),
                _ => names.push(name),
            }
        }
        if names.len() > depth {
            return Err(PathError::TooDeep(depth));
        }
        Ok(Self(names.join(&b'/')))
    }

    /// The relative path, or `.` for the root.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        if self.0.is_empty() { b"." } else { &self.0 }
    }

    /// The size in memory.
    pub(crate) const fn bytes(&self) -> usize {
        self.0.len() + size_of::<Self>()
    }

    /// The last component, or `None` for the root.
    pub(crate) fn name(&self) -> Option<&[u8]> {
        let name = self.0.rsplit(|byte| *byte == b'/').next()?;
        (!name.is_empty()).then_some(name)
    }

    pub(crate) fn parent(&self) -> Self {
        let end = self.0.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
        Self(self.0[..end].to_vec())
    }

    /// Another name in the same directory.
    pub(crate) fn sibling(&self, name: &[u8]) -> Result<Self, PathError> {
        if matches!(name, b"" | b"." | b"..") || name.contains(&b'/') {
            return Err(PathError::InvalidName);
        }
        let mut path = self.parent().0;
        if !path.is_empty() {
            path.push(b'/');
        }
        path.extend_from_slice(name);
        Ok(Self(path))
    }

    /// This path appended to `directory`.
    pub(crate) fn below(&self, directory: &Self) -> Self {
        match (directory.0.is_empty(), self.0.is_empty()) {
            (true, _) => self.clone(),
            (_, true) => directory.clone(),
            _ => Self([&directory.0[..], &self.0].join(&b'/')),
        }
    }

    /// All ancestors from the top, followed by the path itself.
    pub(crate) fn prefixes(&self) -> impl Iterator<Item = Self> + '_ {
        let ends = self.0.iter().enumerate().filter(|(_, byte)| **byte == b'/').map(|(at, _)| at);
        let whole = (!self.0.is_empty()).then_some(self.0.len());
        ends.chain(whole).map(|end| Self(self.0[..end].to_vec()))
    }
}

#[cfg(test)]
mod tests {
    use super::{Location, PathError};

    fn parse(path: &str) -> Result<String, PathError> {
        Location::parse(path.as_bytes(), 4)
            .map(|location| String::from_utf8(location.as_bytes().to_vec()).unwrap())
    }

    #[test]
    fn paths_are_normalized() {
        for (path, plain) in [
            ("a/b", "a/b"),
            ("./a//b/", "a/b"),
            ("/etc/passwd", "etc/passwd"),
            ("a/../b", "b"),
            ("a/b/../../c", "c"),
            ("", "."),
            ("./", "."),
            ("/", "."),
            ("...", "..."),
        ] {
            assert_eq!(parse(path).as_deref(), Ok(plain));
        }
    }

    #[test]
    fn escaping_and_oversized_paths_are_rejected() {
        assert_eq!(parse(".."), Err(PathError::Escapes));
        assert_eq!(parse("a/../../b"), Err(PathError::Escapes));
        assert_eq!(parse("/../etc"), Err(PathError::Escapes));
        assert_eq!(parse("a/b/c/d/e"), Err(PathError::TooDeep(4)));
        assert_eq!(parse(&"n".repeat(256)), Err(PathError::LongName));
        assert_eq!(parse("a\0b"), Err(PathError::NulByte));
    }

    #[test]
    fn parents_siblings_and_ancestors_are_consistent() {
        let location = Location::parse(b"a/b/c", 4).unwrap();
        assert_eq!(location.name(), Some(&b"c"[..]));
        assert_eq!(location.parent().as_bytes(), b"a/b");
        assert_eq!(location.sibling(b"d").unwrap().as_bytes(), b"a/b/d");
        assert_eq!(location.below(&location.parent()).as_bytes(), b"a/b/a/b/c");
        assert_eq!(location.sibling(b".."), Err(PathError::InvalidName));
        let prefixes: Vec<_> = location.prefixes().map(|it| it.as_bytes().to_vec()).collect();
        assert_eq!(prefixes, [&b"a"[..], b"a/b", b"a/b/c"]);
        let root = Location::parse(b"/", 4).unwrap();
        assert_eq!((root.name(), root.prefixes().count()), (None, 0));
        assert_eq!((root.below(&location), location.below(&root)), (location.clone(), location));
        let top = Location::parse(b"a", 4).unwrap();
        assert_eq!((top.parent(), top.sibling(b"b").unwrap().as_bytes()), (root, &b"b"[..]));
    }
}
