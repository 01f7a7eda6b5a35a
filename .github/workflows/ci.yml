name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

# A new push to a pull request cancels its earlier run.
concurrency:
  group: ${{ github.workflow }}-${{ github.head_ref || github.run_id }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install the compiler that rust-toolchain.toml names
        run: rustup toolchain install
      # Redis 8.8 (the oracle of the differential tests), mdBook and the linters come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
      - name: Install Python, Node.js and Java
        run: |
          micromamba create --yes --prefix "$RUNNER_TEMP/languages" --channel conda-forge "python=$(cat .python-version)" pip nodejs=26 openjdk=25 maven
          echo "$RUNNER_TEMP/languages/bin" >>"$GITHUB_PATH"
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cargo/registry
            target/ci
            target/debug
            target/asan
          key: ci-${{ hashFiles('rust-toolchain.toml', 'Cargo.lock', 'Cargo.toml', '.cargo/config.toml') }}
      - name: Run all suites, as root for those with cgroups, loop devices and network cuts
        run: sudo env "HOME=$HOME" "PATH=$PATH" DOVETAIL_REQUIRE_ALL=1 .ci/run
      # A new checkout compiles our own packages again anyway, so the cache keeps only the dependencies.
      - name: Prepare the cache
        run: |
          sudo chown --recursive "$USER" target ~/.cargo ~/.rustup
          cargo clean --workspace
          cargo clean --workspace --profile ci
