# docs/testing.md describes these checks and how to run them locally.
name: scheduled

on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:
    inputs:
      day:
        description: Run the suites of this day, 1 (Monday) to 7. The default is today.

permissions:
  contents: read

jobs:
  rotation:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      suites: ${{ steps.rotation.outputs.suites }}
      weekly: ${{ steps.rotation.outputs.weekly }}
    steps:
      - uses: actions/checkout@v4
      - id: rotation
        env:
          DAY: ${{ inputs.day }}
        run: |
          suites="$(tests/scheduled/rotation "$DAY")"
          echo "suites=$suites" >>"$GITHUB_OUTPUT"
          [ "${DAY:-$(date -u +%u)}" != 7 ] || echo weekly=true >>"$GITHUB_OUTPUT"

  # The container is that of pull-request.yml.
  suite:
    needs: rotation
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.rotation.outputs.suites) }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade suites build earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - name: Run the suite
        env:
          SUITE: ${{ matrix.suite }}
        run: >
          docker run --rm --init --privileged --cgroupns host --tmpfs /run:exec --volume /dev:/dev
          --volume /lib/modules:/lib/modules:ro --volume /tmp --volume /root/.cache
          --volume /var/tmp --env CARGO_INCREMENTAL=0
          --volume "$PWD:/source" --workdir /source rust:1.100-bookworm tests/run "$SUITE"

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: cargo install --locked cargo-deny
      - run: cargo deny --locked check advisories

  kernel-lock:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - run: apt-get update -qq && tests/scheduled/kernel-lock

  # The remaining jobs need hosts that the other suites do not, and run on day 7.
  vendor-kernel:
    needs: rotation
    if: needs.rotation.outputs.weekly == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: curl --fail --silent --show-error --output raspberrypi.asc https://archive.raspberrypi.com/debian/raspberrypi.gpg.key
      - run: >
          docker run --rm --init --privileged --cgroupns host --tmpfs /run:exec --volume /dev:/dev
          --volume /lib/modules:/lib/modules:ro --volume /tmp --volume /root/.cache
          --volume /var/tmp --env CARGO_INCREMENTAL=0
          --volume "$PWD:/source" --workdir /source rust:1.100-bookworm
          tests/run vendor-kernel --keyring /source/raspberrypi.asc

  yocto:
    needs: rotation
    if: needs.rotation.outputs.weekly == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        machine: [qemuarm64, raspberrypi5]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # BitBake isolates its tasks in user namespaces, which Ubuntu restricts.
      - run: |
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
          sudo apt-get update -qq
          sudo apt-get install -y -qq chrpath diffstat lz4 mtools socat texinfo zstd
          sudo install -d -o "$USER" /mnt/yocto
      - env:
          MACHINE: ${{ matrix.machine }}
        run: tests/scheduled/yocto "$MACHINE" /mnt/yocto

  cross:
    needs: rotation
    if: needs.rotation.outputs.weekly == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq qemu-user-static
      - run: cargo install --locked --git https://github.com/cross-rs/cross cross
      - run: CROSS_CONFIG=cross.toml cross build --locked --release --package bramble --target aarch64-unknown-linux-musl
      - run: qemu-aarch64-static target/aarch64-unknown-linux-musl/release/bramble --version
