# Each run builds one platform, and publishes it if the run is on a tag. Pushing a tag such as v0.1.0 starts the run for
# Linux on x86-64. See docs/internals/releasing.md.
name: Release
run-name: Release ${{ github.ref_name }} for ${{ inputs.platform || 'linux-x86_64' }}

on:
  push:
    tags: ["v*"]
  workflow_dispatch:
    inputs:
      platform:
        description: The platform to build. On a tag, it is also published.
        type: choice
        options: [linux-x86_64, linux-aarch64, macos-aarch64]

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}-${{ inputs.platform || 'linux-x86_64' }}

env:
  CARGO_INCREMENTAL: 0
  PLATFORM: ${{ inputs.platform || 'linux-x86_64' }}

jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      actions: read # for the results of CI
      contents: read
    outputs:
      runner: ${{ steps.platform.outputs.runner }}
      wheel-container: ${{ steps.platform.outputs.container }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # The containers have glibc 2.28, so the wheels install on RHEL 8, Debian 10 and Ubuntu 20.04.
      - name: Choose the machines
        id: platform
        run: |
          case "$PLATFORM" in
            linux-x86_64)  runner=ubuntu-24.04     container=quay.io/pypa/manylinux_2_28_x86_64 ;;
            linux-aarch64) runner=ubuntu-24.04-arm container=quay.io/pypa/manylinux_2_28_aarch64 ;;
            macos-aarch64) runner=macos-15         container='' ;;
            *) exit 1 ;;
          esac
          printf 'runner=%s\ncontainer=%s\n' "$runner" "$container" >>"$GITHUB_OUTPUT"
      # Only runs for a push count: a run for a pull request tests a merge, not this commit.
      - name: Require that this commit has passed CI
        if: github.ref_type == 'tag'
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          commit=$(git rev-parse HEAD)
          workflows=(ci.yml)
          if [[ $PLATFORM == macos-* ]]; then workflows+=(macos.yml); fi
          for workflow in "${workflows[@]}"; do
            result=$(gh run list --workflow "$workflow" --commit "$commit" --event push --limit 1 --json conclusion --jq '.[].conclusion')
            if [[ $result != success ]]; then
              echo "::error::$workflow has not passed on $commit: ${result:-no finished run}"
              exit 1
            fi
          done
      - run: rustup toolchain install
      - run: cargo x release check ${TAG:+--tag "$TAG"}
        env:
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}

  programs:
    if: inputs.platform != 'macos-aarch64'
    needs: plan
    runs-on: ${{ needs.plan.outputs.runner }}
    # A Debian package needs at least the libraries that it was built with. Debian 12 is the oldest system that we support.
    container: rust:bookworm
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo x package static --check
      - run: cargo x package deb
      - uses: actions/upload-artifact@v7
        with:
          name: built-programs
          path: |
            target/release-artifacts
            target/inventories
          if-no-files-found: error

  image:
    if: inputs.platform != 'macos-aarch64'
    needs: plan
    runs-on: ${{ needs.plan.outputs.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: docker build --build-arg PROFILE=dist --tag dovetail .
      - run: docker run --rm dovetail --version
      - run: docker save --output image.tar dovetail
      - uses: actions/upload-artifact@v7
        with:
          name: image
          path: image.tar
          if-no-files-found: error

  wheel:
    needs: plan
    runs-on: ${{ needs.plan.outputs.runner }}
    container: ${{ needs.plan.outputs.wheel-container }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Get rustup and Python in the container
        if: needs.plan.outputs.wheel-container != ''
        run: |
          curl --proto '=https' --fail --silent --show-error --output "$RUNNER_TEMP/rustup.sh" https://sh.rustup.rs
          sh "$RUNNER_TEMP/rustup.sh" -y --default-toolchain none
          printf '%s\n' "$HOME/.cargo/bin" /opt/python/cp314-cp314/bin >>"$GITHUB_PATH"
      - run: rustup toolchain install
      - uses: mamba-org/setup-micromamba@v2
        if: needs.plan.outputs.wheel-container == ''
      - name: Install Python
        if: needs.plan.outputs.wheel-container == ''
        run: |
          micromamba create --yes --prefix "$RUNNER_TEMP/languages" --channel conda-forge "python=$(cat .python-version)" pip
          echo "$RUNNER_TEMP/languages/bin" >>"$GITHUB_PATH"
      - run: cargo x wheel --check
      - uses: actions/upload-artifact@v7
        with:
          name: built-wheel
          path: |
            target/wheels
            target/inventories
          if-no-files-found: error

  # macOS skips `programs` and `image`. Without `!cancelled()` in their conditions, all later jobs would be skipped too.
  assemble:
    if: ${{ !cancelled() && needs.wheel.result == 'success' && (inputs.platform == 'macos-aarch64' || (needs.programs.result == 'success' && needs.image.result == 'success')) }}
    needs: [programs, image, wheel]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: built-*
          path: target
          merge-multiple: true
      - run: rustup toolchain install
      # Syft, which writes the SBOMs, comes from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
      - run: |
          mkdir -p target/release-artifacts
          mv target/wheels/*.whl target/release-artifacts
          cargo x release describe "$PLATFORM"
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: |
            target/release-artifacts
            target/release-notes.md
          if-no-files-found: error

  # Each destination has a job of its own, which has only the rights for it, and can be repeated alone.
  publish-wheel:
    if: ${{ !cancelled() && needs.assemble.result == 'success' && github.ref_type == 'tag' }}
    needs: assemble
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      id-token: write # for trusted publishing, and the attestation on PyPI
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: built-wheel
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: wheels
          skip-existing: true

  publish-files:
    if: ${{ !cancelled() && needs.assemble.result == 'success' && github.ref_type == 'tag' }}
    needs: assemble
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      attestations: write
      contents: write # for the release
      id-token: write # to sign the attestation
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
      - uses: actions/attest-build-provenance@v4
        with:
          subject-checksums: release-artifacts/SHA256SUMS-${{ env.PLATFORM }}
      # The first platform creates the release. No two platforms have a file with the same name.
      - name: Add the files to the release on GitHub
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          tag=$GITHUB_REF_NAME
          gh release create "$tag" --verify-tag --title "Dovetail ${tag#v}" --notes-file release-notes.md || gh release view "$tag"
          gh release upload "$tag" release-artifacts/dovetail* "release-artifacts/SHA256SUMS-$PLATFORM"

  publish-image:
    if: github.ref_type == 'tag' && inputs.platform != 'macos-aarch64'
    needs: assemble
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: release
    permissions:
      attestations: write
      id-token: write # to sign the attestation
      packages: write # for the image
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: image
      # The tag VERSION-PLATFORM has one platform, and the tag VERSION lists all that have been published so far.
      - name: Push the image to GitHub's registry, under the name of the repository
        id: push
        shell: bash # with pipefail
        env:
          TOKEN: ${{ github.token }}
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          version=${GITHUB_REF_NAME#v}
          skopeo login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          skopeo copy docker-archive:image.tar "docker://$image:$version-$PLATFORM"

          # Another platform may publish meanwhile, so this repeats until the tags have not changed.
          listed=''
          while true; do
            tags=$(skopeo list-tags "docker://$image" | jq --raw-output --arg start "$version-linux-" '.Tags | sort[] | select(startswith($start))')
            if [[ $tags == "$listed" ]]; then break; fi
            buildah manifest create platforms
            for tag in $tags; do buildah manifest add --all platforms "docker://$image:$tag"; done
            buildah manifest push --all --rm --format v2s2 --digestfile digest platforms "docker://$image:$version"
            listed=$tags
          done
          printf 'image=%s\ndigest=%s\n' "$image" "$(cat digest)" >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ steps.push.outputs.image }}
          subject-digest: ${{ steps.push.outputs.digest }}
