# shellcheck shell=bash
# Checks of what users download and install.

# The documented `cargo install` commands, from outside the checkout. They build the last commit.
cargo_install() {
    local prefix="$CARGO_TARGET_DIR/installed"
    local command=(env --chdir / "CARGO_TARGET_DIR=$prefix-build" cargo install --locked --git "file://$PWD")
    rm -rf "$prefix"
    "${command[@]}" --root "$prefix/node" bramble
    tests/smoke "$prefix/node/bin/bramble"
    "${command[@]}" --root "$prefix/cli" bramble-client
    "$prefix/cli/bin/bramble-cli" --version
    "${command[@]}" --root "$prefix/example" bramble-client --example bramble
    "$prefix/example/bin/bramble" --version
}

# Cross-compiles the CLI for macOS and Windows, and runs the Windows one under Wine.
laptops() {
    local out="$CARGO_TARGET_DIR/laptops" suffix
    rm -rf "$out"
    for suffix in macos-arm64 windows-amd64.exe; do
        image-build/ci/cli "$suffix" "${BRAMBLE_LAPTOPS_PROFILE:-quick}" "$out"
    done
    file "$out"/*-macos-arm64 | grep 'Mach-O 64-bit arm64 executable'
    nodes
    tests/windows/run "$BRAMBLE_BINARY" "$out"/*.exe
}

# Builds the Pi image twice. The second build has its own copy of the source and an empty build directory, so it
# compiles the image builder and the firmware again, under other paths.
same_image() {
    local directory="$CARGO_TARGET_DIR/same-image"
    local options=(--board rpi --profile "${BRAMBLE_SAME_IMAGE_PROFILE:-published}")
    rm -rf "$directory"
    mkdir -p "$directory"
    builder image "${options[@]}" --out "$directory/first.img.zst"
    git ls-files --cached --others --exclude-standard | sed '$a.git' |
        rsync --recursive --links --perms --ignore-missing-args --files-from=- . "$directory/source"
    env --chdir "$directory/source" --unset CARGO_TARGET_DIR cargo image "${options[@]}" --out "$directory/second.img.zst"
    cmp "$directory"/{first,second}.img.zst
    rm -r "$directory"
}

# Everything that people download, in the profile `BRAMBLE_RELEASE_PROFILE`; the package is installed in a fresh
# Debian, its service started as its unit says, and purged.
release() {
    local out="$CARGO_TARGET_DIR/dist" keys="$CARGO_TARGET_DIR/appliance/keys" root symbols
    local profile="${BRAMBLE_RELEASE_PROFILE:-published}"
    rm -rf "$out"
    [ -e "$keys/current.key" ] || builder update-keys --out "$keys"
    builder release --profile "$profile" --keys "$keys" --out "$out"
    (cd "$out" && sha256sum --check --quiet SHA256SUMS)
    for symbols in "$out"/*-{arm64,rpi}.symbols; do
        [[ "$profile" != release && "$profile" != published ]] || check_unmerged "$symbols"
    done
    root="$(mktemp --directory)"
    # Packages run parts of their installation as other users.
    chmod 755 "$root"
    debootstrap --variant=minbase --include=systemd bookworm "$root" >/dev/null
    tests/package "$root" "$out/bramble_$(version)_$(dpkg --print-architecture).deb"
    dpkg-deb --extract "$out/bramble_$(version)_$(dpkg --print-architecture).deb" "$root/package"
    tests/smoke "$root/package/usr/bin/bramble"
    rm -r "$root"
}

# Fails if the linker merged outlined functions of the arm64 binary $1. See image-build/src/firmware.rs.
check_unmerged() {
    aarch64-linux-gnu-nm --no-sort "$1" | awk -v file="$1" '
        $3 ~ /^OUTLINED_FUNCTION/ && seen[$1]++ { merged++ }
        END { if (merged) { print file ": " merged " outlined functions were merged"; exit 1 } }' >&2
}

# The signed release in `BRAMBLE_ARTIFACTS_DIR`, with tests that need no private key.
artifacts() {
    local stem
    stem="${BRAMBLE_ARTIFACTS_DIR:?artifacts needs --dir with an absolute path}/bramble-$(version)"
    cards
    zstd --decompress --sparse --force --quiet "$stem-rpi.img.zst" -o "$BRAMBLE_IMAGE_RPI"
    xz --decompress --stdout "$stem-rpi.img.xz" | cmp - "$BRAMBLE_IMAGE_RPI"
    zstd --decompress --sparse --force --quiet "$stem-qemu-arm64.img.zst" -o "$BRAMBLE_IMAGE_QEMU_ARM64"
    cp "$stem-qemu-arm64.bup" "$BRAMBLE_UPDATE_QEMU_ARM64"
    run_tests --no-capture
}

# The owner's path in Chromium, on cards from a release that trusts the tests' key.
first_use() {
    local out="$CARGO_TARGET_DIR/first-use" keys="$CARGO_TARGET_DIR/appliance/keys" stem next
    local -x BRAMBLE_RELEASED_IMAGE="$out/card.img" BRAMBLE_UPDATE_SITE="$out/site" BRAMBLE_BUSYBOX_ARM64 PYTHONPATH="$BRAMBLE_SDKS"
    rm -rf "$out"
    mkdir -p "$BRAMBLE_UPDATE_SITE"
    [ -e "$keys/current.key" ] || builder update-keys --out "$keys"
    [ -n "${BRAMBLE_FIRST_USE_DIR:-}" ] || builder release --arch aarch64 --board qemu-arm64 --keys "$keys" --out "$out"
    stem="${BRAMBLE_FIRST_USE_DIR:-$out}/bramble-$(version)-qemu-arm64"
    cmp "$keys/current.pub" "$(dirname "$stem")/current.pub"
    zstd --decompress --sparse --quiet "$stem.img.zst" -o "$BRAMBLE_RELEASED_IMAGE"
    # The offered update has the released firmware and the next major version.
    next="$(($(version | cut -d . -f 1) + 1)).0.0"
    aarch64-linux-gnu-strip -o "$out/init" "$stem.symbols"
    builder image --board qemu-arm64 --firmware "$out/init" --version "$next" --trust "$keys/current.pub" --slot "$out/slot"
    builder update-file --slot "$out/slot" --board qemu-arm64 --version "$next" --key "$keys/current.key" \
        --out "$BRAMBLE_UPDATE_SITE/$next.bup"
    builder update-index --key "$keys/current.key" "$BRAMBLE_UPDATE_SITE/$next.bup"
    BRAMBLE_BUSYBOX_ARM64="$(realpath "$(builder image busybox --board qemu-arm64)")"
    run_tests --no-capture
}

# The package in an emulated Debian.
debian() {
    local out="$CARGO_TARGET_DIR/debian"
    if [ -z "${BRAMBLE_DEBIAN_PACKAGE:-}" ]; then
        rm -rf "$out"
        builder release --arch x86_64 --board qemu-x86_64 --out "$out"
    fi
    tests/debian/run "${BRAMBLE_DEBIAN_PACKAGE:-$out/bramble_$(version)_amd64.deb}"
}
