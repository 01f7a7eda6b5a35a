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
      # Redis 8.8 (the oracle of the differential tests), mdBook and the linters come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run
