//! The options of a tmpfs mount, as `--tmpfs` and Compose write them.

use crate::MountKind;

const FLAGS: [&str; 18] = [
    "async",
    "atime",
    "dev",
    "diratime",
    "dirsync",
    "exec",
    "noatime",
    "nodev",
    "nodiratime",
    "noexec",
    "norelatime",
    "nostrictatime",
    "nosuid",
    "noswap",
    "relatime",
    "strictatime",
    "suid",
    "sync",
];

impl MountKind {
    /// Parses options such as `size=1m,mode=700,exec`. Also returns whether they include `ro`.
    pub fn tmpfs(text: &str) -> Result<(Self, bool), String> {
        let (mut size_bytes, mut mode, mut options, mut is_read_only) = (0, 0, Vec::new(), false);
        for option in text.split(',').map(str::trim) {
            let invalid = || format!("invalid tmpfs option `{option}`");
            match option.split_once('=').unwrap_or((option, "")) {
                ("" | "defaults" | "private" | "rprivate", "") => {}
                ("ro" | "rw", "") => is_read_only = option == "ro",
                _ if is_extra_option(option) => options.push(option.to_owned()),
                ("size", size) => {
                    let size =
                        bramble_units::parse_signed_size(size).and_then(|it| it.try_into().ok());
                    size_bytes = size.ok_or_else(invalid)?;
                }
                ("mode", bits) => mode = u32::from_str_radix(bits, 8).map_err(|_| invalid())?,
                _ => return Err(invalid()),
            }
        }
        Ok((Self::Tmpfs { size_bytes, mode, options }, is_read_only))
    }
}

/// Whether an option is valid and has no field of its own.
pub(crate) fn is_extra_option(option: &str) -> bool {
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    match option.split_once('=') {
        None => FLAGS.contains(&option),
        Some(("uid" | "gid", id)) => is_number(id),
        Some(("nr_inodes" | "nr_blocks", count)) => {
            is_number(count.strip_suffix(['k', 'm', 'g']).unwrap_or(count))
        }
        Some(("size", share)) => share.strip_suffix('%').is_some_and(is_number),
        Some(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_parsed_and_unknown_ones_refused() {
        let options = vec!["exec".to_owned(), "uid=7".to_owned()];
        let expected = MountKind::Tmpfs { size_bytes: 1 << 20, mode: 0o700, options };
        assert_eq!(MountKind::tmpfs("exec,size=1m,ro,mode=700,uid=7"), Ok((expected, true)));
        for invalid in ["bind", "uid=me", "size=-1", "mode=9", "exec=1"] {
            assert!(MountKind::tmpfs(invalid).is_err(), "{invalid}");
        }
    }
}
