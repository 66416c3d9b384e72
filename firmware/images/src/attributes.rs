//! Extended attributes of files, and which of them images and volumes keep.

use std::{
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd},
};

use rustix::{
    fs::{XattrFlags, flistxattr_query, getxattr, listxattr, removexattr, setxattr},
    io::Errno,
};

/// A name and a value.
pub(super) type Attribute = (Vec<u8>, Vec<u8>);

/// The prefix of access control lists.
pub(super) const ACL: &[u8] = b"system.posix_acl_";
/// The attributes that an image may set. Others, notably `trusted.overlay.*`, control the kernel.
const ALLOWED_PREFIXES: [&[u8]; 3] = [b"user.", b"security.capability", ACL];
/// The kernel's limit for a list of names, and for one value.
const MAX_BYTES: usize = 64 << 10;

/// Whether a file of an image or a container keeps an attribute.
pub(super) fn is_allowed(name: &[u8]) -> bool {
    ALLOWED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether a file of a volume keeps an attribute. A node's records describe only its own copy.
pub(super) fn is_volume_data(name: &[u8]) -> bool {
    !name.starts_with(b"trusted.bramble.")
}

/// The attributes that an image keeps, sorted by name.
pub(super) fn of(file: impl AsFd) -> io::Result<Vec<Attribute>> {
    read(file, is_allowed)
}

/// The selected attributes, sorted by name.
pub(super) fn read(file: impl AsFd, is_wanted: fn(&[u8]) -> bool) -> io::Result<Vec<Attribute>> {
    let mut attributes = Vec::new();
    for name in names(file.as_fd())?.into_iter().filter(|name| is_wanted(name)) {
        let mut value = vec![0; MAX_BYTES];
        match getxattr(link(file.as_fd()), &name[..], &mut value[..]) {
            // It was removed meanwhile.
            Err(Errno::NODATA) => {}
            result => attributes.push((name, value[..result?].to_vec())),
        }
    }
    attributes.sort_unstable();
    Ok(attributes)
}

/// Removes the `is_stale` attributes and sets those of an archive. Returns the ones that were refused.
pub(super) fn replace(
    file: BorrowedFd<'_>,
    is_stale: impl Fn(&[u8]) -> bool,
    escaped: &[Attribute],
) -> io::Result<Vec<(Vec<u8>, Errno)>> {
    for name in names(file)?.iter().filter(|name| is_stale(name)) {
        // Some cannot be removed, such as the label of a security module.
        let _ = removexattr(link(file), &name[..]);
    }
    let mut refused = Vec::new();
    for (name, value) in escaped.iter().filter(|(name, _)| is_volume_data(name)) {
        let name = unescape(name);
        match setxattr(link(file), &name[..], value, XattrFlags::empty()) {
            Ok(()) => {}
            Err(errno @ (Errno::IO | Errno::ROFS)) => return Err(errno.into()),
            Err(errno) => refused.push((name, errno)),
        }
    }
    Ok(refused)
}

/// Escapes a name as GNU tar does, because `=` ends the key of a pax record.
pub(super) fn escape(name: &[u8]) -> Vec<u8> {
    let parts = name.chunks(1).flat_map(|byte| match byte {
        b"=" => &b"%3D"[..],
        b"%" => &b"%25"[..],
        _ => byte,
    });
    parts.copied().collect()
}

fn unescape(mut rest: &[u8]) -> Vec<u8> {
    let mut name = Vec::new();
    loop {
        let (byte, length) = match rest {
            [] => return name,
            [b'%', b'3', b'D', ..] => (b'=', 3),
            [b'%', b'2', b'5', ..] => (b'%', 3),
            [byte, ..] => (*byte, 1),
        };
        name.push(byte);
        rest = &rest[length..];
    }
}

fn names(file: BorrowedFd<'_>) -> io::Result<Vec<Vec<u8>>> {
    // Most files have no attributes, and checking that needs no buffer.
    if flistxattr_query(file) == Ok(0) {
        return Ok(Vec::new());
    }
    let mut list = vec![0; MAX_BYTES];
    let length = match listxattr(link(file), &mut list[..]) {
        Err(Errno::OPNOTSUPP) => 0,
        result => result?,
    };
    let names = list[..length].split(|byte| *byte == 0);
    Ok(names.filter(|name| !name.is_empty()).map(<[u8]>::to_vec).collect())
}

/// Symbolic links and devices are opened with `O_PATH`, which the calls on descriptors refuse.
fn link(file: BorrowedFd<'_>) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}
