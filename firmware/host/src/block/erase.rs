//! Replaces everything on a disk with one empty ext4 file system.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use ring::rand::{SecureRandom, SystemRandom};

use super::{BlockDevice, gpt, list};
use crate::{
    SystemPaths,
    disk::{Disk, Extent, SECTOR, number},
    ioctl::{self, PartitionChange},
};

const BYTES_MIN: u64 = 32 << 20;
/// Fixed, so that any node can mount the disk whatever the defaults of this host are.
const FEATURES: &str = "has_journal,ext_attr,dir_index,filetype,extent,64bit,flex_bg,sparse_super,\
    large_file,huge_file,dir_nlink,extra_isize,metadata_csum";
/// How long udev may take to provide the new partition.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(5);

/// A disk was not erased, or not completely.
#[derive(Debug, thiserror::Error)]
pub enum EraseError {
    /// Nothing was changed.
    #[error("{0}; nothing was erased")]
    Refused(&'static str),
    /// The disk failed.
    #[error("failed to write the partition table")]
    Table(#[from] io::Error),
    /// mke2fs failed.
    #[error("failed to create the file system: {0}")]
    Format(String),
}

/// Erases a whole disk. `has_quotas` enables project quotas, which not every kernel can mount. Blocks.
///
/// # Errors
/// If the disk is in use or fails.
pub fn erase(paths: &SystemPaths, disk: &BlockDevice, has_quotas: bool) -> Result<(), EraseError> {
    let program =
        ["/usr/sbin/mke2fs", "/sbin/mke2fs"].into_iter().find(|it| Path::new(it).exists());
    let program = program.ok_or(EraseError::Refused("mke2fs is missing: install e2fsprogs"))?;
    if disk.bytes < BYTES_MIN {
        return Err(EraseError::Refused("the disk is smaller than 32 MiB"));
    }
    let file =
        disk.claim(true).map_err(|_| EraseError::Refused("the disk is in use or read-only"))?;
    // Checked with the device open, after which its name cannot pass to another disk.
    if !list(paths).contains(disk) {
        return Err(EraseError::Refused("the disk was replaced"));
    }
    write_table(paths, disk, file)?;
    let (partition, started) = (Disk::named(paths, &disk.name).partition(1), Instant::now());
    while !partition.exists() && started.elapsed() < PARTITION_TIMEOUT {
        thread::sleep(Duration::from_millis(50));
    }
    let ratio = if disk.bytes > 256 << 30 { 65_536 } else { 16_384 };
    let (features, extended) =
        if has_quotas { (",quota,project", ",quotatype=prjquota") } else { ("", "") };
    let arguments = format!(
        "-q -F -T default -b 4096 -I 256 -i {ratio} -m 0 -O {FEATURES}{features} \
         -E nodiscard,lazy_itable_init=1,root_owner=0:0{extended}"
    );
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).arg(partition).env_clear().env("MKE2FS_CONFIG", "/dev/null");
    let output = command.output().map_err(|error| EraseError::Format(error.to_string()))?;
    let message = || EraseError::Format(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    output.status.success().then_some(()).ok_or_else(message)
}

fn write_table(paths: &SystemPaths, disk: &BlockDevice, file: File) -> io::Result<()> {
    let known = Disk::named(paths, &disk.name);
    for (index, extent) in (1..=u8::MAX).filter_map(|index| Some((index, known.extent(index)?))) {
        ioctl::change_partition(&file, PartitionChange::Remove, index, extent)?;
    }
    let queue = paths.sources.sys.join("block").join(&disk.name).join("queue");
    let sector = number(&queue.join("logical_block_size")).unwrap_or(SECTOR);
    let mut ids = [[0; 16]; 2];
    let drawn = SystemRandom::new().fill(ids.as_flattened_mut());
    drawn.map_err(|_| io::Error::other("the kernel provided no random bytes"))?;
    // Signatures of RAID, LVM and file systems are at either end.
    let zeros = vec![0; 2 << 20];
    file.write_all_at(&zeros, 0)?;
    file.write_all_at(&zeros, disk.bytes - zeros.len() as u64)?;
    for (offset, bytes) in gpt::table(disk.bytes, sector, ids) {
        file.write_all_at(&bytes, offset)?;
    }
    file.sync_all()?;
    let bytes = gpt::partition(disk.bytes);
    let extent = Extent { start: bytes.start / SECTOR, length: (bytes.end - bytes.start) / SECTOR };
    ioctl::change_partition(&file, PartitionChange::Add, 1, extent)
}
