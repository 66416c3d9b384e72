//! The initial data partition: an empty ext4 file system that can grow online to 256 GiB.

use std::{
    fs::{self, File},
    process::Command,
};

use anyhow::{Context, Result};

use crate::{card::MEBIBYTE, tools};

/// One block group, of which the journal may take almost half. A second group would hold a copy of
/// the superblock, so that an interrupted format would look like a damaged file system.
const SIZE: usize = 128 * MEBIBYTE;
/// The fixed creation time: 1 January 2026.
const CREATED_AT: &str = "1767225600";
const OPTIONS: &[&str] = &[
    "-q",
    "-t",
    "ext4",
    "-b",
    "4096",
    "-I",
    "256",
    "-i",
    "16384",
    "-J",
    // With 8 MiB, unpacking an image flushes ten times as often.
    "size=60",
    "-L",
    "BRAMBLE-DATA",
    "-U",
    "b4a4b1e0-0000-4000-8000-000000000004",
    "-E",
    "hash_seed=b4a4b1e0-0000-4000-8000-000000000005,root_owner=0:0,resize=67108864,lazy_itable_init=1,quotatype=prjquota",
];

/// Replaces the host's `/etc/mke2fs.conf`, for reproducibility.
const CONFIGURATION: &str = "\
[defaults]
    base_features = sparse_super,large_file,filetype,resize_inode,dir_index,ext_attr
    default_mntopts = acl,user_xattr
    enable_periodic_fsck = 0
[fs_types]
    ext4 = {
        features = has_journal,extent,huge_file,flex_bg,metadata_csum,64bit,dir_nlink,extra_isize,quota,project
    }
";

/// The file system's bytes.
pub(crate) fn empty() -> Result<Vec<u8>> {
    let mke2fs = tools::find("mke2fs")?;
    let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
    let path = directory.path().join("data.ext4");
    File::create(&path)?.set_len(SIZE as u64)?;
    let configuration = directory.path().join("mke2fs.conf");
    fs::write(&configuration, CONFIGURATION)?;
    tools::run(
        Command::new(mke2fs)
            .args(OPTIONS)
            .arg(&path)
            .env("E2FSPROGS_FAKE_TIME", CREATED_AT)
            .env("SOURCE_DATE_EPOCH", CREATED_AT)
            .env("MKE2FS_CONFIG", &configuration),
    )?;
    fs::read(&path).context("cannot read the output of mke2fs")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn the_file_system_is_reproducible() {
        let first = empty().unwrap();
        std::thread::sleep(std::time::Duration::from_millis(1100));
        assert!(first == empty().unwrap());
        assert_eq!(first[1024 + 0x38..][..2], [0x53, 0xef]);
        assert_eq!(first[1024 + 0x78..][..12], *b"BRAMBLE-DATA");
    }
}
