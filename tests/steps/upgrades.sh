# shellcheck shell=bash
# Builds earlier releases from the Git history, and upgrades from them.

OLD_SOURCE="$SUITE_CACHE/releases/source"

# Unpacks commit $1 into $OLD_SOURCE.
old_source() {
    if ! git cat-file -e "$1^{commit}"; then
        echo "commit $1 is not in this clone: run \`git fetch --unshallow\`" >&2
        return 1
    fi
    rm -rf "$OLD_SOURCE"
    mkdir -p "$OLD_SOURCE"
    git archive "$1" | tar --extract --directory "$OLD_SOURCE"
}

# Builds the programs of package $1 there.
old_build() {
    (cd "$OLD_SOURCE" && cargo build --locked --package "$1" --bins --target "$SUITE_TARGET" --target-dir target \
        --config profile.dev.opt-level=0 --config 'profile.dev.package."*".opt-level=0' --config profile.dev.debug=false)
}

# Sets the variable $1 to a binary of commit $2, unless it is already set.
earlier_release() {
    local binary="$SUITE_CACHE/releases/bramble-$2"
    [ -z "${!1:-}" ] || return 0
    if [ ! -x "$binary" ]; then
        old_source "$2"
        old_build bramble
        mv "$OLD_SOURCE/target/$SUITE_TARGET/debug/bramble" "$binary"
        rm -rf "$OLD_SOURCE"
    fi
    export "$1=$binary"
}

# Runs the tests that apply to the release in $BRAMBLE_FORMAT_2_BINARY.
upgrade_tests() {
    local tests="$SUITE_TESTS"
    if [[ "$("$BRAMBLE_FORMAT_2_BINARY" stack rollback --help 2>&1)" != *--with-data* ]]; then
        echo "this release makes no checkpoints, so their test is left out"
        tests="($tests) & not test(a_checkpoint_of_the_previous_release)"
    fi
    if [[ "$("$BRAMBLE_FORMAT_2_BINARY" stack protect --help 2>&1)" != *--no-replication* ]]; then
        echo "this release has no backup policies, so their test is left out"
        tests="($tests) & not test(mixed::backups::)"
    fi
    SUITE_TESTS="$tests" run_tests --test-threads 1
}

upgrade() {
    local commit
    nodes
    # A given binary stands for one release.
    [ -z "${BRAMBLE_FORMAT_2_BINARY:-}" ] || { upgrade_tests; return; }
    for commit in ${BRAMBLE_UPGRADE_FROM:-80ea70ae db183701 7c80296}; do
        echo "upgrading from $commit"
        (earlier_release BRAMBLE_FORMAT_2_BINARY "$commit"; upgrade_tests)
    done
}

# Runs the recorders that match $2 with a build of commit $1 in the variable $3, if --only selects any of them.
# $4 names another variable that gets the same binary.
record() (
    SUITE_TESTS="binary(fleet) & test(/^releases::record::$2/)"
    selected="$(shared_cargo nextest list "${PACKAGES[@]}" --test fleet --filterset "$SUITE_TESTS & ${SUITE_ONLY:-all()}")"
    [ -n "$selected" ] || return 0
    earlier_release "$3" "$1"
    [ -z "${4:-}" ] || export "$4=${!3}"
    run_tests --test-threads 1
)

fixtures() {
    nodes
    BRAMBLE_FIXTURES_OUT="$(realpath --canonicalize-missing "${BRAMBLE_FIXTURES_OUT:-$CARGO_TARGET_DIR/fixtures}")"
    export BRAMBLE_FIXTURES_OUT
    mkdir -p "$BRAMBLE_FIXTURES_OUT"
    record 8f1785e format_1 BRAMBLE_FORMAT_1_BINARY
    record 7c80296 format_2 BRAMBLE_FORMAT_2_BINARY
    record db183701 db183701 BRAMBLE_DB183701_BINARY BRAMBLE_BINARY
    record 80ea70ae release_80ea70ae BRAMBLE_80EA70AE_BINARY BRAMBLE_BINARY
    echo "the archives are in $BRAMBLE_FIXTURES_OUT"
}

