# What the scripts of the lab share.

# These ranges are reserved for documentation and benchmarks.
NODE=192.0.2.1
PODS=198.51.100.0/24
SERVICES=203.0.113.0/24
DOCKER_BRIDGE=192.0.2.129/25
DOCKER_NETWORKS=198.18.0.0/16

CONTROLLERS=(cpu cpuacct cpuset memory devices freezer blkio pids systemd)

fail() {
	echo "$1" >&2
	exit 1
}

is_inside() {
	[ -d /run/dovetail-lab ]
}

# Repeats a command until it succeeds. The last attempt shows its output.
retry() {
	for _ in $(seq 180); do
		"$@" >/dev/null 2>&1 && return
		sleep 1
	done
	"$@"
}
