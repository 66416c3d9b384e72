# shellcheck shell=bash
# The one build that lints, tests, tools and virtual nodes share, and running nextest on it.
#
# The commands in tests/suites.toml can call every function in this directory. The runner sets the
# variables that begin with SUITE_.

# The whole workspace is named each time, because a part of it would build the dependencies again with other features.
PACKAGES=(--workspace --features system-tests)

shared_cargo() { RUSTC_WORKSPACE_WRAPPER="$PWD/tests/compile" CARGO_BUILD_TARGET="$SUITE_TARGET" cargo "$@"; }

# Builds a program and prints its path. The small test target keeps the features that dev-dependencies enable.
built() {
    shared_cargo build --quiet "${PACKAGES[@]}" --test yocto --bin "$1"
    echo "$CARGO_TARGET_DIR/$SUITE_TARGET/debug/$1"
}

# The same without its symbols, which are a third of its size.
stripped() {
    local program
    program="$(built "$1")"
    strip -o "$CARGO_TARGET_DIR/$1" "$program"
    echo "$CARGO_TARGET_DIR/$1"
}

builder() {
    local program
    program="$(built image-build)"
    "$program" "$@"
}

version() { cargo metadata --no-deps --format-version 1 | jq --raw-output '.packages[] | select(.name == "bramble").version'; }

# Builds the program of the virtual nodes.
nodes() {
    BRAMBLE_BINARY="$(stripped bramble)"
    export BRAMBLE_BINARY
}

# Runs the suite's tests, with the arguments as options for nextest. nextest filters after building, so if the
# filterset names targets with `binary(NAME)`, only those are built.
run_tests() {
    local options config profile="${SUITE_TIER:-default}"
    mapfile -t options < <(grep --only-matching --perl-regexp '\bbinary\(\K\w+' <<<"$SUITE_TESTS" | sed 's/^/--test=/')
    # A module may also repeat tests of other tiers, for longer or with other programs.
    [[ "$profile" != deep && "$profile" != release ]] || options+=(--ignore-default-filter)
    # The runner fails if --only matches nothing in the whole suite.
    [ -z "$SUITE_ONLY" ] || local -x NEXTEST_NO_TESTS=pass
    # Suites can run side by side, so each invocation gets its own report.
    config="$(mktemp --tmpdir="$SUITE_REPORTS" --suffix=.toml)"
    echo "profile.$profile.junit.path = '$config.xml'" >"$config"
    shared_cargo nextest run "${PACKAGES[@]}" "${options[@]}" --profile "$profile" --no-fail-fast --retries 0 \
        --tool-config-file "runner:$config" --filterset "($SUITE_TESTS) & ${SUITE_ONLY:-all()}" "$@"
}

# Prints the filterset of the tests that `cargo test` leaves out: whole targets, and marked unit tests.
system_tests() {
    local names
    names="$(grep --recursive --no-filename --include='*.rs' --after-context 2 '^ *#\[cfg_attr(not(feature = "system-tests")' \
        firmware image-build tests | sed -En 's/^ *(async )?fn (\w+)\(.*/\2/p' | paste --serial --delimiters '|')"
    cargo metadata --no-deps --format-version 1 | jq --raw-output --arg names "$names" '
        [.packages[] | .name as $package | .targets[] | select(."required-features" == ["system-tests"])
            | "binary_id(\($package)::\(.name))"] + ["test(/(^|::)(\($names))$/)"] | join(" | ")'
}

# As `run_tests`, but the tests of a plain `cargo test` run without root, programs or environment variables.
run_tests_unprivileged() {
    local system runner status=0
    system="$(system_tests)"
    runner="target.$SUITE_TARGET.runner='$PWD/tests/unprivileged'"
    SUITE_TESTS="($SUITE_TESTS) & not ($system)" run_tests --config "$runner" "$@" || status=$?
    SUITE_TESTS="($SUITE_TESTS) & ($system)" run_tests --no-tests pass "$@" || status=$?
    return "$status"
}

unit() {
    if [ -n "${BRAMBLE_UNIT_CRATE:-}" ]; then
        # The other packages keep the dependencies' features as they are in the whole workspace.
        PACKAGES=(--package={"bramble-$BRAMBLE_UNIT_CRATE",bramble,bramble-{tests,image-build,registry}} --features system-tests --lib)
        SUITE_TESTS="package(bramble-$BRAMBLE_UNIT_CRATE)" run_tests "$@"
    else
        run_tests_unprivileged "$@"
    fi
}

check_tiers() {
    local binaries="$CARGO_TARGET_DIR/test-binaries.json" metadata="$CARGO_TARGET_DIR/metadata.json"
    shared_cargo nextest list "${PACKAGES[@]}" --list-type binaries-only --message-format json >"$binaries"
    cargo metadata --format-version 1 --no-deps >"$metadata"
    python3 -B tests/runner/tiers.py --binaries-metadata "$binaries" --cargo-metadata "$metadata"
}