# An x86-64 card made by the previous release's own image builder, which trusts the tests' key.
upgrade_card() {
    local directory="$CARGO_TARGET_DIR/appliance" programs="$OLD_SOURCE/target/$SUITE_TARGET/debug"
    cards
    export BRAMBLE_PREVIOUS_IMAGE="$directory/7c80296.img" BRAMBLE_UPDATE_QEMU_X86_64="$directory/qemu-x86_64.bup"
    if [ ! -e "$BRAMBLE_PREVIOUS_IMAGE" ]; then
        old_source 7c80296
        old_build bramble
        old_build bramble-image-build
        strip "$programs/bramble-init"
        "$programs/image-build" image --board qemu-x86_64 --firmware "$programs/bramble-init" \
            --trust "$directory/keys/current.pub" --raw --out "$BRAMBLE_PREVIOUS_IMAGE"
        rm -rf "$OLD_SOURCE"
    fi
    builder update-file --slot "$BRAMBLE_IMAGE_QEMU_X86_64" --board qemu-x86_64 --version "$(version)" \
        --key "$directory/keys/current.key" --out "$BRAMBLE_UPDATE_QEMU_X86_64"
    run_tests --test-threads 1
}

# Builds the arm64 release firmware of $OLD_SOURCE, which is commit $1, into the file $2.
old_firmware() {
    local directory crate firmware
    # Reuse the dependencies through a copy: Cargo cannot tell the crates of the two trees apart.
    for directory in release aarch64-unknown-linux-musl/release; do
        [ ! -d "$CARGO_TARGET_DIR/$directory" ] ||
            rsync --archive --relative --exclude '*bramble*' --exclude '*base2histogram*' \
                "$CARGO_TARGET_DIR/./$directory" "$OLD_SOURCE/target"
    done
    # These seldom or never run on the boards.
    for crate in client lab build compose telemetry api-types; do
        printf '[profile.release.package.bramble-%s]\nopt-level = 0\n' "$crate" >>"$OLD_SOURCE/.cargo/config.toml"
    done
    firmware="$(BRAMBLE_COMMIT_TIME="$(git log -1 --format=%ct "$1")" CARGO_TARGET_DIR=target \
        "$OLD_SOURCE/target/$SUITE_TARGET/debug/image-build" firmware --arch aarch64 --card)"
    mv "$firmware" "$2"
}

# Cards with the image builder, kernel and firmware of commit $1, which trust the tests' key, take this OS as an update.
upgrade_replicas_from() {
    local firmware="$SUITE_CACHE/releases/bramble-init-$1" directory="$CARGO_TARGET_DIR/appliance"
    local -x BRAMBLE_PREVIOUS_IMAGE="$directory/$1-qemu-arm64.img"
    if [ ! -e "$BRAMBLE_PREVIOUS_IMAGE" ]; then
        old_source "$1"
        # The linker flag with which db183701 merges functions can corrupt an arm64 binary.
        sed --in-place '/"--config", MERGE_FUNCTIONS/d' "$OLD_SOURCE/image-build/src/firmware.rs"
        old_build bramble-image-build
        [ -e "$firmware" ] || old_firmware "$1" "$firmware"
        "$OLD_SOURCE/target/$SUITE_TARGET/debug/image-build" image --board qemu-arm64 --firmware "$firmware" \
            --trust "$directory/keys/current.pub" --raw --out "$BRAMBLE_PREVIOUS_IMAGE"
        rm -rf "$OLD_SOURCE"
    fi
    SUITE_TESTS="($SUITE_TESTS) & test(cards_of_$1)" run_tests --no-capture
}

upgrade_replicas() {
    local commit
    cards
    for commit in ${BRAMBLE_UPGRADE_REPLICAS_FROM:-80ea70ae db183701}; do
        upgrade_replicas_from "$commit"
    done
}
