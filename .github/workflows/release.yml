# Makes everything that people download, as `cargo release` does anywhere, and hands it out.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: write

jobs:
  release:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - name: Install what builds it
        run: |
          sudo apt-get update -qq
          sudo apt-get install -y -qq gcc-aarch64-linux-gnu libc6-dev-arm64-cross device-tree-compiler
          rustup target add x86_64-unknown-linux-musl aarch64-unknown-linux-musl
      - name: Build
        env:
          # The cards' packages are those of Debian, on whatever this runs.
          BRAMBLE_DEBIAN_MIRROR: https://deb.debian.org/debian
          # The folder that `cargo update-keys` made, without the recovery key: `tar -c keys | base64`.
          KEYS: ${{ secrets.BRAMBLE_KEYS }}
          URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}
        run: |
          umask 077
          base64 --decode <<<"$KEYS" | tar --extract --directory "$RUNNER_TEMP"
          cargo release --keys "$RUNNER_TEMP/keys" --url "$URL" --version "${GITHUB_REF_NAME#v}"
      - name: Smoke test
        run: |
          (cd dist && sha256sum --check --quiet SHA256SUMS)
          sudo tests/smoke dist/bramble-*-linux-amd64
          sudo apt-get install -y -qq ./dist/bramble_*_amd64.deb
          sudo tests/smoke /usr/bin/bramble
      - name: Hand out
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes dist/*
