# A pushed tag publishes a release. A manual run is a dry run with throwaway keys. See docs/releasing.md.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  TAG: ${{ github.event_name == 'push' && github.ref_name || '' }}
  # tests/run creates namespaces, cgroups and loop devices.
  TEST_CONTAINER: >-
    image-build/ci/in-container --privileged --cgroupns host --tmpfs /run:exec --volume /dev:/dev
    --volume /lib/modules:/lib/modules:ro --volume /tmp --volume /root/.cache --

jobs:
  # Every deep and release module must have passed on this code. A dry run only reports the others.
  results:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with: { fetch-depth: 0 }
      - run: tests/run results
        continue-on-error: ${{ github.event_name != 'push' }}

  suites:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - run: $TEST_CONTAINER .ci/run

  build:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - env:
          BRAMBLE_CURRENT_PUB: ${{ vars.BRAMBLE_CURRENT_PUB }}
          BRAMBLE_RECOVERY_PUB: ${{ vars.BRAMBLE_RECOVERY_PUB }}
          REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
        run: |
          image-build/ci/in-container --env={TAG,REPOSITORY_URL,BRAMBLE_CURRENT_PUB,BRAMBLE_RECOVERY_PUB} -- \
            image-build/ci/build target/staging
          sudo chown --recursive "$USER" target/staging
      - uses: actions/upload-artifact@v4
        with: { name: unsigned, path: target/staging, retention-days: 7 }

  cli:
    strategy:
      matrix:
        include:
          - { runner: macos-15, suffix: macos-arm64 }
          - { runner: windows-2025, suffix: windows-amd64.exe }
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - run: image-build/ci/cli ${{ matrix.suffix }}
        shell: bash
      - uses: actions/upload-artifact@v4
        with: { name: "cli-${{ matrix.suffix }}", path: dist, retention-days: 7 }

  # The only job with the private key.
  sign:
    needs: [results, suites, build, cli]
    runs-on: ubuntu-24.04
    environment: ${{ github.event_name == 'push' && 'release' || 'dry-run' }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { name: unsigned, path: target/staging }
      - uses: actions/download-artifact@v4
        with: { pattern: cli-*, path: target/cli, merge-multiple: true }
      - run: image-build/ci/add target/staging/dist target/cli/*
      - env:
          BRAMBLE_SIGNING_KEY: ${{ secrets.BRAMBLE_SIGNING_KEY }}
        run: image-build/ci/in-container --network none --env={TAG,BRAMBLE_SIGNING_KEY} -- image-build/ci/sign target/staging
      - uses: actions/upload-artifact@v4
        with: { name: signed, path: target/staging/dist, retention-days: 7 }

  boot:
    needs: sign
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { name: signed, path: dist }
      - run: $TEST_CONTAINER tests/run artifacts --dir /source/dist
      - name: Run the demo with the binary and the package
        run: |
          chmod +x dist/bramble-*-linux-amd64
          sudo tests/smoke dist/bramble-*-linux-amd64
          sudo apt-get install -y -qq --no-install-recommends ./dist/bramble_*_amd64.deb
          sudo tests/smoke /usr/bin/bramble

  publish:
    if: github.event_name == 'push'
    needs: boot
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { name: signed, path: dist }
      - env:
          GH_TOKEN: ${{ github.token }}
        run: image-build/ci/publish dist
