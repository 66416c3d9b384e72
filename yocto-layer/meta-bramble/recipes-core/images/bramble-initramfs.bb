SUMMARY = "Root file system of a Bramble node: firmware and kernel modules"
LICENSE = "Apache-2.0"

inherit image

PACKAGE_INSTALL = "bramble-init bramble-card kernel-modules ${BRAMBLE_FIRMWARE}"
# The daemon starts /usr/sbin/wpa_supplicant if bramble.toml has a [wifi] section.
PACKAGE_INSTALL += "${@bb.utils.contains('COMBINED_FEATURES', 'wifi', 'wpa-supplicant wireless-regdb-static', '', d)}"
# Replicated volumes need drbdsetup-84 and drbdmeta, whose recipe is outside OE-Core.
BRAMBLE_DRBD_UTILS ?= ""
PACKAGE_INSTALL += "${BRAMBLE_DRBD_UTILS}"
# mke2fs formats replicated volumes and erased disks.
PACKAGE_INSTALL += "e2fsprogs-mke2fs"
# Packages with the firmware that the board's devices ask for.
BRAMBLE_FIRMWARE ?= ""

# The kernel is beside it in the slot.
PACKAGE_EXCLUDE = "kernel-image-*"

IMAGE_FEATURES = ""
IMAGE_LINGUAS = ""
IMAGE_FSTYPES = "cpio"
IMAGE_NAME_SUFFIX = ""
IMAGE_ROOTFS_EXTRA_SPACE = "0"

# Process 1 writes its first line before it has mounted anything.
ROOTFS_POSTPROCESS_COMMAND += "bramble_console"
bramble_console() {
    install -d ${IMAGE_ROOTFS}/dev
    mknod -m 0600 ${IMAGE_ROOTFS}/dev/console c 5 1
}
