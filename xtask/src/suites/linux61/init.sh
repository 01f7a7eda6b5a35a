#!/bin/busybox sh
# shellcheck shell=dash
# The first process of the machine of `cargo x linux61`. It runs both suites, even if the first one fails.
set -eu
/bin/busybox --install -s /bin
export PATH=/bin LD_LIBRARY_PATH=/lib64
trap 'poweroff -f' EXIT

mkdir -p /proc /sys /dev /tmp
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mount -t cgroup2 cgroup2 /sys/fs/cgroup
echo +memory >/sys/fs/cgroup/cgroup.subtree_control
ip link set lo up
ulimit -n 65536
echo "Linux $(uname -r), with cgroups v2"

# This machine has no disk, so the files of a server count towards its limit. Emulation is slow, so the short form runs the
# cells, which judges no duration.
export DOVETAIL_SERVER=/bin/dovetail-server DOVETAIL_CLIENTS=/ DOVETAIL_DEPTH=quick
export DOVETAIL_CELLS='
	string 16000-values 64-mb stalled-readers tmpfs,
	string 16000-values 64-mb bulk-loaders tmpfs,
	string 16000-values 64-mb serve steady-writes slow-link tmpfs'

result='all checks have passed'
small-machine --ignored || result='a cell has failed'

# The skipped rows make no system calls, or run the same code as others.
conformance pollers:: --include-ignored --quiet --skip simulated:: --skip ::select_with_ --skip ::poll_with_ ||
	result='a test of the pollers has failed'
echo "$result"
