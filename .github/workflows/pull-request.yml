name: pull request

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # As a contributor runs it: no root, no test tools.
  cargo-test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: cargo test --locked

  # tests/run needs Debian, and creates namespaces, cgroups and loop devices.
  suites:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
      - name: Run the core, wide and board tiers
        run: >
          docker run --rm --init --privileged --cgroupns host --tmpfs /run:exec --volume /dev:/dev
          --volume /lib/modules:/lib/modules:ro --volume /tmp --volume /root/.cache
          --volume "$PWD:/source" --workdir /source rust:1.100-bookworm .ci/run
