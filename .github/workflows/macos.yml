# This has never run: see "macOS" in docs/reference/platforms.md. It is no part of CI, which a release for Linux requires.
name: macOS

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
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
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
