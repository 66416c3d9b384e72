SUMMARY = "Root file system of a Bramble node: firmware and kernel modules"
LICENSE = "Apache-2.0"

inherit image

PACKAGE_INSTALL = "bramble-init bramble-card ${BRAMBLE_ALL_MODULES} ${BRAMBLE_FIRMWARE}"
# A machine whose bramble-card recommends its drivers needs no other modules.
BRAMBLE_ALL_MODULES ?= "kernel-modules"
# The daemon starts /usr/sbin/wpa_supplicant if bramble.toml has a [wifi] section.
PACKAGE_INSTALL += "${@bb.utils.contains('COMBINED_FEATURES', 'wifi', 'wpa-supplicant wireless-regdb-static', '', d)}"
# Replicated volumes need drbdsetup-84 and drbdmeta, whose recipe is outside OE-Core.
BRAMBLE_DRBD_UTILS ?= ""
PACKAGE_INSTALL += "${BRAMBLE_DRBD_UTILS}"
# mke2fs formats replicated volumes and erased disks, and tune2fs restores a lost journal.
PACKAGE_INSTALL += "e2fsprogs-mke2fs e2fsprogs-tune2fs"
# Packages with the firmware that the board's devices ask for.
BRAMBLE_FIRMWARE ?= ""

# The kernel is beside it in the slot.
PACKAGE_EXCLUDE = "kernel-image-*"

IMAGE_FEATURES = ""
IMAGE_LINGUAS = ""
IMAGE_FSTYPES = "cpio.gz"
# In KiB, before compression. The slot has 128 MiB, of which the kernel and the boot firmware take up to 40.
INITRAMFS_FSTYPES = "cpio.gz"
INITRAMFS_MAXSIZE = "131072"
IMAGE_OVERHEAD_FACTOR = "1"
IMAGE_NAME_SUFFIX = ""
IMAGE_ROOTFS_EXTRA_SPACE = "0"

# Process 1 writes its first line before it has mounted anything.
ROOTFS_POSTPROCESS_COMMAND += "bramble_console"
bramble_console() {
    install -d ${IMAGE_ROOTFS}/dev
    mknod -m 0600 ${IMAGE_ROOTFS}/dev/console c 5 1
}

# The firmware runs /usr/sbin/tune2fs.
ROOTFS_POSTPROCESS_COMMAND += "bramble_tune2fs"
bramble_tune2fs() {
    install -d ${IMAGE_ROOTFS}/usr/sbin
    [ -e ${IMAGE_ROOTFS}/usr/sbin/tune2fs ] || [ -L ${IMAGE_ROOTFS}/usr/sbin/tune2fs ] ||
        ln -s ${base_sbindir}/tune2fs ${IMAGE_ROOTFS}/usr/sbin/tune2fs
}
