# boot.sh ROOT ADDRESS [OPTION...]: boots the Debian in ROOT as a container on the bridge `lan`, and prints the process id
# of its systemd. The options are for systemd-nspawn. The container ends when standard input is closed, however the test ends.
set -eu
root=$1 address=$2
shift 2

# Without a systemd here, nothing gives the container a control group. Two containers cannot share one.
groups=
if [ ! -d /run/systemd/system ]; then
	set -- --keep-unit "$@"
	for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/unified /sys/fs/cgroup/systemd; do
		if [ -e "$hierarchy/cgroup.procs" ]; then groups="$groups $hierarchy/dovetail-guides-$$"; fi
	done
	mkdir $groups
fi

# All changes stay in memory, so the machines share ROOT.
(
	for group in $groups; do echo 0 >"$group/cgroup.procs"; done
	exec systemd-nspawn --boot --quiet --register=no --console=pipe --volatile=overlay --directory "$root" \
		--machine "m$$" --network-bridge lan "$@" -- --unit=basic.target >&2
) &
nspawn=$!

halt() {
	kill -KILL "${init:-$nspawn}" || true
	wait
	for group in $groups; do find "$group" -depth -type d -delete; done
	rm -df "/run/systemd/nspawn/propagate/m$$"
}
trap halt EXIT

until init=$(pgrep --parent "$nspawn" --exact systemd) && [ -S "/proc/$init/root/run/systemd/private" ]; do
	kill -0 "$nspawn"
	sleep 0.05
done
nsenter --target "$init" --net sh -ec "ip address add $address/24 dev host0; ip link set host0 up"
echo "$init"
read -r _ || true
