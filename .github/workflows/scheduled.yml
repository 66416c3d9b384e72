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
    steps:
      - uses: actions/checkout@v4
      - id: rotation
        env:
          DAY: ${{ inputs.day }}
        run: |
          suites="$(tests/scheduled/rotation "$DAY")"
          echo "suites=$suites" >>"$GITHUB_OUTPUT"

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
          --volume "$PWD:/source" --workdir /source rust:1.95-bookworm tests/run "$SUITE"

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: cargo install --locked cargo-deny
      - run: cargo deny --locked check advisories

  kernel-lock:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - run: apt-get update -qq && tests/scheduled/kernel-lock
