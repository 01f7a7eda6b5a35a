# A tag such as v0.1.0 builds and publishes a release. A manual run only builds. See docs/releasing.md.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

env:
  CARGO_INCREMENTAL: 0

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo x release check ${TAG:+--tag "$TAG"}
        env:
          TAG: ${{ github.event_name == 'push' && github.ref_name || '' }}

  programs:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # A Debian package needs at least the libraries that it was built with. Debian 12 is the oldest system that we support.
    container: rust:bookworm
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo x package static --check
      - run: cargo x package deb
      - uses: actions/upload-artifact@v4
        with:
          name: programs-${{ matrix.runner }}
          path: target/release-artifacts
          if-no-files-found: error

  wheels:
    needs: version
    strategy:
      matrix:
        include:
          # These containers have glibc 2.28, so the wheels install on RHEL 8, Debian 10 and Ubuntu 20.04.
          - target: x86_64-unknown-linux-gnu
            runner: ubuntu-24.04
            container: quay.io/pypa/manylinux_2_28_x86_64
          - target: aarch64-unknown-linux-gnu
            runner: ubuntu-24.04-arm
            container: quay.io/pypa/manylinux_2_28_aarch64
          - target: aarch64-apple-darwin
            runner: macos-15
            container: ""
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Get rustup and Python in the container
        if: matrix.container != ''
        run: |
          curl --proto '=https' --fail --silent --show-error --output "$RUNNER_TEMP/rustup.sh" https://sh.rustup.rs
          sh "$RUNNER_TEMP/rustup.sh" -y --default-toolchain none
          printf '%s\n' "$HOME/.cargo/bin" /opt/python/cp312-cp312/bin >>"$GITHUB_PATH"
      - run: rustup toolchain install
      - run: cargo x wheel --target ${{ matrix.target }} --profile dist --check
      - uses: actions/upload-artifact@v4
        with:
          name: wheel-${{ matrix.target }}
          path: target/wheels/*.whl
          if-no-files-found: error

  crates:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo x package crates --check

  # This job needs all builds, and each job that publishes needs this one.
  assemble:
    needs: [programs, wheels, crates]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: "{programs,wheel}-*"
          path: target/release-artifacts
          merge-multiple: true
      - run: rustup toolchain install
      - run: cargo x package image
      - run: cargo x release describe
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: |
            target/release-artifacts
            target/release-notes.md
          if-no-files-found: error

  # Each destination has a job of its own, which has only the rights for it, and can be repeated alone.
  publish-crates:
    if: github.event_name == 'push'
    needs: assemble
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    environment: release
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: rust-lang/crates-io-auth-action@v1
        id: registry
      - run: cargo x release publish-crates
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.registry.outputs.token }}

  publish-wheels:
    if: github.event_name == 'push'
    needs: assemble
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: wheel-*
          path: dist
          merge-multiple: true
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          skip-existing: true

  publish-image:
    if: github.event_name == 'push'
    needs: assemble
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - name: Push the image to GitHub's registry, under the name of the repository
        env:
          TOKEN: ${{ github.token }}
        run: |
          skopeo login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          skopeo copy --all dir:release-artifacts/image "docker://ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"

  publish-files:
    if: github.event_name == 'push'
    needs: assemble
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - name: Create the release on GitHub
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: >-
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "Dovetail ${GITHUB_REF_NAME#v}"
          --notes-file release-notes.md release-artifacts/dovetail* release-artifacts/SHA256SUMS
