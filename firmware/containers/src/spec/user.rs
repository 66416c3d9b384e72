//! Users and groups by name, looked up in the image.

use std::path::Path;

use super::SpecError;
use crate::in_root;

/// How much of `/etc/passwd` or `/etc/group` is read.
const TABLE_BYTES: u64 = 1024 * 1024;

/// A process's user, groups and home directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) user: u32,
    pub(super) group: u32,
    pub(super) supplementary_groups: Vec<u32>,
    pub(super) home: String,
}

/// Resolves `user[:group]` to IDs in a root file system. Empty means root.
pub fn identity(rootfs: &Path, user: &str) -> Result<(u32, u32), SpecError> {
    let identity = Tables::read(rootfs).find("user", user)?;
    Ok((identity.user, identity.group))
}

/// The user and group tables of an image.
#[derive(Debug, Default)]
pub(super) struct Tables {
    users: Vec<User>,
    groups: Vec<Group>,
}

#[derive(Debug)]
struct User {
    name: String,
    id: u32,
    group: u32,
    home: String,
}

#[derive(Debug)]
struct Group {
    name: String,
    id: u32,
    members: Vec<String>,
}

impl Tables {
    /// Reads the tables. Missing files are treated as empty.
    pub(super) fn read(rootfs: &Path) -> Self {
        let text = |path| {
            in_root::read(rootfs, Path::new(path), TABLE_BYTES)
                .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
                .unwrap_or_default()
        };
        Self::parse(&text("/etc/passwd"), &text("/etc/group"))
    }

    fn parse(passwd: &str, group: &str) -> Self {
        let users = passwd.lines().filter_map(|line| {
            let fields: Vec<&str> = line.split(':').collect();
            Some(User {
                name: (*fields.first()?).to_owned(),
                id: fields.get(2)?.parse().ok()?,
                group: fields.get(3)?.parse().ok()?,
                home: fields.get(5).copied().unwrap_or_default().to_owned(),
            })
        });
        let groups = group.lines().filter_map(|line| {
            let fields: Vec<&str> = line.split(':').collect();
            let members = fields.get(3).copied().unwrap_or_default();
            Some(Group {
                name: (*fields.first()?).to_owned(),
                id: fields.get(2)?.parse().ok()?,
                members: members.split(',').map(|name| name.trim().to_owned()).collect(),
            })
        });
        Self { users: users.collect(), groups: groups.collect() }
    }

    /// Resolves `user[:group]`, given as names or IDs. Empty means root.
    pub(super) fn find(&self, field: &str, text: &str) -> Result<Identity, SpecError> {
        let (user, group) = match text.split_once(':') {
            Some((user, group)) => (user, Some(group)),
            None => (text, None),
        };
        let user = if user.is_empty() { "0" } else { user };
        let known = match user.parse::<u32>() {
            Ok(number) => self.users.iter().find(|user| user.id == number),
            Err(_) => self.users.iter().find(|known| known.name == user),
        };
        let id = match (known, user.parse()) {
            (Some(known), _) => known.id,
            (None, Ok(number)) => number,
            (None, Err(_)) => {
                return Err(SpecError::new(field, format!("the image has no user `{user}`")));
            }
        };
        let group_id = match group.filter(|group| !group.is_empty()) {
            Some(group) => self.group(field, group)?,
            None => known.map_or(0, |known| known.group),
        };
        let is_member = |group: &&Group| {
            known.is_some_and(|known| group.members.contains(&known.name)) && group.id != group_id
        };
        // As in Docker, an explicit group replaces the user's supplementary groups.
        let supplementary_groups = match group {
            Some(_) => Vec::new(),
            None => self.groups.iter().filter(is_member).map(|group| group.id).collect(),
        };
        let home = known.map(|known| known.home.clone()).filter(|home| home.starts_with('/'));
        Ok(Identity {
            user: id,
            group: group_id,
            supplementary_groups,
            home: home.unwrap_or_else(|| "/".to_owned()),
        })
    }

    /// Resolves a group to its ID.
    pub(super) fn group(&self, field: &str, text: &str) -> Result<u32, SpecError> {
        let known = self.groups.iter().find(|known| known.name == text).map(|known| known.id);
        text.parse()
            .ok()
            .or(known)
            .ok_or_else(|| SpecError::new(field, format!("the image has no group `{text}`")))
    }
}

/// Resolves `user[:group]` to the IDs for files copied into an image. As in Docker, the group
/// defaults to the one with the user's name.
///
/// # Errors
/// If the image has no such user or group.
pub fn file_owner(rootfs: &Path, text: &str) -> Result<(u32, u32), SpecError> {
    let tables = Tables::read(rootfs);
    let identity = tables.find("chown", text)?;
    let group = match text.split_once(':') {
        Some((_, group)) if !group.is_empty() => identity.group,
        _ => tables.group("chown", text.trim_end_matches(':')).unwrap_or(identity.group),
    };
    Ok((identity.user, group))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tables() -> Tables {
        Tables::parse(
            "root:x:0:0:root:/root:/bin/sh\nweb:x:33:33::/var/www:/bin/false\nbroken:x:no\n",
            "root:x:0:\nweb:x:33:\naudio:x:29:web,other\n",
        )
    }

    #[test]
    fn names_and_ids_are_resolved() {
        let tables = tables();
        let web = tables.find("user", "web").unwrap();
        assert_eq!((web.user, web.group, web.home.as_str()), (33, 33, "/var/www"));
        assert_eq!(web.supplementary_groups, [29]);
        assert_eq!(tables.find("user", "33").unwrap(), web);
        let other = tables.find("user", "web:audio").unwrap();
        assert_eq!((other.group, other.supplementary_groups.len()), (29, 0));
        let unlisted = tables.find("user", "4711:12").unwrap();
        assert_eq!((unlisted.user, unlisted.group, unlisted.home.as_str()), (4711, 12, "/"));
        assert_eq!(tables.find("user", "").unwrap().home, "/root");
    }

    #[test]
    fn a_name_that_the_image_lacks_is_refused() {
        let error = tables().find("user", "ghost").unwrap_err();
        assert_eq!(error.to_string(), "user: the image has no user `ghost`");
        assert!(tables().find("user", "web:ghosts").is_err());
        assert!(Tables::default().find("user", "-1").is_err());
    }
}
