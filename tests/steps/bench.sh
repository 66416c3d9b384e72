# shellcheck shell=bash
# The benchmarks.

# How long `reference` took, in milliseconds, where the figures of docs/benchmarks.md were measured.
REFERENCE=2500

# Measures the benchmarks of tests/benchmarks.toml one at a time and compares them with their limits.
# Needs an idle machine. CPU-bound limits are relaxed by the factor that `reference` reports.
bench() {
    local figures="$CARGO_TARGET_DIR/figures" slower catalog status=0
    PATH="$PATH:$BRAMBLE_DOCKERD_PATH"
    cards published
    catalog="$(built benchmarks)"
    slower="$(reference)"
    cargo run --quiet --release --package bramble-planner --example scale --target "$SUITE_TARGET" >"$figures"
    build_figures >>"$figures"
    SUITE_TESTS="($SUITE_TESTS) | ($("$catalog" filter))"
    BRAMBLE_FIGURES="$figures" run_tests --test-threads 1 || status=$?
    echo "the measurements are in $figures"
    "$catalog" check "$figures" --slowdown "$slower"
    return "$status"
}

# Measures only incremental backups and checkpoints, and prints each figure at once. It checks no limit.
bench_backups() {
    BRAMBLE_BINARY="${BRAMBLE_BENCH_BACKUPS_BINARY:-$(builder firmware --profile published)}"
    export BRAMBLE_BINARY
    [[ "$BRAMBLE_BINARY" = /* && -x "$BRAMBLE_BINARY" ]] || { echo '--binary needs the absolute path of a program' >&2; return 1; }
    SUITE_TIER=release run_tests --no-capture
}

# The sizes of the appliance's binary and of the Pi image.
build_figures() {
    stat --format %s "$(builder firmware --arch aarch64 --card --profile published)" | awk '{ print "appliance-binary|" $1 / 1e6 "|MB" }'
    stat --format %s "$BRAMBLE_IMAGE_RPI.zst" | awk '{ print "pi-image|" $1 / 1e6 "|MB" }'
}

# Prints how many times slower than that machine this one starts two thousand processes.
reference() {
    local began="${EPOCHREALTIME/./}" number
    for ((number = 0; number < 2000; number++)); do /bin/true; done
    awk -v took="$((${EPOCHREALTIME/./} - began))" -v there="$REFERENCE" \
        'BEGIN { slower = took / 1000 / there; print (slower > 1 ? slower : 1) }'
}
