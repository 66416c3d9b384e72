SUMMARY = "Container orchestrator for Raspberry Pi clusters"
DESCRIPTION = "Container runtime, Raft node, scheduler, networking and telemetry in one \
static binary, which also runs as PID 1 on an appliance."
LICENSE = "Apache-2.0"
LIC_FILES_CHKSUM = "file://LICENSE;md5=3b83ef96387f14655fc854ddc3c6bd57"

inherit cargo cargo-update-recipe-crates externalsrc systemd

require ${BPN}-crates.inc

EXTERNALSRC = "${BRAMBLE_SOURCE}"
EXTERNALSRC_SYMLINKS = ""

# One program serves Linux hosts and the appliance, so it keeps the default feature "cli".
CARGO_BUILD_FLAGS:append = " --package bramble --bin bramble"
# The whole user space of a board, so it may need no other file.
RUSTFLAGS:append:libc-musl = " -Ctarget-feature=+crt-static"

SYSTEMD_SERVICE:${PN} = "bramble.service"
SYSTEMD_AUTO_ENABLE = "disable"

do_install() {
    install -D -m 0755 ${B}/target/${CARGO_TARGET_SUBDIR}/bramble ${D}${bindir}/bramble

    install -d ${D}${systemd_system_unitdir}
    sed -e 's,/usr/local/bin/bramble,${bindir}/bramble,' \
        ${S}/firmware/bramble/bramble.service > ${D}${systemd_system_unitdir}/bramble.service
    chmod 0644 ${D}${systemd_system_unitdir}/bramble.service

    # As process 1 it answers to these names; see bramble-init below.
    install -d ${D}${base_sbindir}
    ln -s ${bindir}/bramble ${D}/init
    ln -s ${bindir}/bramble ${D}${base_sbindir}/modprobe
}

# The appliance's first process and its answer to the kernel's requests for modules. Apart, because
# on any other system these names belong to others.
PACKAGES =+ "${PN}-init"
FILES:${PN}-init = "/init ${base_sbindir}/modprobe"
RDEPENDS:${PN}-init = "${PN} e2fsprogs-e2fsck"
RCONFLICTS:${PN}-init = "kmod busybox"
SUMMARY:${PN}-init = "Bramble as PID 1"

# Where the kernel has them built in there is no such package, and nothing to recommend.
RRECOMMENDS:${PN} += "${BRAMBLE_MODULE_PACKAGES}"
