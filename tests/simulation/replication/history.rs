//! All writes, as a tree. The contents of a copy are the path to its latest write.

/// The latest write that some data contains; 0 is the empty volume.
pub(super) type Contents = usize;

#[derive(Debug, Default)]
pub(super) struct History {
    /// The parent of each write. Writes are numbered from 1.
    parents: Vec<Contents>,
    /// The latest write that was acknowledged to the application.
    pub(super) acknowledged: Contents,
}

impl History {
    pub(super) fn write(&mut self, onto: Contents) -> Contents {
        self.parents.push(onto);
        self.parents.len()
    }

    pub(super) fn contains(&self, mut contents: Contents, write: Contents) -> bool {
        while contents > write {
            contents = self.parents[contents - 1];
        }
        contents == write
    }

    pub(super) fn is_current(&self, contents: Contents) -> bool {
        self.contains(contents, self.acknowledged)
    }
}
