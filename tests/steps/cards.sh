# shellcheck shell=bash
# Images for emulated boards.

# The profile of the arm64 firmware. A release build takes too long for CI.
PROFILE="${BRAMBLE_PROFILE:-emulated}"

# Images for emulated boards, and what else their tests need. With $1 = published, the PC and the observer are
# built in that profile too, and the Pi image is fully compressed.
cards() {
    local arm64 pc directory="$CARGO_TARGET_DIR/appliance"
    mkdir -p "$directory"
    [ -e "$directory/keys/current.key" ] || builder update-keys --out "$directory/keys"
    arm64="$(builder firmware --arch aarch64 --card --profile "${1:-$PROFILE}")"
    builder image --board qemu-arm64 --firmware "$arm64" --trust "$directory/keys/current.pub" --raw \
        --out "$directory/qemu-arm64.img"
    builder update-file --slot "$directory/qemu-arm64.img" --board qemu-arm64 --version "$(version)" \
        --key "$directory/keys/current.key" --out "$directory/qemu-arm64.bup"
    # The image is compressed as in a release, and zstd must unpack it without special options.
    builder image --board rpi --firmware "$arm64" --profile "${1:-emulated}" --out "$directory/rpi.img.zst"
    zstd --decompress --sparse --force --quiet "$directory/rpi.img.zst" -o "$directory/rpi.img"
    # The observer is this machine's firmware.
    if [ "${1:-}" = published ]; then
        BRAMBLE_BINARY="$(builder firmware --profile published)"
        pc="$BRAMBLE_BINARY"
    else
        nodes
        pc="$(stripped bramble-init)"
    fi
    builder image --board qemu-x86_64 --firmware "$pc" --raw --out "$directory/qemu-x86_64.img"
    BRAMBLE_BUSYBOX_ARM64="$(realpath "$(builder image busybox --board qemu-arm64)")"
    BRAMBLE_BUSYBOX_AMD64="$(realpath "$(builder image busybox --board qemu-x86_64)")"
    BRAMBLE_IPTABLES_ARM64="$(realpath "$(builder image iptables)")"
    BRAMBLE_HOSTAPD_ARM64="$(realpath "$(builder image hostapd)")"
    BRAMBLE_SQLITE_ARM64="$(realpath "$(builder image sqlite)")"
    BRAMBLE_IMAGE_QEMU_ARM64="$directory/qemu-arm64.img"
    BRAMBLE_IMAGE_QEMU_X86_64="$directory/qemu-x86_64.img"
    BRAMBLE_IMAGE_RPI="$directory/rpi.img"
    BRAMBLE_UPDATE_KEY="$directory/keys/current.key"
    BRAMBLE_UPDATE_QEMU_ARM64="$directory/qemu-arm64.bup"
    export BRAMBLE_BINARY BRAMBLE_BUSYBOX_ARM64 BRAMBLE_BUSYBOX_AMD64 BRAMBLE_IPTABLES_ARM64 BRAMBLE_HOSTAPD_ARM64 BRAMBLE_SQLITE_ARM64
    export BRAMBLE_IMAGE_QEMU_ARM64 BRAMBLE_IMAGE_QEMU_X86_64 BRAMBLE_IMAGE_RPI
    export BRAMBLE_UPDATE_KEY BRAMBLE_UPDATE_QEMU_ARM64
}

# Replaces the PC image of `cards` with an optimized one. On a slow host, the unoptimized daemon leaves an emulated
# CPU no time for a database, and misses its own heartbeats.
optimized_pc_card() {
    local firmware
    export BRAMBLE_IMAGE_QEMU_X86_64="$CARGO_TARGET_DIR/appliance/qemu-x86_64-optimized.img"
    firmware="$(builder firmware --arch x86_64 --card --profile "$PROFILE")"
    builder image --board qemu-x86_64 --firmware "$firmware" --raw --out "$BRAMBLE_IMAGE_QEMU_X86_64"
}

# Replaces the Pi image of `cards` with one on Raspberry Pi's current kernel.
vendor_kernel_card() {
    local firmware directory="$CARGO_TARGET_DIR/appliance"
    export BRAMBLE_RASPBERRYPI_LOCK="$directory/raspberrypi.lock" BRAMBLE_IMAGE_RPI="$directory/rpi-vendor.img"
    builder image lock --raspberrypi "${BRAMBLE_VENDOR_KERNEL_KEYRING:?pass --keyring FILE}"
    firmware="$(builder firmware --arch aarch64 --card --profile "$PROFILE")"
    builder image --board rpi --kernel raspberrypi --firmware "$firmware" --raw --out "$BRAMBLE_IMAGE_RPI"
}

# The program that drives DRBD on emulated machines.
replica_programs() {
    cargo build --quiet --package bramble-drbd --example replica --target={aarch64,x86_64}-unknown-linux-musl
    export BRAMBLE_REPLICA_ARM64="$CARGO_TARGET_DIR/aarch64-unknown-linux-musl/debug/examples/replica"
    export BRAMBLE_REPLICA_AMD64="$CARGO_TARGET_DIR/x86_64-unknown-linux-musl/debug/examples/replica"
}
