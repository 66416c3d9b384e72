SUMMARY = "Configuration and boot files for a Bramble SD card"
DESCRIPTION = "Node configuration and slot selection for the first partition, \
bootloader settings for each slot, and the initramfs files that PID 1 reads."
LICENSE = "Apache-2.0"
LIC_FILES_CHKSUM = "file://${COMMON_LICENSE_DIR}/Apache-2.0;md5=89aea4e17d99a7cacdbeed46a0096b10"

# bramble.toml and README.txt are the firmware's own templates.
FILESEXTRAPATHS:prepend := "${BRAMBLE_SOURCE}/firmware/config/src:"
SRC_URI = " \
    file://autoboot.txt \
    file://bramble.toml \
    file://config.txt \
    file://README.txt \
    file://status.txt \
"
S = "${UNPACKDIR}"

DEPENDS = "e2fsprogs-native"

inherit deploy

PACKAGE_ARCH = "${MACHINE_ARCH}"

# The kernel's command line. Each slot's copy also names that slot, which older bootloaders do not report.
BRAMBLE_CMDLINE ?= "console=tty0 panic=10"
BRAMBLE_CMDLINE:qemuarm64 ?= "console=ttyAMA0 panic=10"
BRAMBLE_CMDLINE:qemux86-64 ?= "console=ttyS0 panic=10"

# Public minisign keys that updates are accepted from, as absolute paths: a current and a recovery.
BRAMBLE_TRUST ?= ""

do_configure[noexec] = "1"

# Prints the file $1, extended with newlines to at least $2 bytes.
bramble_pad() {
    cat "$1"
    yes '' | head -c "$2" | tail -c "+$(expr "$(wc -c < "$1")" + 1)"
}

do_compile() {
    # The bootloader takes at most 512 bytes, and a commit overwrites exactly that sector.
    bramble_pad ${S}/autoboot.txt 512 > ${B}/autoboot.512
    # Both are overwritten in place, so they cannot grow.
    bramble_pad ${S}/status.txt ${BRAMBLE_STATUS_BYTES} > ${B}/status.padded
    bramble_pad ${S}/bramble.toml 16384 > ${B}/bramble.padded

    printf '%s\n' ${BRAMBLE_BOOT_MODULES} > ${B}/boot.modules

    # What a board writes to its fourth partition to format it anew.
    rm -f ${B}/data.ext4
    truncate -s 128M ${B}/data.ext4
    mke2fs -q -t ext4 -L BRAMBLE-DATA -b 4096 -I 256 -i 16384 -J size=60 \
        -O quota,project -E quotatype=prjquota,resize=67108864,lazy_itable_init=1,root_owner=0:0 ${B}/data.ext4
    gzip -n -9 -c ${B}/data.ext4 > ${B}/data.ext4.gz
}

do_install() {
    install -D -m 0644 ${B}/boot.modules ${D}${sysconfdir}/bramble/boot.modules
    install -D -m 0644 ${B}/data.ext4.gz ${D}${sysconfdir}/bramble/data.ext4.gz
    # The prefix keeps the firmware from comparing a distribution's version with those of updates.
    echo "yocto-${@d.getVar('DISTRO_VERSION')}" > ${D}${sysconfdir}/bramble/version
    install -d ${D}${sysconfdir}/bramble/trust
    for key in ${BRAMBLE_TRUST}; do
        install -m 0644 "$key" ${D}${sysconfdir}/bramble/trust/
    done
}

do_deploy() {
    install -d ${DEPLOYDIR}/bramble-card ${DEPLOYDIR}/bramble-slot
    install -m 0644 ${B}/autoboot.512 ${DEPLOYDIR}/bramble-card/autoboot.txt
    install -m 0644 ${B}/status.padded ${DEPLOYDIR}/bramble-card/status.txt
    install -m 0644 ${B}/bramble.padded ${DEPLOYDIR}/bramble-card/bramble.toml
    install -m 0644 ${S}/README.txt ${DEPLOYDIR}/bramble-card/
    # Empty, but it must be there: the bootloader takes the partition for bootable by its name.
    : > ${DEPLOYDIR}/bramble-card/config.txt

    install -m 0644 ${S}/config.txt ${DEPLOYDIR}/bramble-slot/config.txt
    for slot in a b; do
        echo "${BRAMBLE_CMDLINE} bramble.slot=$slot" > ${DEPLOYDIR}/bramble-cmdline-$slot.txt
    done
}
addtask deploy after do_compile before do_build
