#!/usr/bin/env bash
# ext4, XFS and Btrfs on Linux 6.18, made by e2fsprogs 1.47.0, xfsprogs 6.1.0 and btrfs-progs 6.2. Needs root on Debian 12, and loop devices.
#
# A file is used as a queue: a program appends 4 MiB, and frees them at once with fallocate(FALLOC_FL_PUNCH_HOLE), 25 times. It never syncs.
#
# Seen: XFS and Btrfs write all 100 MiB to the device, just to free them. ext4 writes nothing. Without the holes, none of them writes
# anything in that time. So on two of the three, freeing what a reader has consumed makes a queue as slow as its disk.
# Expected by most: dirty pages in a hole are dropped, like those of a deleted file.
set -euo pipefail
dir=$(mktemp -d)
device=
release() {
  umount "$dir/mount" 2>/dev/null || true
  [[ -z $device ]] || losetup --detach "$device"
  device=
}
trap 'release; rm -rf "$dir"' EXIT
cd "$dir"
mkdir mount

apt-get download -qq xfsprogs=6.1.0-1 'btrfs-progs=6.2-*' libinih1 liburcu8 liblzo2-2 2>/dev/null
for package in *.deb; do dpkg-deb --extract "$package" tools; done
libraries=$(uname -m)-linux-gnu
export PATH=$dir/tools/sbin:$PATH LD_LIBRARY_PATH=$dir/tools/lib/$libraries:$dir/tools/usr/lib/$libraries

written_mib() { awk '{ print int($7 / 2048) }' "/sys/block/${device#/dev/}/stat"; }

# Appends 100 MiB to a new file, and prints how many the device has got. With `yes`, it punches each part out again.
append() {
  local punches=$1 file=mount/$1 before
  before=$(written_mib)
  for part in {0..24}; do
    head --bytes 4M /dev/urandom >>"$file"
    # fallocate(1) would sync the file. The mode 3 is FALLOC_FL_PUNCH_HOLE with FALLOC_FL_KEEP_SIZE.
    [[ $punches == no ]] || python3 -c 'import ctypes as c, sys
sys.exit(c.CDLL(None).fallocate(3, 3, c.c_long(int(sys.argv[1]) << 22), c.c_long(1 << 22)))' "$part" 3>>"$file"
  done
  echo $(($(written_mib) - before))
  rm "$file"
}

for system in ext4 xfs btrfs; do
  rm -f image
  truncate --size 500M image
  "mkfs.$system" -q image >/dev/null
  device=$(losetup --find --show image)
  mount "$device" mount
  sync --file-system mount

  plain=$(append no)
  punched=$(append yes)
  release
  echo "$system: $plain MiB written without holes, $punched MiB with them"
  ((plain < 20))
  if [[ $system == ext4 ]]; then ((punched < 20)); else ((punched >= 100)); fi
done
