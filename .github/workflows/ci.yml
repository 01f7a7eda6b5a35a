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
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the compiler that rust-toolchain.toml names
        run: rustup toolchain install
      # Without it, the suites with AddressSanitizer are reported as not run.
      - name: Install a nightly compiler
        run: rustup toolchain install nightly --profile minimal
      # Redis 8.8 (the oracle of the differential tests), mdBook and lychee come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run

  # This job has never run: see "macOS" in docs/install.md.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the compiler that rust-toolchain.toml names
        run: rustup toolchain install
      - name: Build the programs
        run: cargo build --locked --package dovetail-server --package dovetail-bench --package dovetail-simulator
      - name: Run a benchmark
        run: target/debug/dovetail-bench requests poller=poll,select workload=get clients=4 keys=1000 seconds=0.2 --rounds 1
      # The tests open more files than the default limit of 256.
      - name: Run the tests that need no /proc
        run: ulimit -n 10240 && cargo x portable

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check licenses bans sources
