//! Proves that a backup holds an item's files by reading both, so it trusts no name and no clock.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    hash::{BuildHasher, RandomState},
    io::{self, BufRead, BufReader, Read},
    os::unix::fs::MetadataExt,
    path::Path,
};

use bramble_images::Member;
use rustix::fs::FileType;

use crate::tree;

/// Fails unless `archive` is intact and has everything in the directory `files`, except for sockets.
pub(crate) fn require_archived(files: &Path, archive: impl Read) -> io::Result<()> {
    // The paths of a large volume would not fit in a board's memory.
    let hasher = RandomState::new();
    let key = |path: &Path| hasher.hash_one(path.as_os_str());
    let mut compared = BTreeMap::new();
    tree::walk(files, Path::new(""), &mut |path, found| {
        let is_socket = tree::kind(found) == FileType::Socket;
        if compared.insert(key(path), is_socket).is_some() || path.iter().count() >= tree::MAX_DEPTH
        {
            return Err(io::Error::other(format!("cannot compare {path:?}")));
        }
        Ok(true)
    })?;
    let scanned = Member::scan(archive, |member, data| {
        if !compared.contains_key(&key(&member.path)) {
            return Ok(());
        }
        let original = member.original.as_deref();
        let has_data = original.is_none_or(|path| compared.get(&key(path)) == Some(&true));
        if !has_data || !is_same(files, &member, data)? {
            return Err(io::Error::other(format!("{:?} differs", member.path)));
        }
        compared.insert(key(&member.path), true);
        Ok(())
    });
    scanned.map_err(io::Error::other)?;
    match compared.values().all(|is_archived| *is_archived) {
        true => Ok(()),
        false => Err(io::Error::other("the backup lacks some of the files")),
    }
}

fn is_same(files: &Path, member: &Member, data: &mut dyn Read) -> io::Result<bool> {
    let path = files.join(&member.path);
    let found = path.symlink_metadata()?;
    let access = (u64::from(found.uid()), u64::from(found.gid()), found.mode() & 0o7777);
    if FileType::from_raw_mode(found.mode()) != member.kind() {
        return Ok(false);
    }
    if let Some(original) = &member.original {
        return Ok(files.join(original).symlink_metadata()?.ino() == found.ino());
    }
    Ok(match member.kind() {
        FileType::Directory | FileType::Fifo => true,
        FileType::Symlink => fs::read_link(&path)?.as_os_str() == member.target(),
        FileType::RegularFile => {
            member.access() == access && member.size() == found.len() && has_contents(&path, data)?
        }
        _ => false,
    })
}

fn has_contents(path: &Path, data: &mut dyn Read) -> io::Result<bool> {
    let mut file = BufReader::new(File::open(path)?);
    let mut archived = Vec::new();
    loop {
        let chunk = file.fill_buf()?;
        if chunk.is_empty() {
            return Ok(true);
        }
        archived.resize(chunk.len(), 0_u8);
        data.read_exact(&mut archived)?;
        if chunk != archived.as_slice() {
            return Ok(false);
        }
        file.consume(archived.len());
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt, PermissionsExt, symlink};

    use bramble_images::Files;

    use super::*;
    use crate::deletion::{Reason, delete_file};

    /// Archives a tree, changes the tree or the archive, and compares them.
    fn is_held_after(change: impl FnOnce(&Path, &mut Vec<u8>) -> io::Result<()>) -> bool {
        let base = tempfile::tempdir().unwrap();
        let root = base.path();
        fs::create_dir(root.join("photos")).unwrap();
        fs::write(root.join("photos/cat"), vec![1_u8; 20_000]).unwrap();
        fs::hard_link(root.join("photos/cat"), root.join("cat")).unwrap();
        symlink("cat", root.join("link")).unwrap();
        let mut archive = Vec::new();
        Files::of_volume(root).unwrap().pack("/.", &mut archive).unwrap();
        change(root, &mut archive).unwrap();
        require_archived(root, archive.as_slice()).is_ok()
    }

    #[test]
    fn only_an_intact_backup_with_every_byte_holds_an_item() {
        assert!(is_held_after(|_, _| Ok(())));
        assert!(is_held_after(|root, _| delete_file(&root.join("link"), Reason::Scratch)));
        assert!(!is_held_after(|root, _| fs::write(root.join("photos/dog"), "")));
        assert!(!is_held_after(|root, _| fs::write(root.join("cat"), [1_u8])));
        assert!(!is_held_after(|root, _| {
            File::options().write(true).open(root.join("cat"))?.write_all_at(&[2], 19_999)
        }));
        assert!(!is_held_after(|root, _| {
            fs::set_permissions(root.join("cat"), fs::Permissions::from_mode(0o700))
        }));
        assert!(!is_held_after(|root, _| {
            delete_file(&root.join("link"), Reason::Scratch)?;
            symlink("dog", root.join("link"))
        }));
        for name in ["cat", "photos/cat"] {
            assert!(!is_held_after(|root, _| {
                delete_file(&root.join(name), Reason::Scratch)?;
                fs::write(root.join(name), vec![2_u8; 20_000])
            }));
        }
        assert!(!is_held_after(|_, archive| {
            archive.truncate(archive.len() / 2);
            Ok(())
        }));
    }
}
