# shellcheck shell=bash
# Seeded runs and surveys.

# Runs the fixed sequences, unless an option asks for others.
lifecycle() {
    export BRAMBLE_BINARY="${BRAMBLE_LIFECYCLE_BINARY:-}"
    [ -n "$BRAMBLE_BINARY" ] || nodes
    [[ "$BRAMBLE_BINARY" = /* && -x "$BRAMBLE_BINARY" ]] || { echo '--binary needs the absolute path of a program' >&2; return 1; }
    if [ -n "${BRAMBLE_LIFECYCLE_SEED:-}${BRAMBLE_LIFECYCLE_SEEDS:-}${BRAMBLE_LIFECYCLE_STEPS:-}${BRAMBLE_LIFECYCLE_SEQUENCE:-}" ]; then
        SUITE_TIER=deep SUITE_TESTS="$SUITE_TESTS & test(::requested::sequences::)" run_tests --no-capture
    else
        SUITE_TIER=core run_tests --test-threads "${BRAMBLE_LIFECYCLE_JOBS:-3}"
    fi
}

# Unless the variable $1 is set, clones the published form of the default application stores, and sets it to DIR:DIR.
app_stores() {
    local repository directories=() IFS=:
    [ -z "${!1:-}" ] || return 0
    rm -rf "$SUITE_CACHE/stores"
    while read -r repository; do
        directories+=("$SUITE_CACHE/stores/${repository#*//*/}")
        git clone --quiet --depth 1 --branch gh-pages "$repository" "${directories[-1]}" ||
            unavailable "$repository cannot be cloned: name checkouts of the stores with --stores"
    done <tests/real_apps/stores.txt
    export "$1=${directories[*]}"
}

# A profile-guided build and an allocator without a lock save a fifth of the time. Ten thousand hours take three
# to four CPU hours.
simulated_hours() {
    local each=$((${BRAMBLE_SIMULATION_HOURS:-10000} / $(nproc))) seed counts="$CARGO_TARGET_DIR/counts"
    seed="$(date +%s%3N)"
    rm -rf "$counts"
    "$(simulator "generate=$counts")" --worlds 20
    "$(rustc --print target-libdir)/../bin/llvm-profdata" merge --output "$counts/all" "$counts"
    echo "first seed: $seed"
    seq "$seed" "$each" $((seed + each * $(nproc) - 1)) |
        LD_PRELOAD=libmimalloc.so xargs --max-args 1 --max-procs 0 "$(simulator "use=$counts/all")" --worlds "$each" --seed
    "$(simulator "use=$counts/all")" --volumes --worlds $((each / 10 + 1)) --seed "$seed"
}

# The path of the simulator, built with `-Cprofile-$1`.
simulator() {
    local here="${SUITE_TARGET/musl/gnu}"
    RUSTFLAGS="-Ctarget-cpu=native -Cprofile-$1" cargo build --quiet --package bramble-simulation --profile simulation --target "$here" &&
        echo "$CARGO_TARGET_DIR/$here/simulation/simulate"
}
