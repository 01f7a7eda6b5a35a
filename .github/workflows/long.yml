# The suites that take too long for CI. Each has its own machine, so that one failure does not hide another.
name: Long suites

on:
  schedule:
    - cron: "43 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      # The five named suites also run in CI, but with fewer seeds and requests.
      - name: List the long suites
        id: list
        shell: bash
        run: |
          suites=$(cargo x test --list | awk '/with --long/ && !/^containers/ { print $1 }' |
            jq --raw-input --null-input --compact-output '[inputs, "cargo-test", "full-depth", "tools", "differential", "fuzz"]')
          echo "suites=$suites" >>"$GITHUB_OUTPUT"

  suite:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    runs-on: ubuntu-24.04
    # Several suites need root on Debian 12, namespaces or io_uring.
    container:
      image: rust:bookworm
      options: --privileged --init
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The suite `guides` builds the previous release from the history.
          fetch-depth: 0
      - run: apt-get update && apt-get install --yes btrfs-progs e2fsprogs iproute2 procps valgrind xfsprogs
      - run: rustup toolchain install
      - name: Install a nightly compiler, for Miri
        run: rustup toolchain install nightly --profile minimal --component miri,rust-src
      - uses: mamba-org/setup-micromamba@v2
      - name: Install Python, Node.js, Java and Go
        run: |
          micromamba create --yes --prefix "$RUNNER_TEMP/languages" --channel conda-forge "python=$(cat .python-version)" pip nodejs=26 openjdk=25 maven go-nocgo=1.27
          echo "$RUNNER_TEMP/languages/bin" >>"$GITHUB_PATH"
      # A cgroup that has processes cannot pass a controller on, so the container's processes move one level down.
      - name: Allow memory cgroups in the container
        if: matrix.suite == 'small-machine'
        run: |
          mkdir /sys/fs/cgroup/job
          while read -r pid; do echo "$pid" >/sys/fs/cgroup/job/cgroup.procs || true; done </sys/fs/cgroup/cgroup.procs
          echo +memory +io >/sys/fs/cgroup/cgroup.subtree_control
      # A container does not see the loop devices that the kernel adds after its start.
      - name: Create the files of more loop devices
        if: matrix.suite == 'power-cut' || matrix.suite == 'small-machine'
        run: for n in $(seq 0 31); do [ -e "/dev/loop$n" ] || mknod "/dev/loop$n" b 7 "$n"; done
      - run: cargo x test --long --only "$SUITE"
        env:
          SUITE: ${{ matrix.suite }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs-${{ matrix.suite }}
          path: target/x

  # The suite's lab needs cgroups v1, which these machines lack. So this job uses their Docker, and skips Kubernetes.
  containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: mamba-org/setup-micromamba@v2
      - name: Install Python
        run: |
          micromamba create --yes --prefix "$RUNNER_TEMP/languages" --channel conda-forge "python=$(cat .python-version)" pip
          echo "$RUNNER_TEMP/languages/bin" >>"$GITHUB_PATH"
      - run: cargo x containers --existing docker
