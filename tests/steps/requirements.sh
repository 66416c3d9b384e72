# shellcheck shell=bash
# What a module needs from the machine that it runs on.

# Fails the module, and has tests/results.txt say that it cannot run here because of $1.
unavailable() {
    echo "$1" | tee "$SUITE_OBSTACLE" >&2
    exit 1
}
